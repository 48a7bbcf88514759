"""Auth plugins for tests of the admin port, whose users and state are in a file.

`pass` takes `USER:PASSWORD`, or the token `pass.USER.END`, where END is a time or 0. `ticket` takes
the token `ticket.USER.END`. `plain` is as `ticket`, but does not declare `bearer`.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from tests.harness.plugins import PluginFolder

RECHECK_S = 0.3
LABEL = "Sign in with <b>Acme</b>"
SOURCE = """
    import json, time
    from pathlib import Path
    from urllib.parse import urlencode

    from zkd.plugins.api import (
        AuthFailed, AuthProvider, Expired, Login, Redirect, Unavailable, hookimpl,
    )

    def state():
        found = json.loads(Path(__file__).with_name("passes.json").read_text())
        if found.get("down"):
            raise Unavailable("down")
        time.sleep(found.get("delay_s", 0))
        return found

    class Ticket(AuthProvider):
        scheme = "ticket"
        bearer = True

        def authenticate(self, data, origin):
            user, colon, password = data.decode().partition(":")
            if colon:
                if state().get("passwords", {}).get(user) != password:
                    raise AuthFailed("wrong password")
                return self.login(user, None)
            scheme, user, end = [*user.split(".", 2), "", ""][:3]
            if scheme != self.scheme:
                raise AuthFailed("not a token of this scheme")
            if 0 < float(end) < time.time():
                raise Expired
            return self.login(user, float(end) or None)

        def login(self, user, end):
            groups = state()["groups"].get(user)
            if groups is None:
                raise AuthFailed(f"{user} is unknown")
            identities = [(self.scheme, name) for name in (user, *groups)]
            return Login(identities, end, RECHECK_S)

        def recheck(self, login):
            return self.login(login.identities[0][1], login.expires_at)

        def is_valid(self, acl_id):
            return True

        def is_group(self, identity_id):
            return identity_id.startswith("@")

    class Pass(Ticket):
        scheme = "pass"
        sign_in_label = LABEL

        def begin_sign_in(self, return_url, state_):
            query = urlencode({"back": return_url, "state": state_})
            return Redirect(f"{state().get('url', 'https://id.invalid/')}?{query}", state_)

        def finish_sign_in(self, query, context, origin):
            assert context == query["state"]
            return self.login(query["user"], float(query.get("end", 0)) or None)

    class Plain(Ticket):
        scheme = "plain"
        bearer = False

    @hookimpl
    def zkd_auth_providers(config):
        return [Pass(), Ticket(), Plain()]
""".replace("RECHECK_S", repr(RECHECK_S)).replace("LABEL", repr(LABEL))


class Passes:
    """Installs the plugins in a directory, and changes what they answer."""

    def __init__(self, folder: Path, **state: Any) -> None:
        """`state`: `groups` and `passwords` by user, `down`, `delay_s`, and the sign-in's `url`."""
        PluginFolder(folder).add("auth.passes", SOURCE)
        self._file, self._first = folder / "passes.json", state
        self.change()

    def change(self, **changes: Any) -> None:
        """Put in force the first state with these changes."""
        temporary = self._file.with_suffix(".tmp")
        temporary.write_text(json.dumps(self._first | changes))
        temporary.replace(self._file)
