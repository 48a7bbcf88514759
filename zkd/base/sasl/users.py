"""zkd's users file: user names with their passwords or DIGEST-MD5 password hashes.

    clients:                     # who may log in at the client port
      alice: {ha1: 4a54...}      # md5(alice:zk-sasl-md5:password), as `zkd users add` writes it
      bob: {password: "..."}
      eve: {ha1: 77c1..., old_ha1: 0b3e...}      # during a rotation; or old_password
    servers:                     # who may log in as a member of the ensemble
      member: {ha1: 90bf...}     # md5(member:zk-quorum-sasl-md5:password)
    login: member                # as whom this server logs in; needed if there are several

A hash is as good as the password for logging in here, and for nothing else: the file is a secret.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import yaml

from zkd.base import on_disk
from zkd.base.errors import OperatorError, os_errors_as
from zkd.base.sasl import digest
from zkd.base.sasl.digest import Keys
from zkd.base.system import textfiles
from zkd.base.system.files import replacing

GROUPS: Final = {"clients": digest.CLIENTS, "servers": digest.SERVERS}
"""The groups of a users file, each with the service for which its passwords are hashed."""
_KEY_BYTES: Final = 16
_OLD: Final = "old_"
"""The prefix of the field with a user's old password."""


@dataclass(frozen=True, slots=True)
class Users:
    """The content of a users file: the users by group, and the name with which this server logs in
    at other servers. `login` is empty if there is no such name."""

    groups: Mapping[str, Mapping[str, Keys]]
    login: str = ""


def read(path: Path) -> Users:
    """Read a users file. Raises OperatorError."""
    data = document(path)
    groups = {group: _group(data.get(group), group, path) for group in GROUPS}
    login = str(data.get("login") or "")
    if not login and len(groups["servers"]) == 1:
        (login,) = groups["servers"]
    if login and login not in groups["servers"]:
        raise OperatorError(
            f"login is {login}, which is not listed under servers", str(path), code="unknown_user"
        )
    return Users(groups, login)


def document(path: Path) -> dict[str, Any]:
    """Return the YAML document of a users file. Raises OperatorError."""
    text = textfiles.read(path, "the users file")
    try:
        data = yaml.safe_load(text) or {}
    except yaml.MarkedYAMLError as error:  # its text would quote the line, with the secret
        line = error.problem_mark.line + 1 if error.problem_mark else "?"
        raise OperatorError(
            f"this is not valid YAML: {error.problem}", f"{path}:{line}", code="invalid_syntax"
        ) from None
    except yaml.YAMLError:
        raise OperatorError("this is not valid YAML", str(path), code="invalid_syntax") from None
    if not isinstance(data, dict) or not data.keys() <= {*GROUPS, "login"}:
        what = "a users file may contain only clients, servers and login"
        raise OperatorError(
            what, str(path), "`zkd users add FILE NAME` creates one", code="unknown_key"
        )
    return data


def _group(found: Any, group: str, path: Path) -> dict[str, Keys]:
    if found is None:
        return {}
    if not isinstance(found, dict):
        raise OperatorError(
            f"{group} must be a list of names with passwords", str(path), code="invalid_value"
        )
    return {str(user): _keys(str(user), said, group, path) for user, said in found.items()}


def _keys(user: str, said: Any, group: str, path: Path) -> Keys:
    current, old = _split(said)
    keys = _keys_of_one(user, current, group)
    # A template may leave an empty text after a rotation, which must not become a valid password.
    old = {key: value for key, value in old.items() if value not in ("", None)}
    old_keys = _keys_of_one(user, old, group)
    if not keys:
        option = " --for-servers" if group == "servers" else ""
        what = f"{group}: {user} has neither a quoted password nor a password hash"
        mend = f"set a password with `zkd users add {path} {user}{option}`"
        raise OperatorError(what, str(path), mend, code="no_password")
    if old and not old_keys:
        what = f"{group}: {user} has an old password that is neither quoted nor a hash"
        mend = 'write either old_password: "TEXT" or old_ha1: HASH, or remove that field'
        raise OperatorError(what, str(path), mend, code="no_password")
    return keys if old_keys == keys else keys + old_keys


def _split(said: Any) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the fields of a user's current and old password, the latter without their prefix."""
    fields = {str(key): value for key, value in said.items()} if isinstance(said, dict) else {}
    old = {key.removeprefix(_OLD): fields.pop(key) for key in list(fields) if key.startswith(_OLD)}
    return fields, old


