"""The operator's link: the console's address with a token that proves access to the server's files.

The token is new at each start of the admin process. It is written to one private file, and to the
terminal of a server that was started there without a configuration file. No log has it, because
logs are shipped. It is the fragment of the link, which browsers put into no request and no Referer.
"""

from __future__ import annotations

import contextlib
import secrets
import sys
from typing import Final

from zkd.base.system.files import replacing
from zkd.config import Config
from zkd.plugins.api import Login
from zkd.server.admin.web.schemes import Credentials
from zkd.storage.files import LINK_NAME
from zkd.tree.acl import SUPER

SCHEME: Final = "zkd-link"
USER: Final = "operator"
LOGIN: Final = Login(((SUPER, USER),))
"""Whoever can read the server's files can read every znode, so the token is a superuser's login."""


class OperatorLink:
    """The token of this process, and the file that has its link."""

    def __init__(self, config: Config) -> None:
        self.path = config.data_dir.absolute() / LINK_NAME
        self._is_trial = config.source is None
        self._token = secrets.token_urlsafe(32)

    def accepts(self, shown: Credentials) -> bool:
        """Whether these credentials are the token."""
        return shown.scheme == SCHEME and secrets.compare_digest(shown.data, self._token.encode())

    def publish(self, console_url: str) -> None:
        """Write the link. Raises OSError."""
        link = f"{console_url}#token={self._token}"
        self.withdraw()  # a full disk must not leave the link of an earlier process
        with replacing(self.path, sync="nothing", mode=0o600, adopted=True) as file:
            file.write(f"{link}\n".encode())
        if self._is_trial and sys.stderr.isatty():
            sys.stderr.write(f"\nOpen the console as the operator:\n\n    {link}\n\n")
            sys.stderr.flush()

    def withdraw(self) -> None:
        """Remove the file. One that remains is harmless, because its token is no longer valid."""
        with contextlib.suppress(OSError):
            self.path.unlink()
