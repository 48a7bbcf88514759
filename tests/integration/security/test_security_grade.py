"""With the grade A, a stranger gets no planted name or value from any port of the server."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from tests.harness import plants, stranger
from tests.harness.secured import (
    PLAIN,
    PLUGIN,
    SASL,
    SCRAPE,
    SPARE,
    TLS,
    Guarded,
    Kind,
    enforced,
    guarded,
    stores,
)
from tests.harness.stranger import reading_urls
from tests.harness.waiting import until
from zkd.config.properties import parse

Leaks = Callable[[], dict[str, set[str]]]

SECURE = Path(__file__).parents[3] / "conf" / "secure.cfg"
SAMPLE = {entry.key: entry.value for entry in parse(SECURE.read_text())[0]}
ROLES = {"roles.required": "true", "4lw.operators": plants.OTHER}
ENSEMBLE = {
    "initLimit": "10",
    "syncLimit": "10",
    "session.key": "{session_key}",
    "observerMasterPort": "{second_spare}",
}
QUORUM_TLS = {"sslQuorum": "true", **stores("ssl.quorum.")}
QUORUM_SASL = {
    f"quorum.auth.{name}": "true"
    for name in ("enableSasl", "learnerRequireSasl", "serverRequireSasl")
}
HTTPS_METRICS = {"metricsProvider.httpsPort": "{metrics}", **stores("metricsProvider.ssl.")}

CLOSED = {
    "the secure sample as an ensemble": Kind(
        "x509",
        SAMPLE | TLS | ENSEMBLE | QUORUM_TLS | HTTPS_METRICS | {"metrics.scrapers": "a, scraper"},
        members=2,
    ),
}  # fmt: skip
MORE_CLOSED = {
    "SASL, with and without TLS, certificates optional": Kind(
        "sasl",
        SASL | TLS | HTTPS_METRICS
        | {"ssl.clientAuth": "want", "client.portUnification": "true"} | SPARE
        | {"metricsProvider.ssl.need.client.auth": "false"},
    ),
    "the secure sample": Kind("x509", SAMPLE | TLS),
    "SASL": Kind("sasl", PLAIN | SASL),
    "SASL by TLS without certificates": Kind("sasl", SASL | TLS | {"ssl.clientAuth": "none"}),
    "SASL between members on loopback": Kind("sasl", PLAIN | SASL | ENSEMBLE | QUORUM_SASL, 2),
    "a plugin's scheme": Kind("badge", PLAIN | PLUGIN | enforced("badge")),
}  # fmt: skip
LEAKING = {
    "digest enforced": (Kind("digest", PLAIN | enforced("digest")), "client"),
    "ip enforced": (Kind("digest", PLAIN | enforced("ip")), "client"),
    "certificates optional": (Kind("digest", TLS | {"ssl.clientAuth": "want"}), "client by TLS"),
    "no certificates": (Kind("digest", TLS | {"ssl.clientAuth": "none"}), "client by TLS"),
    "a plain port beside TLS": (Kind("x509", TLS | SPARE), "client"),
    "all words": (Kind("sasl", PLAIN | SASL | {"4lw.commands.whitelist": "*"}), "words"),
    "dump on loopback": (Kind("sasl", PLAIN | SASL | {"4lw.loopback.whitelist": "dump"}), "words"),
    "public metrics": (Kind("x509", TLS | {"metrics.top.public": "true"}), "http"),
    "no weak schemes": (Kind("x509", TLS | {"admin.weak.schemes": "none"}), "http"),
    "members without TLS": (Kind("x509", TLS | ENSEMBLE, 2), "quorum"),
    "members with and without TLS": (
        Kind("x509", TLS | ENSEMBLE | QUORUM_TLS | {"portUnification": "true"}, 2),
        "quorum",
    ),
    "members without certificates": (
        Kind("x509", TLS | ENSEMBLE | QUORUM_TLS | {"ssl.quorum.clientAuth": "want"}, 2),
        "quorum by TLS",
    ),
}


@contextmanager
def planted(kind: Kind, folder: Path) -> Iterator[tuple[Guarded, Leaks]]:
    """Servers with plants, and a function that probes all their ports as a stranger."""
    with guarded(kind, folder) as servers, servers.owner() as owner:
        urls = reading_urls(servers.files[0], plants.plant(owner), owner.session.session)
        ports = stranger.listening_ports(servers.pids)
        assert {servers.port, *servers.http_ports} <= set(ports)
        yield servers, lambda: stranger.probe(ports, servers.context(), urls)


@pytest.mark.suite("security")
@pytest.mark.parametrize("name", [*CLOSED, *MORE_CLOSED])
def test_a_stranger_gets_nothing_at_grade_a(tmp_path: Path, name: str) -> None:
    kind = (CLOSED | MORE_CLOSED)[name]
    with planted(replace(kind, settings=kind.settings | ROLES), tmp_path) as (servers, leaks):
        assert servers.grade() == "A"
        assert leaks() == {}
        if servers.kind.has_tls and servers.kind.settings.get("ssl.clientAuth") == "want":
            answer = stranger.words(servers.port, servers.context(plants.OTHER), ["mntr", "dump"])
            assert b"zk_znode_count" in answer
            assert not plants.found_in(answer), "a certificate does not replace the SASL login"
        elif servers.kind.has_tls and servers.kind.settings.get("ssl.clientAuth") != "none":
            known = servers.context(plants.OTHER)
            until(lambda: b"nameQtopQ" in stranger.words(servers.port, known, ["mntr"]))
        if "ssl.quorum.keyStore.location" in servers.kind.settings:
            assert not plants.found_in(stranger.exchange(servers.http_ports[1], known, SCRAPE))
            answer = stranger.exchange(servers.http_ports[1], servers.context("scraper"), SCRAPE)
            assert {"nameQtopQ", plants.OWNER} <= plants.found_in(answer)
            answer = stranger.words(servers.port, known, ["srvr", "conf", "cons", "hash"])
            assert b"whitelist" not in answer, "status, ensemble and doctor need these words"


@pytest.mark.suite("security")
def test_the_probe_finds_the_plants_of_an_open_server(tmp_path: Path) -> None:
    with planted(Kind("digest", PLAIN | {"4lw.commands.whitelist": "*"}), tmp_path) as (
        servers,
        leaks,
    ):
        assert servers.grade() == "D"
        admin, metrics = servers.http_ports
        expected = {
            f"{servers.port} client": {"nameQtopQ", "valueQopenQ"},
            f"{servers.port} words": {"nameQephemeralQ", "nameQwatchedQ", plants.TENANT},
            f"{admin} http": {"nameQtopQ", "valueQopenQ"},
            f"{metrics} http": {"nameQtopQ", plants.TENANT},
        }
        found: dict[str, set[str]] = {}

        def complete() -> bool:
            found.update(leaks())
            return all(wanted <= found.get(door, set()) for door, wanted in expected.items())

        until(complete, why=lambda: found)


@pytest.mark.suite("security")
@pytest.mark.parametrize("name", LEAKING)
def test_each_key_that_opens_a_port_lowers_the_grade(tmp_path: Path, name: str) -> None:
    kind, protocol = LEAKING[name]
    with planted(kind, tmp_path) as (servers, leaks):
        until(lambda: any(door.partition(" ")[2] == protocol for door in leaks()))
        assert servers.grade() >= "C"
