"""The default ACLs that separate the applications of a secured ensemble. Pure.

They are one marked block of template.cfg and of each zoo.cfg, which follows the users file. A
configuration without the block, such as one of release 1.1.0, never gets it.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from zkd.base.errors import OperatorError
from zkd.config import keys
from zkd.config.default_acls import PREFIX
from zkd.ops.ensemble.secured import names, texts

_BEGIN: Final = "# Begin of the generated default ACLs. Override them outside this block."
_END: Final = "# End of the generated default ACLs."
"""The marks of the block in existing files. These texts never change."""
_BLOCK: Final = re.compile(f"{re.escape(_BEGIN)}.*?{re.escape(_END)}", re.DOTALL)
EMPTY_BLOCK: Final = f"{_BEGIN}\n{_END}\n\n"
_NAME_MAX: Final = 48


def for_users(text: str, users: Iterable[str]) -> str:
    """Return a configuration whose block gives /NAME to each user, and all else to its creator.

    With only the latter rule, a user could not read what the operator creates in /NAME. The block
    omits each key and each path that the rest of the configuration has."""
    defaults = {"creator": ("/", "auth::cdrwa")}
    for user in sorted(users):
        with suppress(OperatorError):  # the operator, or a name from `zkd users add`
            defaults[_name(names.user_name(user))] = (f"/{user}", f"sasl:{user}:cdrwa")
    outside = texts.values(_BLOCK.sub("", text))
    own = {key.removeprefix(keys.PREFIX): value for key, value in outside.items()}
    taken = {own[key] for key in own if key.startswith(PREFIX) and key.endswith(".path")}
    settings: dict[str, str] = {}
    for name, (path, acl) in defaults.items():
        if path not in taken:
            settings |= {f"{PREFIX}{name}.path": path, f"{PREFIX}{name}.acl": acl}
    lines = texts.lines({key: value for key, value in settings.items() if key not in own})
    return _BLOCK.sub(f"{_BEGIN}\n{lines}{_END}", text)


def _name(user: str) -> str:
    """The NAME in a user's keys, which can have no dot and at most 64 characters."""
    plain = user.replace(".", "_")[:_NAME_MAX]
    suffix = "" if plain == user else f"-{hashlib.sha256(user.encode()).hexdigest()[:8]}"
    return f"user-{plain}{suffix}"
