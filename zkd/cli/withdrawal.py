"""What `zkd users remove --old` and `zkd tls withdraw` share: options, report and confirmation."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from zkd.base.errors import OperatorError
from zkd.cli import options, terminal
from zkd.cli.tables import show
from zkd.ops.archive.history import Moment
from zkd.ops.client.target import Target
from zkd.ops.ensemble.withdrawal import RemainingUse
from zkd.ops.local.callers import caller_json

check_options: Final = options.together(
    # The default covers a weekly job.
    options.since("Ignore callers last seen before this time.", type=options.TIME, default="8d"),
    options.plan("Only name who still uses it; exit with 1 if a confirmation would be needed."),
    options.yes("Withdraw it even if it is in use, or if that cannot be checked."),
    options.server(argument=False),
)


def withdraw(
    what: str, find: Callable[[Target, int], RemainingUse], remove: Callable[[], None],
    *, target: Target, since: Moment, plan: bool, yes: bool, as_json: bool,
) -> None:  # fmt: skip
    """Report who uses the credential `what`, and `remove` it if nobody does or the user agrees."""
    try:
        use = find(target, options.unix_ms(since) or 0)
    except OperatorError as error:
        use = RemainingUse(obstacles=[f"nothing was checked: {error.what} ({error.where})"])
    is_blocked = bool(use.callers or use.obstacles)
    callers = list(map(caller_json, use.callers))
    if as_json:
        options.print_json(vars(use) | {"callers": callers})
    else:
        if callers:
            fields = ("address", "scheme", "user", "connected", "last_seen", "issuer")
            cells = ([caller[name] for name in fields] for caller in callers)
            show(("Address", "Scheme", "User", "Connected", "Last seen", "Issuer"), cells)
        for line in use.obstacles if is_blocked else ["no member or recorded caller needs it"]:
            terminal.say(line)
        for line in use.unchecked:
            terminal.warn(line)
    if plan:
        raise SystemExit(int(is_blocked))
    if is_blocked and not yes:
        mend = "resolve what is listed, or set --since to the end of the rollout; --yes overrides"
        options.confirm(f"Withdraw {what} anyway?", mend)
    remove()
    if not as_json:
        terminal.say(f"withdrew {what}; other copies of that file were not changed")
