"""One request to the console's API, as the function of its route sees it."""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from zkd.base import budget
from zkd.base.jute.codec import wrap_long
from zkd.base.jute.protocol import Perm
from zkd.config import Config
from zkd.ops.local import views
from zkd.ops.local.members import Replies
from zkd.plugins.api import Identity, Origin
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.frontends import RawZnode
from zkd.server.admin.console.members import ask_members
from zkd.server.admin.console.state import Console
from zkd.server.admin.console.values import Json
from zkd.server.admin.gate import Denied, Requester
from zkd.server.admin.web.schemes import Schemes
from zkd.telemetry.status.connections import user_in
from zkd.tree.paths import ROOT, is_valid, parent_and_name

TIME_MAX: Final = 1 << 62
DATA_BYTES: Final = 256 << 10
DATA_BYTES_MAX: Final = 4 << 20
_NUMBER: Final = re.compile(r"-?[0-9]{1,19}")
_HEXADECIMAL: Final = re.compile(r"0[xX][0-9a-fA-F]{1,16}")


@dataclass(frozen=True, slots=True)
class Call:
    """One request of an admitted caller. `arguments` come from the query and from the URL's path,
    `body` is the JSON object of a POST or PUT, and `port` is the caller's. The methods raise
    ApiError and Denied."""

    console: Console
    caller: Requester
    origin: Origin
    port: int
    arguments: Mapping[str, str]
    body: Mapping[str, Any]
    expires_ms: int | None
    """When the caller's sign-in ends; None without a cookie."""
    admit_again: Callable[[], Requester]
    """Returns the caller as it is now. Raises Denied if it would no longer be admitted."""

    @property
    def config(self) -> Config:
        return self.console.site.config

    @property
    def schemes(self) -> Schemes:
        return self.console.site.schemes

    # -- arguments -----------------------------------------------------------------------------

    def text(self, name: str) -> str:
        """An argument; empty if it is not given."""
        return self.arguments.get(name, "")

    def path(self, default: str = "") -> str:
        """The argument `path`, which must be a valid path of a znode."""
        return valid_path(self.text("path") or default, "path")

    def number(self, name: str, default: int | None, least: int, most: int) -> int:
        """A whole number within two limits. Without a default it must be given."""
        text = self.text(name)
        if not text and default is not None:
            return default
        if not _NUMBER.fullmatch(text) or not least <= int(text) <= most:
            raise ApiError("bad_request", f"`{name}` must be a number between {least} and {most}.")
        return int(text)

    def hexadecimal(self, name: str) -> int:
        """A zxid or a session, as a signed number."""
        if not _HEXADECIMAL.fullmatch(self.text(name)):
            raise ApiError("bad_request", f"`{name}` must be hexadecimal, such as 0x1a2b.")
        return wrap_long(int(self.text(name), 16))

    @property
    def bytes_max(self) -> int:
        """The most bytes of znodes that this request may hold in memory."""
        return budget.CONSOLE_REQUEST.of(self.config.memory_budget)

    def data_limit(self) -> int:
        """The argument `limit` of a route that returns data, in bytes."""
        return self.number("limit", DATA_BYTES, 0, DATA_BYTES_MAX)

    def data(self) -> bytes | None:
        """The field `data` of the body, decoded; None for null data."""
        try:
            text = self.body["data"]
            return None if text is None else base64.b64decode(text, validate=True)
        except KeyError, TypeError, ValueError:
            raise ApiError("bad_request", "`data` must be base64, or null.") from None

    # -- permissions ---------------------------------------------------------------------------

    def confirm_login(self) -> None:
        """Raise Denied if the caller's login has ended or changed since the request began."""
        if set(self.admit_again().identities) != set(self.caller.identities):
            raise Denied("no_auth", "Your identities have changed. Try again.")

    def znode(self, path: str, perms: int = Perm.READ, data_bytes: int = 0) -> RawZnode:
        """The znode at a path, on which the caller must have all of `perms`."""
        node = self.console.frontends.znode(path, data_bytes)
        self.caller.demand(node.acl, perms, path)
        return node

    def parent(self, child: str, perms: int) -> RawZnode:
        """The parent of a path that is to be created or deleted, which must grant `perms`."""
        path = parent_and_name(child)[0]
        node = self.console.frontends.znode(path)
        self.caller.demand(node.acl, perms, path, child)
        return node

    def may_on_root(self, perms: int) -> bool:
        """Whether the caller has all of `perms` on the root."""
        return self.caller.may(self.console.frontends.znode(ROOT).acl, perms, ROOT)

    def visible(
        self, paths: Iterable[str], *, readable: bool = False, since_ms: int = 0
    ) -> set[str]:
        """The paths that the caller may know of: see `FrontEnds.visible`."""
        frontends = self.console.frontends
        return frontends.visible(self.caller, paths, readable=readable, since_ms=since_ms)

    def described(self, identities: Iterable[Identity]) -> dict[str, Any]:
        """The fields `user` and `identities`, without secrets. `user` is None if the identities
        are only addresses or groups."""
        schemes, identities = self.schemes, tuple(identities)
        names = schemes.names(identities)
        own = schemes.names(schemes.without_groups(identities))
        return {
            "user": user_in(own),
            "identities": [{"scheme": scheme, "id": name} for scheme, name in names],
        }


def valid_path(path: object, field: str) -> str:
    """The value of a field that must be the path of a znode. Raises ApiError with the reason."""
    if not isinstance(path, str) or not path:
        text = f"`{field}` must be the path of a znode, such as /app/a."
    elif is_valid(path):
        return path
    elif not path.startswith("/"):
        text = "A path must begin with a slash, such as /app/a."
    elif path.endswith("/"):
        text = "A path must not end with a slash. Remove it."
    elif "//" in path:
        text = "A path must not have two slashes in a row. Remove one."
    elif refused := next((one for one in path if not is_valid(f"/a{one}a")), None):
        text = (
            f"A name must not contain the character U+{ord(refused):04X}. ZooKeeper does not allow "
            "control characters, private-use characters, or those from U+FFF0 on, such as emoji."
        )
    else:
        text = 'A name must not be "." or "..". Choose another name.'
    raise ApiError("bad_request", text)


# -- the members that a route asks -----------------------------------------------------------------


def this_member(call: Call) -> views.Ask:
    """Ask only this server, in the calling thread."""
    own_id, own = call.config.my_id or 0, call.console.site.views
    return lambda topic, asked: Replies(own_id, {own_id: getattr(own, topic)(asked)})


def all_members(call: Call) -> views.Ask:
    """Ask all members."""
    if not call.config.distributed:
        return this_member(call)
    return lambda topic, asked: ask_members(call.console.site.runtime_dir(), topic, asked)


def chosen_members(call: Call) -> views.Ask:
    """Ask the members that the argument `members` chooses. The default is this server, because
    programs add up the responses of all members."""
    if call.text("members") not in ("", "this", "all"):
        raise ApiError("bad_request", "`members` must be `this` or `all`.")
    return all_members(call) if call.text("members") == "all" else this_member(call)


def member_fields(call: Call, replies: Replies) -> Json:
    """The fields `standalone` and `silent_members`."""
    return {"standalone": not call.config.distributed, "silent_members": replies.silent_json()}
