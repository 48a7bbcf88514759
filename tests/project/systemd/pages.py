"""A page of the documentation, typed: its commands, and what they must print.

All blocks of a page go into one shell, in order. A block begins with one of these lines:

```console            `$ ` begins a command, `> ` its next line, all else is what it prints; there
                      `...` matches anything. A command whose output is not shown must succeed.
```console varies     the same, for real output that differs from run to run: any number, zxid,
                      time, unit of a size or duration, and spacing matches, and so does "leader"
                      for "follower".
```bash               pasted as a whole, with heredocs and loops as they are; every command of it
                      must succeed, what it prints does not matter.
```ini title="NAME"   written to the file NAME, from the folder where the shell is at that moment.
                      Any language will do; the site shows the title, GitHub does not: name the
                      file in the text as well.

Other blocks (```sh, ```ini, indented ones) are not typed.

A command that only reads is typed again for some seconds until it prints that: the server which it
asks may be a moment behind the others, or be looking for a new leader.

With ZKD_PAGE_OUTPUT=FILE every command is appended to FILE with its output, for use in a page.

`follow` types a page on a `Machine` with a systemd. `follow_here` needs none and takes a second:

    @pytest.mark.needs("namespaces")
    def test_backup(tmp_path: Path) -> None:
        follow_here("backup.md", tmp_path, before="mkdir -p /etc/zkd; ...")

Its shell begins in a folder of its own, with this checkout's `zkd` and `python3` on the PATH, and
with a `systemctl` that knows the service `zkd` (tests/project/systemd/stand_ins.py). It has a
loopback of its own: every port is free, and no other server can be reached. zk1 to zk5 are
127.0.0.1 and so on. What it writes to /etc, /srv and /var is gone at the end, with all its
processes.
"""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from tests.project.systemd import stand_ins
from tests.project.systemd.machine import ROOT, Machine

_BLOCK = re.compile(
    r"^(?P<indent> *)```(\w+(?: varies)?)(?: title=\"(.+?)\")?\n(.*?)^(?P=indent)```$",
    re.MULTILINE | re.DOTALL,
)
_VARYING = (
    (r"(?m)^server .*: (Writes are|The disk is) slow: .*\n", ""),  # true on a busy machine
    (r"(?<=, )\d{4}-[\d-]+T[\d:.]+Z, ", ""),  # the time of a restored state is not always known
    (r"\b0x[0-9a-f]+\b|\b(?=[0-9a-f-]*\d)[0-9a-f]{8,}(-[0-9a-f]{4,})*\b|\d+([.,]\d+)*", "0"),
    (r"0 ?([kKMG]i?B|B|[kKMG]|bytes|[µum]?s|min|[mhd])\b", "0"),
    (r"(0 (later )?[a-z]+?)s\b", r"\1"),
    (r"\b(leader|follower)\b", "member"),
    (r"([─━═-])\1+", r"\1"),
    (r" +", " "),
    (r"(?m)^ | $", ""),
)
"""What differs from run to run in a `varies` block, and what replaces it for the comparison."""
State = str | Callable[[], object]
"""What brings about the state that a section begins with: a command, or a function."""
_HEADING = re.compile(r"^#+ (.+)$", re.MULTILINE)
_READS = re.compile(
    r"""(\{\ )?(
        zkd\ (status|top|timeline|locks|sessions|tenants|requests|history|du|sql|doctor\ digest)\b
      | zkd\ ensemble\ (status|-s) | zkd\ shell\ (-+\w+\ \S+\ )*(get|ls)\b
      | (grep|jq|journalctl)\b
      | (echo\ \w+\ \|\ )?curl\ (?!.*(-d|--data|-X))
    )""",
    re.VERBOSE,
)
"""The commands that change nothing, and may therefore be repeated."""
_END = "end-of-output"
AGAIN_FOR_S = 15.0
WITHIN_S = 180.0

_UNSHARE = ("unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc")
_ENTER = r"""
ip link set lo up
mount -t tmpfs tmpfs "$1"
mount -t tmpfs tmpfs /dev/shm  # the sockets there are named after dataDir, which all pages share
for folder in etc srv var; do
  mkdir -p "$1/$folder" "$1/work-$folder"
  mount -t overlay overlay -o "lowerdir=/$folder,upperdir=$1/$folder,workdir=$1/work-$folder" \
    "/$folder"
done
echo 127.0.0.1 localhost > /etc/hosts
for n in 1 2 3 4 5; do echo "127.0.0.$n zk$n" >> /etc/hosts; done
shift
exec "$@"
"""


@dataclass
class Step:
    """A command. `printed`: what the page shows, empty if it shows nothing. `section`: the heading
    above it."""

    line: int
    command: str
    printed: list[str] = field(default_factory=list)
    section: str = ""
    varies: bool = False

    def fits(self, status: int, output: str) -> bool:
        """Whether it has done what the page says; one whose output is not shown must succeed."""
        if not self.printed:
            return status == 0
        shown = "\n".join(self.printed)
        for pattern, same in _VARYING if self.varies else ():
            shown, output = re.sub(pattern, same, shown), re.sub(pattern, same, output)
        wanted = re.escape(shown.strip()).replace(r"\.\.\.", ".*?")
        return re.fullmatch(wanted, output.strip(), re.DOTALL) is not None


