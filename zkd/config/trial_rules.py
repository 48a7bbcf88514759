"""The rules that are on trial: `enforce.auth.trial`, and the ACLs in the files of `acl.trial`."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from zkd.config.fingerprints import fingerprint

if TYPE_CHECKING:
    from zkd.config.declaration import Declaration
    from zkd.config.model import Config


class TrialRules:
    """The rules of one reading of the configuration. Without a configuration there are none."""

    def __init__(self, config: Config | None = None) -> None:
        """Read the files. Raises OperatorError, with the file and the line."""
        self.schemes = frozenset(config.enforce_auth_trial if config else ())
        self.files: list[Declaration] = []
        for name in config.acl_trial if config else ():
            from zkd.config.declaration import read_declaration  # few servers need PyYAML

            self.files.append(read_declaration(Path(name)))

    def by_key(self) -> dict[str, object]:
        """Return the rule of each key that is set. Edits of data and quotas do not change it."""
        acls = [
            {path: (one.acl, one.subtree_acl) for path, one in file.znodes.items()}
            for file in self.files
        ]
        rules = {"enforce.auth.trial": self.schemes, "acl.trial": acls}
        return {key: rule for key, rule in rules.items() if rule}

    def summary(self) -> dict[str, str]:
        """Return the values for `Config.take` by which members compare these files."""
        acls = self.by_key().get("acl.trial")
        return {"acls_on_trial": fingerprint(acls) if acls else ""}

    def acl_for(self, path: str) -> bytes | None:
        """Return a znode's ACL after the files are applied in order; None if none manages it."""
        for file in reversed(self.files):
            if acl := file.acl_for(path):
                return acl
        return None

    def creates(self, path: str) -> bool:
        """Return whether applying the files would create the znode if it is missing."""
        return any(path in file.znodes for file in self.files)
