"""zkd's users file: user names with their passwords or DIGEST-MD5 password hashes.

    clients:                     # who may log in at the client port
      alice: {ha1: 4a54...}      # md5(alice:zk-sasl-md5:password), as `zkd users add` writes it
      bob: {password: "..."}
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
    if isinstance(said, dict) and said.keys() == {"password"} and isinstance(said["password"], str):
        return digest.keys(user, GROUPS[group].realm, said["password"])
    if isinstance(said, dict) and said.keys() == {"ha1"}:
        try:
            hashes = [bytes.fromhex(one) for one in str(said["ha1"]).split()]
        except ValueError:
            hashes = []
        if 1 <= len(hashes) <= 2 and all(len(one) == _KEY_BYTES for one in hashes):
            return hashes[0], hashes[-1]
    option = " --for-servers" if group == "servers" else ""
    raise OperatorError(
        f"{group}: {user} has neither a quoted password nor a password hash",
        str(path),
        f"set a password with `zkd users add {path} {user}{option}`",
        code="no_password",
    )


def hashed(user: str, group: str, password: str) -> dict[str, str]:
    """Return the hash that the file stores for a password; two hashes if the password is not ASCII
    (see digest.Keys)."""
    found = dict.fromkeys(digest.keys(user, GROUPS[group].realm, password))
    return {"ha1": " ".join(one.hex() for one in found)}


def set_password(path: Path, group: str, name: str, ask: Callable[[], str]) -> bool:
    """Store the password that `ask` returns, and return whether the user existed. Raises
    OperatorError."""
    if not name.isprintable() or not name:
        raise OperatorError("a user name must consist of printable characters", repr(name))
    data = document(path) if on_disk.exists(path) else {}
    members = data[group] = data.get(group) or {}
    existed = members.pop(name, None) is not None
    members[name] = hashed(name, group, ask())
    write(path, data)
    return existed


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
