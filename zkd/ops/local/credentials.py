"""What a member reports about its passwords and certificates (zkd/ops/ensemble/withdrawal.py)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from zkd.base import on_disk
from zkd.base.errors import OperatorError, os_errors_as
from zkd.base.sasl import digest
from zkd.base.sasl.logins import SaslLogins
from zkd.config import Config
from zkd.config.fingerprints import fingerprint
from zkd.config.logins import jaas_sections
from zkd.config.tls.contexts import sets_of
from zkd.config.tls.examine import anchors, certificates, is_issued_by
from zkd.config.tls.stores import key_store, read_identity
from zkd.plugins.sasl import SaslServer
from zkd.storage.files import KEY_NAME

PASSWORD: Final = "password"


def name_passwords(config: Config, rows: Iterable[dict[str, Any]]) -> None:
    """Replace the fingerprint in each row of callers by words, according to the member's present
    files. The row's user does not help, because `security.auth_to_local` may have changed it."""
    try:
        users, other = list(_users(config, "clients").values()), "withdrawn password"
    except OperatorError:
        users, other = [], "unknown password"
    if secret := config.raw.get("SASLAuthenticationProvider.superPassword"):
        users.append(digest.keys("super", digest.CLIENTS.realm, secret))
    words = {digest.fingerprint(key): "old password" for keys in users for key in keys[digest.OLD]}
    words |= {digest.fingerprint(key): PASSWORD for keys in users for key in keys[digest.CURRENT]}
    for row in rows:
        row["credential"] = words.get(row["credential"], other)


def report(config: Config, asked: Mapping[str, Any]) -> dict[str, Any]:
    """Answer the topic "credentials". For a user, return the seal of its current password, and its
    name in the table of callers. For CAs, return the key stores that depend on them, and whether
    they are trusted. Raises OperatorError."""
    if "cas" not in asked:
        keys = _users(config, asked["group"]).get(asked["user"])
        sealed, identity = keys and seal(config, keys), SaslServer(config.raw).id_of(asked["user"])
        return {"seal": sealed, "identity": identity, "stores": [], "trusts": False}
    cas, sets = certificates(asked["cas"].encode()), sets_of(config)
    trusts = any(is_issued_by(cas, anchors(one.settings, one.prefix)) for one in sets)
    stores = filter(None, (key_store(one.settings, one.prefix) for one in sets))
    issued = [one.key for one in stores if is_issued_by(cas, certificates(read_identity(one)[0]))]
    return {"seal": None, "identity": "", "stores": issued, "trusts": trusts}


def seal(config: Config, keys: digest.Keys) -> str:
    """Return a text by which members compare a user's current password. It confirms no guess
    without the ensemble's session key, and a guess is slow with it. Raises OperatorError."""
    path = config.data_dir / KEY_NAME
    if "session.key" in config.raw or not on_disk.exists(path):
        path = config.session_key
    with os_errors_as("the session key cannot be read", path):
        return fingerprint(path.read_bytes().strip() + keys[0], is_secret=True)


def _users(config: Config, group: str) -> Mapping[str, digest.Keys]:
    return SaslLogins(config.raw, group, jaas_sections(config)[group]).get().users