def _keys_of_one(user: str, said: Mapping[str, Any], group: str) -> Keys:
    """Return the hashes of one password; none if its fields are invalid."""
    if said.keys() == {"password"} and isinstance(said["password"], str):
        return digest.keys(user, GROUPS[group].realm, said["password"])
    if said.keys() == {"ha1"}:
        try:
            hashes = [bytes.fromhex(one) for one in str(said["ha1"]).split()]
        except ValueError:
            hashes = []
        if 1 <= len(hashes) <= 2 and all(len(one) == _KEY_BYTES for one in hashes):
            return hashes[0], hashes[-1]
    return ()


def hashed(user: str, group: str, password: str) -> dict[str, str]:
    """Return the hash that the file stores for a password; two hashes if the password is not ASCII
    (see digest.Keys)."""
    return {"ha1": _text(digest.keys(user, GROUPS[group].realm, password))}


def _text(keys: Keys) -> str:
    return " ".join(one.hex() for one in dict.fromkeys(keys))


def set_password(
    path: Path, group: str, name: str, ask: Callable[[], str], *, keep_old: bool = False
) -> tuple[bool, bool, bool]:
    """Store the password that `ask` returns. With `keep_old`, all valid passwords stay valid.
    Return whether the user existed, has lost a password, and has two. Raises OperatorError."""
    if not name.isprintable() or not name:
        raise OperatorError("a user name must consist of printable characters", repr(name))
    data = document(path) if on_disk.exists(path) else {}
    members = data[group] = data.get(group) or {}
    entry = members.pop(name, None)
    if keep_old and entry is None:
        mend = "check the name and --for-servers; a new user needs no --keep-old"
        raise OperatorError(f"there is no {name} in {group}", str(path), mend, code="unknown_user")
    try:
        valid = _keys(name, entry, group, path)
    except OperatorError:
        if keep_old:
            raise
        valid = ()  # a new user, or an invalid entry that this call repairs
    new = digest.keys(name, GROUPS[group].realm, ask())
    if new == valid[digest.CURRENT]:
        old = valid[digest.OLD]
    elif keep_old and valid[digest.OLD] not in ((), new):
        what = f"{name} already has two passwords, so nothing was changed"
        mend = "first withdraw the old one with `zkd users remove --old`"
        raise OperatorError(what, str(path), mend, code="rotation_unfinished")
    else:
        old = valid[digest.CURRENT] if keep_old else ()
    members[name] = {"ha1": _text(new)} | ({f"{_OLD}ha1": _text(old)} if old else {})
    write(path, data)
    return entry is not None, not {*valid} <= {*new, *old}, bool(old)


def has_old(path: Path, group: str, name: str) -> bool:
    """Return whether a user's entry has an old password, valid or not. Raises OperatorError."""
    entry = (document(path).get(group) or {}).get(name)
    return isinstance(entry, dict) and bool(entry.get(f"{_OLD}ha1") or entry.get(f"{_OLD}password"))


def keys_of(path: Path, group: str, name: str) -> Keys:
    """Return the hashes of a user's passwords. Raises OperatorError if there is no such user."""
    if (keys := read(path).groups[group].get(name)) is None:
        raise OperatorError(f"there is no {name} in {group}", str(path), code="unknown_user")
    return keys


def remove_old(path: Path, group: str, name: str) -> None:
    """Remove a user's old password from the file. Raises OperatorError."""
    data = document(path)
    entries = (data.get(group) or {}).items()
    data[group] = {user: _split(said)[0] if str(user) == name else said for user, said in entries}
    write(path, data)


def remove(path: Path, group: str, name: str) -> None:
    """Remove a user from the file. Raises OperatorError if there is no such user."""
    data = document(path)
    if (data.get(group) or {}).pop(name, None) is None:
        raise OperatorError(f"there is no {name} in {group}", str(path), code="unknown_user")
    if data.get("login") == name and group == "servers":
        del data["login"]
    write(path, data)


def write(path: Path, data: Mapping[str, Any]) -> None:
    """Replace a users file atomically. Raises OperatorError.

    Other users cannot read the new file. A server that runs under another user keeps the access
    that its group had.
    """
    text = yaml.safe_dump(dict(data), allow_unicode=True, sort_keys=False)
    with os_errors_as("cannot be written", path):
        before = path.stat() if on_disk.exists(path) else None
        with replacing(path, sync="content and name", mode=0o600, adopted=before is None) as file:
            if before is not None:
                if (before.st_uid, before.st_gid) != (os.geteuid(), os.getegid()):
                    os.fchown(file.fileno(), before.st_uid, before.st_gid)
                os.fchmod(file.fileno(), before.st_mode & 0o660 | 0o600)
            file.write(text.encode())
