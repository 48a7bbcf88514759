"""`zkd config check --security`: what is open, and which line closes it."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.harness.certificates import Authority
from zkd.cli.config import config as command
from zkd.config import load, risks
from zkd.config.model import Config
from zkd.config.tls.examine import share_a_ca
from zkd.plugins.api import LOGIN_REQUIRED, SCRAPERS
from zkd.plugins.configuration import plugin_config

SECURE = Path(__file__).parents[3] / "conf" / "secure.cfg"
MEMBERS = "initLimit=5\nsyncLimit=5\n" + "".join(f"server.{n}=10.0.0.{n}:1:2\n" for n in (1, 2, 3))


NO_TREES = "admin.snapshot.enabled=false\nadmin.restore.enabled=false"


def read(folder: Path, text: str) -> Config:
    path = folder / "zoo.cfg"
    path.write_text(f"dataDir={folder}\n{text}")
    (folder / "myid").write_text("1\n")
    return load(path)


def keys_of(found: list[risks.Risk]) -> dict[str, str]:
    """The worst grade of each; the worst come first."""
    return {risk.key: risk.grade for risk in reversed(found)}


@pytest.mark.parametrize(
    ("text", "key", "grade"),
    [
        ("clientPort=1\nskipACL=yes", "skipACL", "F"),
        ("clientPort=1", "clientPort", "D"),
        (f"clientPort=1\n{MEMBERS}", "sslQuorum", "F"),
        ("clientPort=1\n4lw.commands.whitelist=*", "4lw.commands.whitelist", "C"),
        (
            "clientPort=1\nDigestAuthenticationProvider.digestAlg=MD5",
            "DigestAuthenticationProvider.digestAlg",
            "C",
        ),
        ("clientPort=1\nmetricsProvider.httpPort=7000", "metricsProvider.httpHost", "B"),
        ("clientPort=1\nmetrics.exporters=prometheus", "metricsProvider.httpHost", "B"),
        (
            "clientPort=1\nadmin.serverAddress=0.0.0.0\nadmin.forceHttps=true",
            "admin.reading.auth",
            "C",
        ),
        ("clientPort=1\nadmin.serverAddress=0.0.0.0", "admin.weak.schemes", "D"),
        (f"clientPort=1\n{NO_TREES}", "admin.weak.schemes", "B"),
        (f"clientPort=1\nadmin.serverAddress=::\n{NO_TREES}", "admin.weak.schemes", "C"),
        (
            "clientPort=1\nmetricsProvider.httpPort=7000\nmetrics.top.public=true",
            "metrics.top.public",
            "C",
        ),
        ("clientPort=1", "audit.enable", "B"),
        ("clientPort=1\nsessionRequireClientSASLAuth=true", "roles.required", "B"),
        ("clientPort=1\nmaxClientCnxns=0", "maxClientCnxns", "B"),
    ],
)
def test_each_risk_is_found(tmp_path: Path, text: str, key: str, grade: str) -> None:
    found = risks.risks(read(tmp_path, text))
    assert keys_of(found)[key] == grade
    assert risks.grade(found) >= grade


@pytest.mark.parametrize(
    ("login", "closed"),
    [
        ("sessionRequireClientSASLAuth=true", True),
        ("enforce.auth.enabled=true\nenforce.auth.schemes=sasl", True),
        ("enforce.auth.enabled=true\nenforce.auth.schemes=sasl,digest", False),
        ("enforce.auth.schemes=sasl", False),
    ],
)
def test_a_login_closes_the_port(tmp_path: Path, login: str, closed: bool) -> None:
    """Any `user:password` is a good digest: it keeps nobody out."""
    found = risks.risks(read(tmp_path, f"clientPort=1\n{login}"))
    assert keys_of(found)["clientPort"] == ("C" if closed else "D")


LOOPBACK = "clientPort=1\nclientPortAddress=127.0.0.1\naudit.enable=true\n"
SASL = "sessionRequireClientSASLAuth=true\n"
STORES = "{0}keyStore.location=/k\n{0}trustStore.location=/t\n"
TLS = "secureClientPort=1\naudit.enable=true\n" + STORES.format("ssl.")
QUORUM = f"{TLS}{MEMBERS}"
QUORUM_TLS = f"{QUORUM}sslQuorum=true\n" + STORES.format("ssl.quorum.")
ANY_HOST = "ssl.quorum.hostnameVerification=false"
ANY_CLIENT = "clientHostnameVerification"
OWN_CA = "quorum.trustStore.location=/members"
WANT = f"{TLS}{SASL}ssl.clientAuth=want\n"
PROMETHEUS = "metrics.exporters=prometheus\n"
HTTPS = f"{PROMETHEUS}metricsProvider.httpPort=-1\nmetricsProvider.httpsPort=2\n" + STORES.format(
    "metricsProvider.ssl."
)


@pytest.mark.parametrize(
    ("text", "found"),
    [
        (LOOPBACK, {"clientPort": "D", "admin.weak.schemes": "B"}),
        (f"{LOOPBACK}admin.enableServer=false", {"clientPort": "D"}),
        (f"{LOOPBACK}admin.weak.schemes=ip,digest", {"clientPort": "D"}),
        (f"{LOOPBACK}admin.forceHttps=true\nadmin.needClientAuth=true", {"clientPort": "D"}),
        (LOOPBACK + NO_TREES, {"clientPort": "D", "admin.weak.schemes": "B"}),
        (f"{LOOPBACK}roles.required=true", {"clientPort": "D"}),
        (LOOPBACK + SASL, {}),
        (f"{LOOPBACK}enforce.auth.enabled=true\nenforce.auth.schemes=ldap", {}),
        (f"{LOOPBACK}{SASL}4lw.commands.whitelist=*", {"4lw.commands.whitelist": "C"}),
        (f"{LOOPBACK}{SASL}4lw.loopback.whitelist=wchp", {"4lw.loopback.whitelist": "C"}),
        (f"{LOOPBACK}{SASL}metrics.top.public=true", {"metrics.top.public": "C"}),
        (f"{TLS}4lw.commands.whitelist=conf,cons,hash", {}),
        (f"{TLS}4lw.commands.whitelist=dump", {"4lw.commands.whitelist": "C"}),
        (f"{TLS}admin.weak.schemes=none\n{NO_TREES}", {"admin.weak.schemes": "D"}),
        (f"{TLS}admin.weak.schemes=ip\n{NO_TREES}", {"admin.weak.schemes": "D"}),
        (WANT, {}),
        (f"{WANT}roles.required=true\n4lw.commands.whitelist=cons", {}),
        (
            f"{WANT}roles.required=true\n4lw.operators=*\n4lw.commands.whitelist=dump",
            {"4lw.commands.whitelist": "C", "4lw.operators": "B"},
        ),
        (
            f"{TLS}roles.required=true\n4lw.operators=?*\n4lw.commands.whitelist=cons",
            {"4lw.operators": "B"},
        ),
        (f"{WANT}4lw.commands.whitelist=cons", {"4lw.commands.whitelist": "C"}),
        (f"{WANT}4lw.loopback.networks=10.0.0.0/8", {"4lw.loopback.whitelist": "C"}),
        (f"{TLS}{HTTPS}metrics.top.public=true", {}),
        (
            f"{TLS}{HTTPS}metricsProvider.ssl.need.client.auth=false",
            {"metricsProvider.httpHost": "B"},
        ),
        (QUORUM_TLS, {}),
        (f"{QUORUM_TLS}{ANY_HOST}", {"ssl.quorum.hostnameVerification": "D"}),
        (f"{QUORUM_TLS}{ANY_HOST}".replace("quorum.trustStore.location=/t", OWN_CA), {}),
        (f"{QUORUM_TLS}ssl.quorum.{ANY_CLIENT}=false", {f"ssl.quorum.{ANY_CLIENT}": "D"}),
        (QUORUM.replace("10.0.0.", "127.0.0."), {"sslQuorum": "D"}),
        (f"{QUORUM_TLS}ssl.quorum.clientAuth=want", {"ssl.quorum.clientAuth": "F"}),
        (f"{QUORUM_TLS}portUnification=true", {"portUnification": "F"}),
    ],
)
def test_the_best_grade_needs_every_port_closed_to_strangers(
    tmp_path: Path, text: str, found: dict[str, str]
) -> None:
    """A user of the server's own machine is a stranger too."""
    others = [one for one in risks.risks(read(tmp_path, text)) if one.key != "roles.required"]
    assert keys_of(others) == found


