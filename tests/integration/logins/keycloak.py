"""Keycloak from Maven Central, on loopback or in a network namespace, with one realm."""

from __future__ import annotations

import contextlib
import json
import shutil
import subprocess
import urllib.request
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from tests.harness import maven, process_tree
from tests.harness.network import Namespace
from tests.harness.servers import free_port
from tests.harness.waiting import until

ARTIFACT = "org.keycloak:keycloak-quarkus-dist:26.4.7:tar.gz"
COPY = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy"
SECRET = "a secret of the tests"
READY_WITHIN_S = 400
KEYS = "org.keycloak.keys.KeyProvider"


def distribution() -> Path:
    """Return the directory of Keycloak, which is downloaded and built if it is not there."""

    def build(target: Path) -> None:
        options = (f"-Dartifact={ARTIFACT}", f"-DoutputDirectory={target}")
        maven.download("mvn", "-B", "--quiet", "--strict-checksums", COPY, *options, cwd=target)
        (archive,) = target.glob("*.tar.gz")
        maven.run("tar", "-xzf", archive, "--strip-components=1", "-C", target)
        archive.unlink()
        maven.run(target / "bin/kc.sh", "build", "--db=dev-file")

    return maven.cached("keycloak", ARTIFACT.encode(), build)


def realm(return_url: str) -> dict[str, Any]:
    """Return the realm: the clients `app` and `console`, and their users in the group ops."""

    def mapper(kind: str, config: dict[str, str]) -> dict[str, Any]:
        own = {"name": kind, "protocol": "openid-connect", "protocolMapper": f"oidc-{kind}-mapper"}
        return own | {"config": {"access.token.claim": "true"} | config}

    audience = mapper("audience", {"included.custom.audience": "zkd"})
    groups = mapper(
        "group-membership", {"claim.name": "groups", "full.path": "false", "id.token.claim": "true"}
    )
    app = {"clientId": "app", "secret": SECRET, "serviceAccountsEnabled": True}
    console = {"clientId": "console", "secret": SECRET, "redirectUris": [return_url]}
    console["attributes"] = {"pkce.code.challenge.method": "S256"}
    ann = {"username": "ann", "firstName": "A", "lastName": "N", "email": "ann@example.com"}
    ann["credentials"] = [{"type": "password", "value": SECRET}]
    account = {"username": "service-account-app", "serviceAccountClientId": "app"}
    return {
        "realm": "zkd",
        "enabled": True,
        "groups": [{"name": "ops"}],
        "clients": [
            app | {"protocolMappers": [audience, groups]},
            console | {"protocolMappers": [groups]},
        ],
        "users": [user | {"enabled": True, "groups": ["/ops"]} for user in (ann, account)],
    }


class Keycloak:
    """A running Keycloak, and what its administrator does."""

    def __init__(self, url: str, realm: str) -> None:
        self.url, self.realm = url, realm
        self.issuer = f"{url}/realms/{realm}"

    def token(self, lasts_s: int = 600) -> str:
        """Return a new access token of the client `app`."""
        (app,) = self.admin("GET", "/clients?clientId=app")
        change = {"attributes": {"access.token.lifespan": str(lasts_s)}}
        self.admin("PUT", f"/clients/{app['id']}", app | change)
        return self._token(self.realm, "app")

    def set_member(self, is_member: bool) -> None:
        """Add the account of `app` to the group ops, or remove it."""
        (user,) = self.admin("GET", "/users?username=service-account-app&exact=true")
        (group,) = self.admin("GET", "/groups")
        self.admin("PUT" if is_member else "DELETE", f"/users/{user['id']}/groups/{group['id']}")

    def rotate(self) -> str:
        """Sign with a new key. Return the ID of the old key's component, for `withdraw`."""
        keys = self.admin("GET", "/keys")
        (old,) = (key for key in keys["keys"] if key["kid"] == keys["active"]["RS256"])
        priority = str(old["providerPriority"] + 1)
        new = {"name": priority, "providerId": "rsa-generated", "providerType": KEYS}
        self.admin("POST", "/components", new | {"config": {"priority": [priority]}})
        return old["providerId"]

    def withdraw(self, component: str) -> None:
        self.admin("DELETE", f"/components/{component}")

    def admin(self, method: str, path: str, document: object = None) -> Any:
        headers = {"Authorization": f"Bearer {self._token('master', 'tests')}"}
        headers["Content-Type"] = "application/json"
        body = None if document is None else json.dumps(document).encode()
        return self._ask(method, f"/admin/realms/{self.realm}{path}", body, headers)

    def _token(self, realm: str, client: str) -> str:
        form = {"grant_type": "client_credentials", "client_id": client, "client_secret": SECRET}
        path = f"/realms/{realm}/protocol/openid-connect/token"
        return self._ask("POST", path, urlencode(form).encode(), {})["access_token"]

    def _ask(self, method: str, path: str, body: bytes | None, headers: dict[str, str]) -> Any:
        request = urllib.request.Request(self.url + path, body, headers, method=method)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(request, timeout=120) as answer:
            return json.loads(answer.read() or "null")


def running(folder: Path, return_url: str) -> contextlib.AbstractContextManager[Keycloak]:
    """Run a copy of Keycloak on loopback. It may send browsers back to `return_url`."""
    port = free_port()
    options = ["--http-enabled=true", "--http-host=127.0.0.1", f"--http-port={port}"]
    return _started(folder, realm(return_url), f"http://127.0.0.1:{port}", options)


def secured(
    folder: Path, imported: dict[str, Any], space: Namespace, host: str, certificate: Path
) -> contextlib.AbstractContextManager[Keycloak]:
    """Run a copy of Keycloak in `space`, with HTTPS only. `certificate` also has the key."""
    options = [f"--http-host={host}", "--https-port=443"]
    options += [f"--https-certificate{part}-file={certificate}" for part in ("", "-key")]
    return _started(folder, imported, f"https://{host}", options, space.prefix)


@contextlib.contextmanager
def _started(
    folder: Path, imported: dict[str, Any], url: str, options: list[str], prefix: Sequence[str] = ()
) -> Iterator[Keycloak]:
    home, log = folder / "keycloak", folder / "keycloak.log"
    shutil.copytree(distribution(), home)
    (home / "data/import").mkdir(parents=True)
    (home / f"data/import/{imported['realm']}-realm.json").write_text(json.dumps(imported))
    command = [*prefix, home / "bin/kc.sh", "start", "--optimized", "--import-realm"]
    command += ["--cache=local", f"--hostname={url}", *options]
    environment = {
        "PATH": str(Path(shutil.which("java")).parent) + ":/usr/bin:/bin",
        "JAVA_OPTS": " ".join([*maven.QUICK_JVM, "-Xmx768m"]),
        "KC_BOOTSTRAP_ADMIN_CLIENT_ID": "tests",
        "KC_BOOTSTRAP_ADMIN_CLIENT_SECRET": SECRET,
    }
    with log.open("wb") as out:
        process = subprocess.Popen(
            command,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=out,
            preexec_fn=process_tree.die_with_parent,
        )

    def is_ready() -> bool:
        assert process.poll() is None, log.read_text()
        return "Listening on" in log.read_text()

    try:
        until(is_ready, READY_WITHIN_S, log.read_text)
        yield Keycloak(url, imported["realm"])
    finally:
        if process.poll() is None:
            process_tree.kill_tree(process.pid)
        process.wait()
        shutil.rmtree(home)
