"""Parts of the admin server that need no server."""

from __future__ import annotations

from ipaddress import ip_network
from pathlib import Path
from typing import Any

import pytest
from openapi_spec_validator import validate

from tests.harness.errors import assert_facts
from zkd.base.http_guard import GuardedRequest, refusal
from zkd.config import load
from zkd.server.admin.web import fields, redirects
from zkd.server.admin.web.commands import COMMANDS
from zkd.server.admin.web.handlers import client_address
from zkd.server.admin.web.openapi import description
from zkd.server.admin.web.redirects import BEGUN_OF_ADDRESS_MAX, WITHIN_S, Begun, ConsolePage
from zkd.telemetry.status import health
from zkd.telemetry.status.answers import Gathered

TRUSTED = (ip_network("10.0.0.0/8"), ip_network("::1/128"))


def test_the_description_is_sound_and_names_every_command() -> None:
    document = description("/commands")
    validate(document)
    assert {f"/commands/{command.names[0]}" for command in COMMANDS} <= document["paths"].keys()


@pytest.mark.parametrize(
    ("remote", "forwarded", "found"),
    [
        ("192.0.2.1", None, "192.0.2.1"),
        ("192.0.2.1", "10.0.0.1", "192.0.2.1"),
        ("10.0.0.1", "192.0.2.7", "192.0.2.7"),
        ("10.0.0.1", "203.0.113.9, 192.0.2.7, 10.9.9.9", "192.0.2.7"),
        ("::ffff:10.0.0.1", "192.0.2.7", "192.0.2.7"),
        ("::1", "10.0.0.2, 10.0.0.3", "10.0.0.2"),
        ("10.0.0.1", "nonsense", "10.0.0.1"),
        ("10.0.0.1", "", "10.0.0.1"),
    ],
)
def test_whose_request_it_is(remote: str, forwarded: str | None, found: str) -> None:
    assert client_address(remote, forwarded, TRUSTED) == found


EVIL = "https://other.example"
CHROME = "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36"


def refused(method: str = "GET", *, host: str = "10.0.0.1:8080", **more: Any) -> int:
    """The status of a request with these headers, 0 if it is answered. Names of headers are written
    with underscores."""
    flags = {name: more.pop(name) for name in ("tls", "harmless", "changes") if name in more}
    headers = {name.replace("_", "-"): value for name, value in more.items()}
    asked = GuardedRequest(method, {"Host": host, **headers} if host else headers, **flags)
    found = refusal(asked, {"zk1", "zk1.example"}, ["balancer.example", "*.intern.example"])
    return found.status if found is not None else 0


@pytest.mark.parametrize(
    ("host", "status"),
    [
        ("localhost:8080", 0),
        ("LOCALHOST.", 0),
        ("127.0.0.1", 0),
        ("[::1]:8080", 0),
        ("[fe80::1%eth0]", 0),
        ("192.0.2.7:8080", 0),
        ("zookeeper:8080", 0),
        ("zk-0.zk.prod.svc.cluster.local:8080", 0),
        ("ZK1.example:8080", 0),
        ("balancer.example", 0),
        ("a.intern.example", 0),
        ("", 0),
        ("other.example:8080", 421),
        ("zk1.other.example", 421),
        ("zk1.example.other.example", 421),
        ("127.0.0.1.other.example", 421),
        ("localhost@other.example", 421),
        ("[::1", 421),
        (":8080", 421),
    ],
)
def test_a_host_must_be_a_name_of_this_server(host: str, status: int) -> None:
    """DNS rebinding brings the name of the page. States and metrics are given under any name: a
    balancer or a scraper may know the server by one that it does not know itself."""
    assert refused(host=host) == status
    assert refused(host=host, harmless=True) == 0
    assert refused(host=host, tls=True) == 0


@pytest.mark.parametrize(
    ("headers", "reading", "changing"),
    [
        ({}, 0, 0),
        ({"User_Agent": "curl/8.5"}, 0, 0),
        ({"User_Agent": CHROME}, 0, 403),
        ({"User_Agent": CHROME, "Referer": "http://10.0.0.1:8080/commands"}, 0, 0),
        ({"User_Agent": CHROME, "Referer": f"{EVIL}/page"}, 0, 403),
        ({"User_Agent": CHROME, "Sec_Fetch_Site": "none"}, 0, 0),
        ({"Sec_Fetch_Site": "same-origin"}, 0, 0),
        ({"Sec_Fetch_Site": "same-site"}, 0, 403),
        ({"Sec_Fetch_Site": "cross-site"}, 403, 403),
        ({"Sec_Fetch_Site": "cross-site", "Sec_Fetch_Dest": "image"}, 403, 403),
        ({"Sec_Fetch_Site": "cross-site", "Sec_Fetch_Dest": "document"}, 0, 403),
        ({"Origin": "http://10.0.0.1:8080"}, 0, 0),
        ({"Origin": "http://10.0.0.1:3000"}, 403, 403),
        ({"Origin": "http://localhost:8080"}, 403, 403),
        ({"Origin": "https://a.intern.example", "Sec_Fetch_Site": "cross-site"}, 0, 0),
        ({"Origin": EVIL}, 403, 403),
        ({"Origin": "null"}, 403, 403),
        ({"Origin": "http://[::1"}, 403, 403),
    ],
)
def test_pages_of_other_sites_are_refused_and_programs_are_not(
    headers: dict[str, str], reading: int, changing: int
) -> None:
    assert refused(**headers) == reading
    assert refused(**headers, harmless=True) == reading
    assert refused(**headers, changes=True) == changing
    assert refused("POST", **headers, changes=True, tls=True) == changing


