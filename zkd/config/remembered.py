"""What a member of an ensemble remembers of its ensemble: `members.json` in dataDir.

active   the configuration that this server uses
files    what zoo.cfg and its dynamic file said when `active` was written: if they say something
         else at the next start, an operator has edited them
seen     a newer configuration that was proposed and is not known to be committed, or none
lists    the lists of members by which majorities were counted last, each with the epoch that
         began with it (zkd/zab/lists.py)
"""

from __future__ import annotations

import json
from dataclasses import dataclass, replace
from pathlib import Path

from zkd.config.servers import Membership, parse_membership
from zkd.errors import OperatorError
from zkd.storage.files import MEMBERS_NAME, replace_durably


@dataclass(frozen=True, slots=True)
class Remembered:
    """The configurations that a member keeps; see the table of this module."""

    active: Membership
    files: Membership
    seen: Membership | None = None
    lists: tuple[tuple[int, Membership], ...] = ()


def in_force(files: Membership, kept: Remembered | None) -> Membership:
    """The configuration with which a member begins: the one that it remembers, unless the files
    have been edited since, or have a later one. An edited list takes the version of the one that it
    replaces."""
    if kept is None or files.version > kept.active.version:
        return files
    if not alike(files, kept.files):
        return replace(files, version=kept.active.version)
    return kept.active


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
        raise OperatorError(
            what, str(path), "give the server's user the right to read it"
        ) from error
    try:
        kept = json.loads(text)
        seen = kept["seen"]
        return Remembered(
            parse_membership(kept["active"]),
            parse_membership(kept["files"]),
            None if seen is None else parse_membership(seen),
            tuple((int(epoch), parse_membership(text)) for epoch, text in kept["lists"]),
        )
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise OperatorError(
            f"is damaged: {error}",
            str(path),
            "if a majority of the other members serves, remove it: zoo.cfg names the members then",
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
    }
    try:
        replace_durably(path, json.dumps(kept, indent=1))
    except OSError as error:
        what = f"the members of the ensemble cannot be written: {error.strerror or error}"
        mend = "free some space there, and let the server's user write; it tries again by itself"
        raise OperatorError(what, str(path), mend) from error