@pytest.mark.parametrize("shared", [False, True])
def test_trust_stores_are_compared_by_their_contents(tmp_path: Path, shared: bool) -> None:
    """Both CAs have the same name; the second store is a file of its own in each case."""
    (tmp_path / "other").mkdir()
    clients, other = Authority(tmp_path).trusted, Authority(tmp_path / "other").trusted
    if shared:
        other.write_text(other.read_text() + clients.read_text())
    text = f"{QUORUM_TLS}{ANY_HOST}\n".replace("location=/t", f"location={clients}", 1)
    for prefix, more in (("ssl.quorum.", ""), ("metricsProvider.ssl.", HTTPS)):
        own = (text + more).replace(
            f"{prefix}trustStore.location=/t\n", f"{prefix}trustStore.location={other}\n"
        )
        config = read(tmp_path, own)
        if more:
            assert plugin_config(config).get(SCRAPERS) == ("" if shared else None)
        else:
            found = keys_of(risks.risks(config, share_a_ca))
            assert ("ssl.quorum.hostnameVerification" in found) is shared


def test_roles_close_the_names_in_metrics() -> None:
    assert plugin_config(load(None, {"roles.required": "true"}))[LOGIN_REQUIRED] == "true"
    assert SCRAPERS not in plugin_config(load(None, {"roles.required": "true"}))