def steps(page: Path, scripts: Sequence[str] = ("bash",)) -> Iterator[Step]:
    """The commands of a page in order. `scripts`: the languages of the blocks that are pasted."""
    text = page.read_text()
    for block in _BLOCK.finditer(text):
        indent, language, title, inside = block.groups()
        inside = re.sub(f"^{indent}", "", inside, flags=re.MULTILINE)
        first = text.count("\n", 0, block.start(4)) + 1
        section = _HEADING.findall(text, 0, block.start())[-1]
        if title is not None:
            found = [Step(first, _written(title, inside))]
        elif language in scripts:
            pasted = f"failed=0; trap 'failed=$?' ERR\n{inside}trap - ERR; (exit $failed)"
            found = [Step(first, pasted)]
        else:
            found = list(_dialogue(inside, first)) if language.startswith("console") else []
        for step in found:
            step.section, step.varies = section, language.endswith(" varies")
            yield step


def _written(name: str, text: str) -> str:
    """What writes a file."""
    path = shlex.quote(name)
    return f"mkdir -p $(dirname {path}) && cat > {path} <<'{_END}'\n{text}{_END}"


def _dialogue(block: str, first: int) -> Iterator[Step]:
    """The commands of a ```console block."""
    step = None
    for number, line in enumerate(block.splitlines(), first):
        if line.startswith("$ "):
            if step is not None:
                yield step
            step = Step(number, line[2:])
        elif step is not None and line.startswith("> ") and not step.printed:
            step.command += "\n" + line[2:]
        elif step is not None:
            step.printed.append(line)
    if step is not None:
        yield step


class Shell:
    """A shell that keeps its state from command to command, as a terminal's."""

    def __init__(self, enter: Sequence[str], environment: Mapping[str, str]) -> None:
        """It begins in HOME. `enter`: what starts a command at its place."""
        pairs = [f"{name}={value}" for name, value in environment.items()]
        self._process = subprocess.Popen(
            [*enter, "env", f"--chdir={environment['HOME']}", *pairs, "bash", "--norc"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def type(self, command: str) -> tuple[int, str]:
        """The exit status of a command, and all that it printed."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(f"{command}\necho {_END} $?\n")
        self._process.stdin.flush()
        printed = ""
        timer = threading.Timer(WITHIN_S, self._process.kill)
        timer.start()
        try:
            for line in self._process.stdout:
                text, found, status = line.partition(f"{_END} ")
                printed += text
                if found:
                    if record := os.environ.get("ZKD_PAGE_OUTPUT"):
                        with Path(record).open("a") as file:
                            file.write(f"$ {command}\n{printed}")
                    return int(status), printed
        finally:
            timer.cancel()
        raise AssertionError(f"$ {command}\nhas ended the shell, or took too long: {printed}")

    def close(self) -> None:
        self._process.kill()
        self._process.communicate()


def follow(
    name: str,
    machine: Machine,
    environment: Mapping[str, str],
    states: Mapping[str, State] | None = None,
) -> None:
    """Type all of docs/NAME on a machine with a systemd. `states`: as for `follow_here`."""
    _follow(name, Shell(machine.enter, environment), states or {})


def follow_steps(
    name: str,
    chosen: Iterable[Step],
    machine: Machine,
    environment: Mapping[str, str],
    states: Mapping[str, State] | None = None,
) -> None:
    """Type these steps of docs/NAME in a new login. A real ssh reads its standard input, which
    would be the commands that follow, so the commands get none."""
    alone = (replace(step, command=f"{{ {step.command}\n}} </dev/null") for step in chosen)
    _follow(name, Shell([*machine.enter, "env", "-i"], environment), states or {}, alone)


def follow_here(
    name: str,
    folder: Path,
    before: str = "true",
    states: Mapping[str, State] | None = None,
    chosen: Iterable[Step] | None = None,
) -> None:
    """Type all of docs/NAME in a plain shell. `folder`: an empty one, which the caller removes.

    `before` is typed first, to bring about the state that the page begins with, and what `states`
    has for a heading before the first command below it. `chosen`: only these steps.
    """
    home, programs, over = (folder / part for part in ("home", "bin", "over"))
    for made in (home, programs, over):
        made.mkdir()
    stand_ins.write(programs)
    values = {
        "HOME": str(home),
        "PATH": f"{programs}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        "PYTHONPATH": f"{ROOT}:{ROOT / 'plugins'}",
        "COLUMNS": "160",
    }
    shell = Shell([*_UNSHARE, "bash", "-ec", _ENTER, "enter", str(over)], values)
    _follow(name, shell, {"": before, **(states or {})}, chosen)


def _follow(
    name: str, shell: Shell, states: Mapping[str, State], chosen: Iterable[Step] | None = None
) -> None:
    page = ROOT / "docs" / name
    left = dict(states)
    try:
        for step in steps(page) if chosen is None else chosen:
            for heading in [title for title in left if title in ("", step.section)]:
                state = left.pop(heading)
                if callable(state):
                    state()
                else:
                    status, printed = shell.type(state)
                    assert status == 0, f"$ {state}\n{printed}"
            patience_s = AGAIN_FOR_S if _READS.match(step.command) else 0.0
            end = time.monotonic() + patience_s
            while not step.fits(*(last := shell.type(step.command))):
                assert time.monotonic() < end, (
                    f"{name}:{step.line}: $ {step.command}\n"
                    f"ends with status {last[0]} and prints\n{last[1]}\nnot\n{step.printed}"
                )
        assert not left, f"{name} has no commands below {list(left)}"
    finally:
        shell.close()
