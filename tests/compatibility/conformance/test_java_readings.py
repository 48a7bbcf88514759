"""Patterns, auth_to_local rules and JAAS files mean in zkd what they mean in Java.

One JVM answers all questions with the JDK's classes and Apache ZooKeeper's KerberosName.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.harness import apache, maven
from zkd.base import java_patterns
from zkd.base.errors import OperatorError
from zkd.base.sasl import jaas
from zkd.base.sasl.principals import Naming, parse_rules

pytestmark = pytest.mark.needs("apache")

Question = tuple[str, ...]
Answers = dict[Question, list[str] | None]

PRINCIPALS = (
    "ann", "ann@HOME", "Ann@ONE.COM", "ann@ONEXCOM", "app/host@ONE.COM", "app/h.example@HOME",
    "zoë@ONE.COM", "pc$@ONE.COM", "svc_07@TWO.ORG",
)  # fmt: skip
RULES = (
    "DEFAULT",
    r"RULE:[2:$1@$0](.*@\QONE.COM\E$)s/@\QONE.COM\E$//DEFAULT",
    "RULE:[1:$1@$0](.*@\\QONE.COM\\E$)s/@.*//\nRULE:[2:$1-$2]\n DEFAULT ",
    r"RULE:[1:$1@$0](\p{Lower}+@.*)s/@.*//",
    r"RULE:[1:$1@$0](\w+@.*)s/@.*//",
    r"RULE:[1:$1]([a-z&&[^b-m]]+)s/n/N/g",
    r"RULE:[1:$1@$0]s/(?i)(?<user>.*)@one\.com/${user}_1/",
    r"RULE:[1:$1]s/(.*)\$/\$$10/",
    r"RULE:[2:$2;$1]s/(.*);(.*)/$2$0/",
    "RULE:[3:$1$3]RULE:[0:x]RULE:[1:one]",
    "RULE:[1:$1@$0]RULE:[1:never]",
)
WRONG_RULES = (
    "RULE:[1:$1]/L", "RULE:[1:$1]s/a/b/L", "RULE:[1:$1]((a|b)c)", "RULE:[1:$1]([a)",
    "RULE:[1:$1]s/a/$1/", "RULE:[1:$1]s/a/${x}/", "DEFAULT,DEFAULT", "RULE:[:$1]",
)  # fmt: skip

SUBJECTS = ("", "a", "ab", "aAb-B", "abab1", "a.b]c", "zoë É", "a\n", "a\r\nb\u2028", "\t&^$\\\x0b")
PATTERNS = (
    r"\Qa.b\E.", r"\Q\E", r"\Q$\\E", r"\Qa.", r"\\Q", r"[\Qa-c\E]", r"\Qab\E+", r"\p{Alpha}+",
    r"\P{Punct}", r"\p{L}+", r"(?i)\p{IsLu}", r"[\p{Digit}\p{Upper}]", r"[^\W\d]", r"[]a]", r"[^]]",
    r"[a[b-c]]", r"[^a[b]]", r"[\w&&[^a]&&\D]", r"[a-]", r"[\d-a]", r"[a&b]", r"a\Z", r"a\z", "a$",
    r"\Aa", r"\h", r"\v", r"\V", r"\R", r"\0141", r"\x61\x{62}", r"\u00eb", r"\cI", r"\e|\t",
    r"\N{DIGIT ONE}", r"(?<x>ab)\k<x>", r"(ab)\11", r"(?i)(a)\1", r"a(?i)a|b", r"((?i)a)a",
    r"(?i:A)A", r"(?i)a(?-i)A", "(?i)é", r"(?s).", r"(?m)^.", r"(?m)$", r"(?m)^", "(?x) a  b # c",
    r"a*+a", r"(?:ab)?+1", r"(?>a|ab)1", r"a{1,2}?", r"(?<=a)b", r"(?<!a)b", r"a(?!b)", "|a", "a*",
    r"\ba", r"a\B", "]", "}",
)  # fmt: skip
UNSUPPORTED = (r"\p{IsGreek}", r"\p{javaLowerCase}", r"\G", r"\X", "(?U)a", "(?iu)é", "(?<=a|bc)d")
PIECES = (
    "a", "b", "A", "1", "-", ".", "^", "$", "|", "*", "+", "?", "{2}", "(", "(", ")", ")", "(?:",
    "(?i)", "(?m)", "[", "[", "[^", "]", "]", "a-c", "&&", r"\Q", r"\E", r"\d", r"\W", r"\s", r"\Z",
    r"\p{Lower}", r"\P{Upper}", r"\.", "\\\\",
)  # fmt: skip

PROPERTIES = {"secret.one": "s3cret", "zookeeper.sasl.serverconfig": "Server", "empty": ""}
SETTINGS = {
    "jaas.property.secret.one": "s3cret", "sasl.serverconfig": "Server", "jaas.property.empty": "",
}  # fmt: skip
OPTIONS = (
    'a="1" A="2" a="3"', "a=true b=x.y-z_$*9 c=zoë", r'a="\a\b\f\n\r\t\v\q\\\"\u0041"',
    r'a="\0\7\101\1011\477\8"', r'"user_\101@b"="1"', 'a="x\\\ny"', 'a="open\n', 'a="/* // */"',
    "a=b // c=d\n", "a=b/ c=d\n", "a/* ; */=/***/b", "a\x01=\x1ab", 'a=""', 'a="#" b="\'"',
    'a="${secret.one}${/}${file.separator}${zookeeper.sasl.serverconfig}"', 'a="x${empty}"',
    'a="${{secret.one}}${/}"', 'a="${{x${/}"', 'a="${secret.one"', r'a="\${/}$"', '"${/}"=b',
    'a="${user.name}${path.separator}${java.io.tmpdir}${user.dir}"',
)  # fmt: skip
FILES = (
    *(f"Server {{ a.B required {options}; }};" for options in OPTIONS),
    'Other { c.D optional; }; "Server" { a.B Sufficient; "c.D" "requisite" x=y; };',
    "'Server' { a.B required; };\r\nserver { c.D required; };\r/* never closed",
    "/ a comment\nServer{a.B REQUIRED;};// the end",
)
WRONG_FILES = (
    *(f'Server {{ a.B required a="{value}"; }};' for value in ("${unset}", "${empty}", "${}")),
    "Server { a.B required a=/etc/b;\n};", 'Server { a.B required a="b;\n};', "Server { a.B; };",
    "# comment\nServer { a.B required; };", "Server { a.B required; }",
)  # fmt: skip


def generated() -> Iterator[str]:
    chance = random.Random(1)
    for _ in range(2000):
        yield "".join(chance.choices(PIECES, k=chance.randint(1, 7)))


def of_patterns(patterns: tuple[str, ...] | Iterator[str]) -> list[Question]:
    return [("pattern", one, "<$0>", *SUBJECTS) for one in patterns]


ACCEPTED = [
    *(("rules", one, *PRINCIPALS) for one in RULES),
    *(("jaas", one) for one in FILES),
    *of_patterns(PATTERNS),
]
REFUSED = [
    *(("rules", one, *PRINCIPALS) for one in WRONG_RULES),
    *(("jaas", one) for one in WRONG_FILES),
]


def edited(text: str, into: str, *subjects: str) -> Iterator[str]:
    pattern = java_patterns.translate(text)
    parts = java_patterns.replacement(pattern, into)
    for one in subjects:
        results = (java_patterns.replace(pattern, parts, one, everywhere=g) for g in (False, True))
        yield " ".join(["true" if pattern.fullmatch(one) else "false", *results])


def shortened(rules: str, *principals: str) -> Iterator[str]:
    naming = Naming(parse_rules(rules), "HOME", remove_host=True, remove_realm=True)
    return map(naming.identity, principals)


def modules(text: str) -> Iterator[str]:
    for module in jaas.parse(text, "jaas.conf", SETTINGS)["Server"]:
        yield module.name
        yield from (f"{name}={value}" for name, value in sorted(module.options.items()))


def ours(question: Question) -> list[str] | None:
    readers: dict[str, Callable[..., Iterator[str]]]
    readers = {"pattern": edited, "rules": shortened, "jaas": modules}
    try:
        return list(readers[question[0]](*question[1:]))
    except ValueError, OperatorError:
        return None


@pytest.fixture(scope="module")
def java(tmp_path_factory: pytest.TempPathFactory) -> Answers:
    """Java's answer to every question; None if it refuses the input."""
    questions = [*ACCEPTED, *REFUSED, *of_patterns(UNSUPPORTED), *of_patterns(generated())]
    folder = tmp_path_factory.mktemp("java")
    lines = (",".join(text.encode().hex() for text in question) for question in questions)
    (folder / "questions").write_text("\n".join(lines))
    realm = {"java.security.krb5.realm": "HOME", "java.security.krb5.kdc": "localhost"}
    options = (f"-D{name}={value}" for name, value in (PROPERTIES | realm).items())
    classpath = apache.JARS.compiled(Path(__file__).with_name("JavaReadings.java"))
    files = folder / "questions", folder / "answers"
    maven.run("java", *maven.QUICK_JVM, *options, "-cp", classpath, "JavaReadings", *files)
    answers = (
        None if line == "-" else [bytes.fromhex(text).decode() for text in line.split(",")]
        for line in files[1].read_text().splitlines()
    )
    return dict(zip(questions, answers, strict=True))


def test_both_read_the_same(java: Answers) -> None:
    assert [one[1] for one in ACCEPTED if java[one] is None] == []
    assert {one[1]: (ours(one), java[one]) for one in ACCEPTED if ours(one) != java[one]} == {}


def test_both_refuse_the_same(java: Answers) -> None:
    assert [one[1] for one in REFUSED if java[one] is not None or ours(one) is not None] == []


def test_a_pattern_without_a_translation_is_refused(java: Answers) -> None:
    questions = of_patterns(UNSUPPORTED)
    assert [one[1] for one in questions if java[one] is None or ours(one) is not None] == []


def test_no_generated_pattern_has_another_meaning(java: Answers) -> None:
    valid = {one: ours(one) for one in of_patterns(generated()) if java[one] is not None}
    assert [one[1] for one, answer in valid.items() if answer not in (None, java[one])] == []
    assert sum(answer is not None for answer in valid.values()) > 0.95 * len(valid) > 400
