"""What a follower refuses by itself is what its leader would refuse, and nothing else."""

from __future__ import annotations

import pytest

from tests.unit.tree.tree_support import ALICE, ANYONE, OPEN, SUPER, Registry, Server, entry
from zkd.base.jute import records as rec
from zkd.base.jute.codec import buffer, int_, string
from zkd.base.jute.protocol import Err, Op, Perm
from zkd.storage.errors import RowDamaged
from zkd.tree.screen import refusal

WRONG = (entry(Perm.ALL, "nobody", "knows"),)


def only(perms: int) -> tuple[rec.ACL, ...]:
    """Alice may do this, nobody else anything."""
    return (entry(perms, "digest", "alice:hash"),)


def create(path: str | None, acl: tuple[rec.ACL, ...] = OPEN) -> bytes:
    return rec.CreateRequest(path, b"data", acl, 0).encode()


def set_data(path: str | None) -> bytes:
    return string(path) + buffer(b"x") + int_(-1)


def delete(path: str | None) -> bytes:
    return string(path) + int_(-1)


def set_acl(path: str | None, acl: tuple[rec.ACL, ...] = OPEN) -> bytes:
    return rec.SetACLRequest(path, acl, -1).encode()


@pytest.fixture
def server() -> Server:
    found = Server()
    names = {"c": Perm.CREATE, "d": Perm.DELETE, "w": Perm.WRITE, "a": Perm.ADMIN, "r": Perm.READ}
    for name, perm in names.items():
        assert found.create(f"/{name}", acl=only(perm), identities=ALICE)[0] == 0
    found.create("/open")
    return found


@pytest.mark.parametrize(
    ("op", "body", "code"),
    [
        (Op.CREATE, create("/c/x"), Err.NO_AUTH),
        (Op.CREATE2, create("/c/x"), Err.NO_AUTH),
        (Op.DELETE, delete("/d/x"), Err.NO_AUTH),
        (Op.SET_DATA, set_data("/w"), Err.NO_AUTH),
        (Op.SET_ACL, set_acl("/a"), Err.NO_AUTH),
        (Op.CREATE, create("/open/x", WRONG), Err.INVALID_ACL),
        (Op.CREATE, create("/open/x", ()), Err.INVALID_ACL),
        (Op.SET_ACL, set_acl("/open", WRONG), Err.INVALID_ACL),
    ],
)
def test_it_refuses_as_the_leader_does(server: Server, op: int, body: bytes, code: int) -> None:
    assert refusal(op, body, ANYONE, server.state, Registry()) == code
    assert server.ask(op, body)[0] in (code, Err.NO_NODE)


@pytest.mark.parametrize(
    ("op", "body"),
    [
        (Op.CREATE, create("/c/x")),
        (Op.DELETE, delete("/d/x")),
        (Op.SET_DATA, set_data("/w")),
        (Op.SET_ACL, set_acl("/a")),
    ],
)
def test_who_has_the_permission_may_go_on(server: Server, op: int, body: bytes) -> None:
    for identities in (ALICE, SUPER):
        assert refusal(op, body, identities, server.state, Registry()) == 0


@pytest.mark.parametrize(
    ("op", "body"),
    [
        (Op.SET_DATA, set_data("/not/here")),
        (Op.SET_DATA, set_data(None)),
        (Op.CREATE, create("no slash")),
        (Op.CREATE, create(None)),
        (Op.DELETE, delete("/open")),
        (Op.CREATE, b"\0\0"),
        (Op.SET_ACL, b"\xff\xff\xff\xfe"),
        (Op.MULTI, b""),
        (Op.CREATE_TTL, b""),
        (Op.SYNC, string("/c")),
    ],
)
def test_everything_else_is_the_leaders_to_say(server: Server, op: int, body: bytes) -> None:
    assert refusal(op, body, ANYONE, server.state, Registry()) == 0


def test_a_damaged_row_is_left_to_the_leader() -> None:
    class Damaged:
        def get(self, path: str) -> None:
            raise RowDamaged(f"the data of {path} does not match its checksum", "tree-1.db")

    assert refusal(Op.SET_DATA, set_data("/w"), ANYONE, Damaged(), Registry()) == 0
