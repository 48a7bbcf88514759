"""Logins in a running server: what an auth plugin does wrong costs nobody else."""

from __future__ import annotations

import base64
import hashlib
import http.client
import re
import struct
import time
from collections.abc import Iterator
from os import cpu_count
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.admin import ON, Api, ask, port_of
from tests.harness.plugins import PluginFolder
from tests.harness.plugins import plugins as plugins
from tests.harness.waiting import until
from zkd import testing
from zkd.base.jute.protocol import Err
from zkd.plugins.auth import LATE_MAX

STUCK = """
    import logging
    import threading
    from zkd.plugins.api import AuthProvider, hookimpl

    class Stuck(AuthProvider):
        scheme = "stuck"

        def authenticate(self, data, origin):
            logging.getLogger("acme").warning("somebody waits")
            threading.Event().wait()

        def is_valid(self, acl_id):
            return True

    @hookimpl
    def zkd_auth_providers(config):
        return [Stuck()]
"""


@pytest.fixture(scope="module")
def alone() -> Iterator[testing.Server]:
    with testing.server({"frontends": "1"}) as server:
        yield server


def test_logins_that_never_end_keep_nobody_from_another_scheme(plugins: PluginFolder) -> None:
    """A directory service that does not answer: whoever has a digest gets in."""
    plugins.add("auth.stuck", STUCK)
    settings = {"frontends": "1", "auth.timeout": "30s", "authProvider.1": "plugin:stuck"}
    with testing.server(settings) as server:
        waiting = [wire.Client(server.port) for _ in range(20)]
        for client in waiting:
            client.send(wire.request(-4, wire.AUTH, wire.auth("stuck", b"")))
        ann = wire.Client(server.port)
        began = time.monotonic()
        assert ann.call(wire.AUTH, wire.auth("digest", b"ann:secret"))[0] == 0
        assert time.monotonic() - began < 10
        ann.close()
        for client in waiting:
            client.drop()


def test_callers_of_the_admin_server_that_are_never_known_hold_up_nobody(
    plugins: PluginFolder,
) -> None:
    plugins.add("auth.stuck", STUCK)
    settings = {"frontends": "1", "auth.timeout": "30s", "authProvider.1": "plugin:stuck", **ON}
    with testing.server(settings) as server:
        port = port_of(server)
        waiting = [http.client.HTTPConnection("127.0.0.1", port) for _ in range(20)]
        for caller in waiting:
            caller.request("POST", "/commands/shed_connections", b"{}", {"Authorization": "stuck"})
        until(lambda: server.log.read_text().count("somebody waits") >= min(cpu_count() + 4, 16))
        began = time.monotonic()
        assert ask(port, "/commands/configuration").json["error"] is None
        assert time.monotonic() - began < 10
        for caller in waiting:
            caller.close()


@pytest.mark.parametrize("before", [(), ("exists",), ("set",), ("set", "exists")])
def test_what_is_sent_behind_a_login_is_done_as_whoever_has_logged_in(
    before: tuple[str, ...], alone: testing.Server
) -> None:
    """All in one piece, as clients send it that do not wait for answers."""
    path = "/ann-" + "-".join(before)
    ann = f"ann:{base64.b64encode(hashlib.sha1(b'ann:secret').digest()).decode()}"
    client = wire.Client(alone.port)
    for name, acl in ((f"{path}-open", wire.OPEN), (path, ((31, "digest", ann),))):
        assert client.call(wire.CREATE, wire.create(name, b"", acl, 0))[0] == 0
    first = {
        "set": (wire.SET_DATA, wire.set_data(f"{path}-open", b"x", -1)),
        "exists": (wire.EXISTS, wire.watched(f"{path}-open")),
    }
    asked = [wire.request(1, *first[name]) for name in before]
    asked.append(wire.request(wire.AUTH_XID, wire.AUTH, wire.auth("digest", b"ann:secret")))
    asked.append(wire.request(2, wire.GET_DATA, wire.watched(path)))
    asked.append(wire.request(3, wire.SET_DATA, wire.set_data(path, b"mine", -1)))
    client.send(*asked)
    answers = [client.receive() or b"" for _ in asked]
    told = [struct.unpack_from(">iqi", answer)[::2] for answer in answers]
    assert told == [*((1, 0) for _ in before), (wire.AUTH_XID, 0), (2, 0), (3, 0)]
    client.close()


BADGE = """
    import time
    from zkd.plugins.api import AuthFailed, AuthProvider, hookimpl

    class Badge(AuthProvider):
        scheme = "badge"

        def authenticate(self, data, origin):
            if data != b"right":
                raise AuthFailed("no such badge")
            return [("badge", "ann")]

        def is_valid(self, acl_id):
            return True

        def matches(self, identity_id, acl_id):
            time.sleep(3600 if acl_id == "late" else 0)
            return identity_id == acl_id

    @hookimpl
    def zkd_auth_providers(config):
        return [Badge()]
"""


def test_a_plugin_admits_callers_of_the_admin_server_and_refuses_none_by_being_late(
    plugins: PluginFolder,
) -> None:
    plugins.add("auth.badge", BADGE)
    settings = {"enforce.auth.enabled": "true", "enforce.auth.schemes": "badge", **ON}
    with testing.server(settings | {"authProvider.1": "plugin:badge"}, frontends=1) as server:
        port = port_of(server)
        for path in ("/commands/dump", "/api/v1/znode?path=/"):
            headers = (None, "badge wrong", "digest a:b", "badge right")
            found = [ask(port, path, authorization=one).status for one in headers]
            assert found == [401, 401, 403, 200]
        client = wire.Client(server.port)
        assert client.call(wire.AUTH, wire.auth("badge", b"right"))[0] == 0
        assert client.call(wire.CREATE, wire.create("/a", b"", ((31, "badge", "late"),), 0))[0] == 0
        client.close()
        answer = ask(port, "/api/v1/znode?path=/a", authorization="badge right")
        assert (answer.status, answer.headers["retry-after"]) == (503, "3")