def test_secrets_in_a_file_for_all_are_a_risk(tmp_path: Path) -> None:
    told = "clientPort=1\nDigestAuthenticationProvider.superDigest=super:x"
    config = read(tmp_path, told)
    assert str(config.source) not in keys_of(risks.risks(config)), "the folder is closed"
    tmp_path.chmod(0o755)
    reachable = all(folder.stat().st_mode & 1 for folder in tmp_path.parents)
    assert (str(config.source) in keys_of(risks.risks(config))) is reachable


@pytest.mark.parametrize("members", [False, True])
def test_the_secure_sample_has_the_best_grade(tmp_path: Path, members: bool) -> None:
    """Alone, and as a member of an ensemble, whose lines stand there commented out."""
    text = SECURE.read_text().replace("/var/lib/zkd", str(tmp_path))
    if members:
        text = re.sub(r"^#(?=\S+=)", "", text, flags=re.MULTILINE)
    assert risks.risks(read(tmp_path, text.replace(f"dataDir={tmp_path}\n", ""))) == []


def test_the_command_prints_the_grade_and_what_mends_it(tmp_path: Path) -> None:
    read(tmp_path, "clientPort=2181\nskipACL=yes\n")
    path = str(tmp_path / "zoo.cfg")
    text = CliRunner().invoke(command, ["check", path, "--security"])
    assert text.exit_code == 0
    assert text.output.startswith("F skipACL: ")
    assert text.output.rstrip().endswith("Grade F")
    told = json.loads(CliRunner().invoke(command, ["check", path, "--json"]).output)
    assert told["security"]["grade"] == "F"
    assert told["security"]["risks"][0]["mend"] == "skipACL=no"


@pytest.mark.parametrize(
    ("words", "shown"),
    [
        ("mntr,conf,ruok", "conf settings"),
        ("cons,envi", "cons envi clients settings"),
        ("srst", "srst state"),
        ("wchp,crst", "crst wchp paths state"),
    ],
)
def test_a_risk_names_only_what_the_allowed_words_show(tmp_path, words, shown):
    config = read(tmp_path, f"clientPort=1\n4lw.commands.whitelist={words}")
    [found] = [risk.what for risk in risks.risks(config) if risk.key == "4lw.commands.whitelist"]
    possible = [*words.split(","), "clients", "settings", "paths", "state"]
    assert {word for word in possible if word in found} == set(shown.split())


def test_a_trial_is_no_protection() -> None:
    tried = {"clientPort": "1", "enforce.auth.trial": "sasl", "acl.trial": "shop.yaml"}
    assert risks.risks(load(None, tried)) == risks.risks(load(None, {"clientPort": "1"}))
    assert LOGIN_REQUIRED not in plugin_config(load(None, tried))
