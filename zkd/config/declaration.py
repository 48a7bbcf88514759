"""Reads the YAML file of `zkd apply`, which declares data, ACLs and quotas.

The reader works on PyYAML's composed nodes instead of the loaded values. A node has its line and
the type that YAML gives it, and a mapping still has its duplicate keys. No error quotes a value,
because data and ACLs can contain secrets.
"""

from __future__ import annotations

import base64
import io
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import yaml

from zkd.base.errors import OperatorError
from zkd.base.system import textfiles
from zkd.config import default_acls, roles
from zkd.tree import acl as acls
from zkd.tree.paths import ROOT, SYSTEM, ancestors, is_below, is_valid, upwards

HARD_LIMITS: Final = {"znodes": "countHardLimit", "bytes": "byteHardLimit"}
LIMITS: Final = HARD_LIMITS | {"soft_znodes": "count", "soft_bytes": "bytes"}
"""The keys of `quota`, with their names in the data of zookeeper_limits."""
_TAG: Final = "tag:yaml.org,2002:"
_LIMIT: Final = re.compile(r"0|[1-9][0-9]{0,17}")
"""A number that fits 64 bits, and that YAML does not read as octal."""


@dataclass(frozen=True, slots=True)
class DeclaredZnode:
    """What a file says about one znode. A value that is None is not managed. ACLs are encoded, also
    the open ACL. `quota` has the keys of LIMITS. `where` is the file and the line."""

    where: str
    data: bytes | None = field(default=None, repr=False)
    acl: bytes | None = field(default=None, repr=False)
    subtree_acl: bytes | None = field(default=None, repr=False)
    quota: Mapping[str, int] | None = None


class Declaration:
    """The content of a file. `znodes` is sorted by path, so a parent precedes its children."""

    def __init__(self, znodes: Mapping[str, DeclaredZnode]) -> None:
        self.znodes = dict(sorted(znodes.items()))
        self._subtrees = {path: one.subtree_acl for path, one in znodes.items() if one.subtree_acl}
        self._lengths = frozenset(map(len, self._subtrees))

    def subtree_of(self, znode_path: str) -> str | None:
        """Return the nearest path with a `subtree_acl`. /zookeeper is no part of /."""
        if is_below(znode_path, SYSTEM):
            return None
        places = (znode_path, *ancestors(znode_path, self._lengths))
        return next((place for place in places if place in self._subtrees), None)

    def acl_for(self, znode_path: str) -> bytes | None:
        """Return the encoded ACL that the file gives a path; None if it does not manage the ACL."""
        if (own := self.znodes.get(znode_path)) and own.acl:
            return own.acl
        top = self.subtree_of(znode_path)
        return None if top is None else self._subtrees[top]


def read_declaration(path: Path) -> Declaration:
    """Read a file. Raises OperatorError, with the line."""
    top = _fields(root, "the file", ("znodes",)) if (root := _composed(path)) else {}
    if not top:
        mend = "write the key znodes, with a line for each znode; see docs/apply.md"
        raise OperatorError("the file is empty", str(path), mend, code="invalid_syntax")
    znodes = {key.value: _znode(key, node) for key, node in _pairs(top["znodes"], "znodes")}
    with_quota = {name for name, znode in znodes.items() if znode.quota}
    for name in sorted(with_quota):
        if name == ROOT or not with_quota.isdisjoint(upwards(name)[1:]):
            what = f"{name} cannot have a quota, because it is the root or is below a quota"
            raise OperatorError(what, znodes[name].where, "remove this quota", code="nested_quota")
    return Declaration(znodes)


def _composed(path: Path) -> yaml.Node | None:
    text = textfiles.read(path)
    stream = io.StringIO(text)
    stream.name = str(path)  # PyYAML copies it to each node
    try:
        return yaml.compose(stream, yaml.SafeLoader)
    except yaml.MarkedYAMLError as error:
        line = f":{error.problem_mark.line + 1}" if error.problem_mark else ""
        what = ", ".join(filter(None, (error.context, error.problem)))
    except yaml.reader.ReaderError as error:
        line, what = f":{text.count('\n', 0, error.position) + 1}", "it has a control character"
    except RecursionError, ValueError, OverflowError:
        line, what = "", "it is nested too deeply, or has an invalid escape"
    mend = "indent with spaces, and quote a value that has punctuation, such as `a: b`"
    raise OperatorError(f"invalid YAML: {what}", f"{path}{line}", mend, code="invalid_syntax")


def _where(node: yaml.Node) -> str:
    return f"{node.start_mark.name}:{node.start_mark.line + 1}"