def test_the_refusal_names_the_header_and_the_key() -> None:
    found = refusal(GuardedRequest("GET", {"Host": "other.example\u202e"}), (), ())
    assert found is not None
    assert found.text.startswith("Host: other.example\\u202e ")
    assert "admin.hosts" in found.text
    found = refusal(GuardedRequest("GET", {"Host": "localhost", "Origin": EVIL}), (), ())
    assert found is not None
    assert found.text.startswith(f"Origin: {EVIL}: ")
    assert "admin.hosts" in found.text


def test_names_of_the_configuration_are_known(tmp_path: Path) -> None:
    (tmp_path / "myid").write_text("1\n")
    source = tmp_path / "zoo.cfg"
    lines = [f"server.{n}=ZK{n}.example:2888:3888;c{n}.example:2181" for n in (1, 2, 3)]
    lines += [f"dataDir={tmp_path}", "initLimit=5", "syncLimit=5"]
    source.write_text("\n".join([*lines, "admin.serverAddress=admin.example"]))
    names = load(source).host_names
    expected = {f"{kind}{n}.example" for kind in ("zk", "c") for n in (1, 2, 3)}
    assert expected | {"admin.example"} <= names


def test_the_configuration_is_shown_without_its_secrets(tmp_path: Path) -> None:
    """In whatever way Java's properties let them be written; plugins' and old ones, too."""
    source = tmp_path / "zoo.cfg"
    source.write_text(
        "# a server\n\n"
        f"dataDir={tmp_path}\n"
        "ssl.keyStore.password=hunter2\r\n"
        "ssl.trustStore.password: hunter2\n"
        "ssl.quorum.keyStore.password hunter2\n"
        "ssl.quorum.trustStore.password=\\\n    hunter2\n"
        "metricsProvider.ssl.keyStore.pass\\u0077ord=hunter2\n"
        "plugin.auth.token.key=hunter2\n"
        "plugin.metrics.otlp.headers=authorization=hunter2\n"
        "#ssl.keyStore.password=hunter2\n"
        "# ssl.keyStore.password: hunter2\n"
        "# was ssl.keyStore.password=hunter2\n"
        "clientPort 2181"
    )
    config = load(source)
    shown = fields.initial_configuration(fields.CommandInput(gathered(), config))[
        "initial_configuration"
    ]
    lines = shown.splitlines()
    assert "hunter2" not in shown
    assert lines[:4] == ["# a server", "", f"dataDir={tmp_path}", "ssl.keyStore.password=***"]
    assert lines[6] == "ssl.quorum.trustStore.password=***"
    assert lines[-2:] == ["# was ssl.keyStore.password=***", "clientPort 2181"]
    assert "hunter2" not in str(fields.system_properties(fields.CommandInput(gathered(), config)))


def gathered(**storage: Any) -> Gathered:
    peer = {"mode": "standalone", "serving": True, "read_only": False}
    frontend = {"name": "frontend 1", "serving": True, "applied": 5}
    told = {"full": False, "committed": 5, "disk_free_bytes": 0} | storage
    return Gathered.of({"peer": peer, "frontend 1": frontend, "storage": told}, 1)


def test_readiness_shows_the_age_of_the_data_and_does_not_depend_on_it() -> None:
    state, feed = gathered(), {"region": "east", "fed_by": 4, "data_age_seconds": 600.0}
    state.peer.update(feed)
    status, answer = health.ready(state, load(None))
    assert (status, {name: answer[name] for name in feed}) == (200, feed)


def test_what_makes_a_server_not_ready() -> None:
    config = load(None)
    assert health.ready(gathered(), config)[0] == 200
    status, answer = health.ready(gathered(full=True), config)
    assert status == 503
    assert [name for name, text in answer["checks"].items() if text != "ok"] == ["disk"]
    status, answer = health.ready(gathered(committed=health.LAG_MAX + 6), config)
    assert status == 503
    assert_facts(answer["checks"]["lag"], "frontend 1", health.LAG_MAX + 1)
    assert health.ready(gathered(committed=1 << 32), config)[0] == 200
    nobody = Gathered.of({}, 1)
    assert health.ready(nobody, config)[0] == 503
    assert health.live(nobody)[0] == 503


# -- sign-ins by redirect, and the console's address -----------------------------------------------

PAGE = ConsolePage("http://a", "", "")


def begun(address):
    return Begun("oidc", PAGE, address, 0, b"browser", b"", None)


def test_a_state_expires():
    kept = redirects.Redirects()
    kept.add("a", begun("a"))
    kept.add("b", begun("a"))
    assert kept.take("a", b"browser", WITHIN_S - 1)
    assert kept.take("b", b"browser", WITHIN_S) is None


def test_one_address_displaces_only_its_own_states():
    kept = redirects.Redirects()
    kept.add("other", begun("b"))
    for number in range(BEGUN_OF_ADDRESS_MAX + 1):
        kept.add(str(number), begun("a"))
    found = [bool(kept.take(state, b"browser", 0)) for state in ("other", "0", "1")]
    assert found == [True, False, True]


def test_the_way_back_is_always_the_console():
    page = ConsolePage.of('https://[::1]:8443/zk/console/?x#//b/\\"é\r')
    assert (page.origin, page.prefix) == ("https://[::1]:8443", "/zk")
    assert page.way_back == "../../../console/#//b/%5C%22%C3%A9%0D"
    for url in ("//a/console/", "http://a//b/console/", "http://a/;x/console/", "http://a/b"):
        assert ConsolePage.of(url) is None
