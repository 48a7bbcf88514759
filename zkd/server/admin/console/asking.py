"""Chooses the members that a route asks, and names them in its response."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from zkd.base.errors import OperatorError
from zkd.ops.local import views
from zkd.ops.local.members import Replies
from zkd.server.admin.console.call import Call
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.values import Json


def this_member(call: Call) -> views.Ask:
    """Ask only this server, in the calling thread."""
    own_id, own = call.config.my_id or 0, call.console.site.views
    return lambda topic, asked: Replies(own_id, {own_id: getattr(own, topic)(asked)})


def all_members(call: Call) -> views.Ask:
    """Ask all members."""

    def ask(topic: str, asked: Mapping[str, Any]) -> Replies:
        try:
            return views.all_members(call.console.site.runtime_dir())(topic, asked)
        except OperatorError as error:
            raise ApiError("unavailable", f"The members cannot be asked: {error.what}.") from None

    return ask if call.config.distributed else this_member(call)


def chosen_members(call: Call) -> views.Ask:
    """Ask the members that the argument `members` chooses. The default is this server, because
    programs add up the responses of all members."""
    if call.text("members") not in ("", "this", "all"):
        raise ApiError("bad_request", "`members` must be `this` or `all`.")
    return all_members(call) if call.text("members") == "all" else this_member(call)


def member_fields(call: Call, replies: Replies) -> Json:
    """The fields `standalone` and `silent_members`."""
    return {"standalone": not call.config.distributed, "silent_members": replies.silent_json()}