DOOR = """
    import os
    import threading
    from zkd.plugins.api import AuthFailed, AuthProvider, hookimpl

    class Door(AuthProvider):
        scheme = "door"

        def on_connect(self, origin):
            if os.path.exists(os.environ["JAMMED"]):
                if not os.path.getsize(os.environ["JAMMED"]):
                    os.remove(os.environ["JAMMED"])
                threading.Event().wait(0.5)
            return [("door", "front")]

        def authenticate(self, data, origin):
            if os.path.exists(os.environ["REVOKED"]):
                raise AuthFailed("revoked")
            return [("door", "key")]

        def is_valid(self, acl_id):
            return True

    @hookimpl
    def zkd_auth_providers(config):
        import sys

        if logins := sys.modules.get("zkd.server.admin.web.logins"):
            logins.CHECK_EVERY_S = 0  # the test cannot wait two minutes
        return [Door()]
"""


def test_a_plugin_that_is_off_keeps_nobody_out_and_its_refusal_ends_a_sign_in(
    plugins: PluginFolder, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    jammed, revoked = tmp_path / "jammed", tmp_path / "revoked"
    monkeypatch.setenv("JAMMED", str(jammed))
    monkeypatch.setenv("REVOKED", str(revoked))
    plugins.add("auth.door", DOOR)
    with testing.server(ON | {"authProvider.1": "plugin:door"}, frontends=1) as server:
        api, closed = Api(port_of(server)), ((31, "door", "front"),)
        owner = wire.Client(server.port)
        assert owner.call(wire.CREATE, wire.create("/a", b"", closed, 0))[0] == 0
        assert api.code("GET", "/znode", path="/a") == "ok"

        signed = api.send("POST", "/login", {"scheme": "door", "password": "key"})
        browser = api.with_headers(Cookie=signed.headers["set-cookie"].partition(";")[0])
        assert browser.code("GET", "/znode", path="/") == "ok"
        assert browser.get("/me") != api.get("/me")
        revoked.touch()
        assert browser.get("/me") == api.get("/me")

        jammed.touch()  # for one call
        late = wire.Client(server.port)
        until(lambda: late.call(wire.SET_DATA, wire.set_data("/a", b"", -1))[0] == 0)
        assert not jammed.exists()

        jammed.write_text("for good")
        clients = [wire.Client(server.port) for _ in range(LATE_MAX + 1)]
        until(lambda: "suspended" in server.log.read_text())
        for client in clients:
            assert client.call(wire.GET_DATA, wire.watched("/"))[0] == 0
            assert client.call(wire.GET_DATA, wire.watched("/a"))[0] == Err.OPERATION_TIMEOUT
            assert client.call(wire.DELETE, wire.versioned("/a/b", -1))[0] == Err.OPERATION_TIMEOUT
            assert api.code("GET", "/znode", path="/") == "ok"
            assert api.code("GET", "/znode", path="/a") == "unavailable"
        creator = wire.create("/b", b"", ((31, "auth", ""),), 0)
        assert clients[0].call(wire.CREATE, creator)[0] == Err.OPERATION_TIMEOUT
        assert owner.call(wire.SET_ACL, wire.set_acl("/", closed, -1))[0] == 0
        for path in ("/commands/snapshot", "/api/v1/sessions"):
            answer = ask(api.port, path, authorization="ip")
            assert (answer.status, answer.headers["retry-after"]) == (503, "3")
        for client in (owner, late, *clients):
            client.close()


HOLDS_THE_GIL = "import ctypes\nctypes.PyDLL(None).sleep(3600)\n"
QUICK_WATCHDOG = {"frontends": "1", "watchdog.timeout": "4s"}


def test_a_plugin_that_freezes_its_process_is_named_and_skipped(plugins: PluginFolder) -> None:
    plugins.add("auth.frozen", HOLDS_THE_GIL)
    with testing.server(QUICK_WATCHDOG) as server:
        log = server.log.read_text()
        assert log.count("plugin.hung plugin=auth.frozen") == 2  # the front-end and the peer
        event = r"(?i)\berror\b.* library\.message library=zkd\.plugins .*"
        skipped = r"auth\.frozen \(acme-auth-frozen 1\.0\) .*watchdog\.timeout"
        assert len(re.findall(event + skipped, log)) == 2, log
        with wire.Client(server.port) as client:
            client.send(wire.request(-4, wire.AUTH, wire.auth("frozen", b"")))
            assert client.next().err == Err.AUTH_FAILED


def test_a_required_plugin_that_freezes_its_process_ends_the_start(plugins: PluginFolder) -> None:
    plugins.add("auth.frozen", HOLDS_THE_GIL)
    with (
        pytest.raises(
            testing.ServerFailed, match=r"(?s)auth\.frozen.*import.*code: plugin_unusable"
        ),
        testing.server(QUICK_WATCHDOG | {"authProvider.1": "plugin:frozen"}),
    ):
        pass


def test_the_watchdog_leaves_a_slow_import_to_the_loader(plugins: PluginFolder) -> None:
    plugins.add("auth.stuck", STUCK + "    threading.Event().wait(5)\n")
    with testing.server(QUICK_WATCHDOG | {"authProvider.1": "plugin:stuck"}) as server:
        assert "process.silent" not in server.log.read_text()
