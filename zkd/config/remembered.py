"""The membership state that a member stores in dataDir/members.json.

active   the configuration that this server uses
files    what zoo.cfg and its dynamic file said when `active` was written
given    what they said when an operator, or a template, wrote them last. zkd rewrites the files
         after a reconfiguration, so only a list that is neither `files` nor `given` is an edit
seen     a newer configuration that was proposed and is not known to be committed, or none
lists    the lists of members by which majorities were counted last, each with the epoch that
         began with it (zkd/zab/electing/lists.py)
"""

from __future__ import annotations

import json
from dataclasses import dataclass, replace
from pathlib import Path

from zkd.base.addresses import WILDCARDS
from zkd.base.errors import OperatorError, system_code
from zkd.base.system.files import replace_bytes
from zkd.config.servers import Membership, parse_membership
from zkd.config.wildcards import with_names
from zkd.storage.files import MEMBERS_NAME


@dataclass(frozen=True, slots=True)
class Remembered:
    """The configurations that a member keeps; see the table of this module."""

    active: Membership
    files: Membership
    seen: Membership | None = None
    lists: tuple[tuple[int, Membership], ...] = ()
    given: Membership | None = None
    """None in the files of release 0.2."""


def in_force(files: Membership, kept: Remembered | None) -> Membership:
    """The configuration with which a member begins: the one that it remembers, unless the files
    have been edited since, or have a later one. An edited list takes the version of the one that it
    replaces."""
    if kept is None or files.version > kept.active.version:
        return files
    if alike(files, kept.files) or _is_outdated(files, kept) or _is_active(files, kept):
        return kept.active
    return replace(files, version=kept.active.version)


def last_given(files: Membership, kept: Remembered | None) -> Membership:
    """The list that an operator has written last: `files`, unless zkd has written them."""
    if kept is None or kept.given is None:
        return files
    if files == kept.files or _is_outdated(files, kept):
        return kept.given
    unrecorded = files.version == kept.active.version != kept.files.version
    return kept.given if unrecorded and _is_active(files, kept) else files


def _is_outdated(files: Membership, kept: Remembered) -> bool:
    """Whether files from before a reconfiguration have been put back: the operator's last ones, or
    an earlier dynamic file. Release 0.2 did not record the operator's list, so there any list
    counts that has replaced a dynamic file. A list without any present member is never outdated."""
    if files == kept.given:
        return True
    earlier = files.version < kept.files.version and (files.version > 0 or kept.given is None)
    present = {(line.id, line.addresses) for line in kept.files.servers.values()}
    return earlier and any(
        (line.id, line.addresses) in present and line.addresses[0].host not in WILDCARDS
        for line in files.servers.values()
    )


def _is_active(files: Membership, kept: Remembered) -> bool:
    """Whether the files have the lines that the ensemble has committed, apart from wildcards."""
    return kept.active.version > 0 and is_like(files, kept.active)


def is_like(one: Membership, other: Membership) -> bool:
    """Whether two configurations are `alike`, where a wildcard matches any host."""
    return alike(with_names(one, other), with_names(other, one))


def alike(one: Membership, other: Membership) -> bool:
    """Whether two configurations have the same lines, whatever their versions."""
    return replace(one, version=0) == replace(other, version=0)


def read(data_dir: Path) -> Remembered | None:
    """What the file says; None if there is none. OperatorError if it cannot be read."""
    path = data_dir / MEMBERS_NAME
    try:
        text = path.read_text()
    except FileNotFoundError:
        return None
    except OSError as error:
        what = f"cannot be read: {error.strerror or error}"
        mend = "make the file readable by the server's user"
        raise OperatorError(what, str(path), mend, code=system_code(error)) from error
    try:
        kept = json.loads(text)
        seen, given = kept["seen"], kept.get("given")
        return Remembered(
            parse_membership(kept["active"]),
            parse_membership(kept["files"]),
            None if seen is None else parse_membership(seen),
            tuple((int(epoch), parse_membership(text)) for epoch, text in kept["lists"]),
            None if given is None else parse_membership(given),
        )
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise OperatorError(
            f"is damaged: {error}",
            str(path),
            "if a majority of the other members is serving, remove the file; the members are then "
            "read from zoo.cfg",
            code="file_damaged",
        ) from error


def write(data_dir: Path, remembered: Remembered) -> None:
    """Replace the file, durably: it has the old contents or the new ones after a power loss.

    Raises OperatorError if it cannot be written.
    """
    path = data_dir / MEMBERS_NAME
    kept = {
        "active": remembered.active.text(),
        "files": remembered.files.text(),
        "seen": None if remembered.seen is None else remembered.seen.text(),
        "lists": [(epoch, membership.text()) for epoch, membership in remembered.lists],
        "given": None if remembered.given is None else remembered.given.text(),
    }
    try:
        replace_bytes(
            path, json.dumps(kept, indent=1).encode(), sync="content and name", adopted=True
        )
    except OSError as error:
        what = f"the ensemble's membership cannot be written: {error.strerror or error}"
        mend = (
            "free up disk space and make the directory writable by the server's user; the server "
            "retries automatically"
        )
        raise OperatorError(what, str(path), mend, code=system_code(error)) from error
