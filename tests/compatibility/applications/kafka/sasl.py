"""The login of brokers with DIGEST-MD5, and the ACLs that they give their znodes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.security import OPEN_ACL_UNSAFE, READ_ACL_UNSAFE, make_acl

from tests.compatibility.applications.stage import Stage

CHROOT = "/kafka"
PASSWORDS = {"kafka": "password-of-kafka", "other": "password-of-other"}
JAAS = f"""\
Server {{
    org.apache.zookeeper.server.auth.DigestLoginModule required
    user_kafka="{PASSWORDS["kafka"]}" user_other="{PASSWORDS["other"]}";
}};
Client {{
    org.apache.zookeeper.server.auth.DigestLoginModule required
    username="kafka" password="{PASSWORDS["kafka"]}";
}};
"""
SECRET = ("/config/users", "/config/brokers", "/delegation_token/tokens")
"""The subtrees that only Kafka may read."""


def server_settings(directory: Path) -> dict[str, str]:
    """The lines of zoo.cfg. Writes the JAAS file, which the servers and the brokers share."""
    (directory / "jaas.conf").touch(0o600)
    (directory / "jaas.conf").write_text(JAAS)
    return {
        "java.security.auth.login.config": str(directory / "jaas.conf"),
        "authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        "fips-mode": "false",
    }


def broker_flags(directory: Path) -> list[str]:
    return [f"-Djava.security.auth.login.config={directory / 'jaas.conf'}"]


def check_acls(stage: Stage) -> None:
    """Every znode has the ACL that Kafka intends, and the servers enforce it."""
    kafka = _logged_in(stage, "kafka")
    kafka.sync(CHROOT)
    owner = [make_acl("sasl", "kafka", all=True)]
    paths = list(_subtree(kafka, CHROOT))
    for path in paths:
        inner = path.removeprefix(CHROOT)
        if inner == "/consumers":  # Kafka leaves it open for its old consumers
            expected = OPEN_ACL_UNSAFE
        else:
            expected = owner if inner.startswith(SECRET) else owner + READ_ACL_UNSAFE
        found = kafka.get_acls(path)[0]
        assert found == expected, f"{path} has the ACL {found}"
    for stranger in (stage.client(), _logged_in(stage, "other")):
        assert stranger.get(f"{CHROOT}/controller")[0]
        for request, path, *arguments in (
            (stranger.create, "/admin/delete_topics/load-0"),
            (stranger.set, "/brokers/topics/load-0/partitions/0/state", b"{}"),
            (stranger.delete, "/controller"),
            (stranger.set_acls, "/brokers/ids", OPEN_ACL_UNSAFE),
            (stranger.get_children, "/config/users"),
        ):
            with suppress(NoAuthError):
                request(CHROOT + path, *arguments)
                raise AssertionError(f"a stranger may {request.__name__} {path}")
    stage.checked["ACLs"] = len(paths)


def _logged_in(stage: Stage, user: str) -> KazooClient:
    login = {"mechanism": "DIGEST-MD5", "username": user, "password": PASSWORDS[user]}
    return stage.client(sasl_options=login)


def _subtree(client: KazooClient, path: str) -> Iterator[str]:
    yield path
    if not path.endswith("/isr_change_notification"):  # the controller deletes its children
        for name in client.get_children(path):
            yield from _subtree(client, f"{path}/{name}")