def _fault(node: yaml.Node, what: str, mend: str, code: str = "invalid_value") -> OperatorError:
    return OperatorError(what, _where(node), mend, code=code)


def _pairs(node: yaml.Node, name: str) -> Iterator[tuple[yaml.Node, yaml.Node]]:
    """Yield the keys of a mapping, which are distinct scalars, with their values."""
    if not isinstance(node, yaml.MappingNode) or node.tag != f"{_TAG}map":
        raise _fault(node, f"{name} is not a mapping", "write lines of `KEY: VALUE`, or {}")
    lines: dict[str, int] = {}
    for key, value in node.value:
        if not isinstance(key, yaml.ScalarNode):
            raise _fault(key, f"a key of {name} is not text", "quote it", "unknown_key")
        if key.value in lines:
            what = f"{key.value} is also set on line {lines[key.value]}"
            raise _fault(key, what, "merge the two entries", "duplicate_key")
        lines[key.value] = key.start_mark.line + 1
        yield key, value


def _fields(node: yaml.Node, name: str, known: Collection[str]) -> dict[str, yaml.Node]:
    for key, value in _pairs(node, name):
        if key.value not in known:
            # A key without a value can be the rest of a secret that a comma has split.
            shown = "" if value.tag == f"{_TAG}null" else f" {key.value}"
            mend = f"use {', '.join(known)}; check the indentation; quote a value with a comma"
            raise _fault(key, f"{name} has an unknown key{shown}", mend, "unknown_key")
    return {key.value: value for key, value in node.value}


def _znode(key: yaml.Node, node: yaml.Node) -> DeclaredZnode:
    if not is_valid(key.value) or is_below(key.value, SYSTEM):
        mend = f"specify a path such as /app, outside {SYSTEM}, without a slash at its end"
        raise _fault(key, "this key is not a path that can be managed", mend, "invalid_path")
    fields = _fields(node, key.value, _READERS)
    return DeclaredZnode(_where(key), **{name: _READERS[name](fields[name]) for name in fields})


def _text(node: yaml.Node) -> str:
    """Return a scalar that YAML reads as it is written."""
    if not isinstance(node, yaml.ScalarNode) or node.tag != f"{_TAG}str":
        what = f"YAML reads this value as {node.tag.removeprefix(_TAG)}, not as text"
        raise _fault(node, what, 'put it in quotes, or write "" for no text')
    if node.style not in ("|", ">") and node.start_mark.line != node.end_mark.line:
        mend = "write it on one line, or begin a block of lines with |"
        raise _fault(node, "YAML would join the lines of this value with spaces", mend)
    if re.search("[\ud800-\udfff]", node.value):
        raise _fault(node, "this value has the escape of a surrogate", "write the character itself")
    return str(node.value)


def _data(node: yaml.Node) -> bytes:
    if not isinstance(node, yaml.ScalarNode) or node.tag != f"{_TAG}binary":
        return _text(node).encode()
    try:
        return base64.b64decode("".join(node.value.split()), validate=True)
    except ValueError:
        raise _fault(node, "this value is not base64", "encode the data again") from None


def _acl(node: yaml.Node) -> bytes:
    entries: list[acls.AclEntry] = []
    mend = "write a list such as sasl:app:cdrwa,world:anyone:r"
    for part in node.value if isinstance(node, yaml.SequenceNode) else [node]:
        try:
            entries += roles.parse_entries(_text(part), declared_entry)
        except ValueError as error:
            raise _fault(part, f"the ACL is invalid: {error}", mend) from None
    if not entries:
        raise _fault(node, "the ACL is empty", mend)
    return acls.encode(dict.fromkeys(entries))


def _quota(node: yaml.Node) -> dict[str, int]:
    fields = _fields(node, "quota", LIMITS)
    for name, value in fields.items():
        if not isinstance(value, yaml.ScalarNode) or not _LIMIT.fullmatch(value.value):
            mend = "write only digits, without a leading zero; for no limit, omit the key"
            raise _fault(value, f"{name} is not a whole number", mend)
    return {name: int(fields[name].value) for name in LIMITS if name in fields}


def declared_entry(text: str) -> acls.AclEntry:
    """Parse an entry of an ACL. Raises ValueError with a sentence that lacks its subject."""
    if text.startswith("auth:"):
        raise ValueError("has the scheme auth, which depends on who applies it; name the user")
    return default_acls.parse_entry(text)


_READERS: Final[dict[str, Any]] = {"data": _data, "acl": _acl, "subtree_acl": _acl, "quota": _quota}
