"""Reads the YAML file of `zkd apply`, which declares data, ACLs and quotas.

The reader works on PyYAML's composed nodes instead of the loaded values. A node has its line and
the type that YAML gives it, and a mapping still has its duplicate keys. No error quotes a value,
because data and ACLs can contain secrets.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import yaml

from zkd.base.errors import OperatorError
from zkd.base.system import textfiles
from zkd.config import default_acls, roles
from zkd.tree import acl as acls
from zkd.tree.paths import ROOT, SYSTEM, ancestors, is_below, is_valid, upwards

LIMITS: Final = {
    "znodes": "countHardLimit",
    "bytes": "byteHardLimit",
    "soft_znodes": "count",
    "soft_bytes": "bytes",
}
"""The keys of `quota`, with their names in the data of zookeeper_limits."""
_KEYS: Final = ("data", "acl", "subtree_acl", "quota")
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
    text = textfiles.read(path)
    try:
        root = yaml.compose(text, yaml.SafeLoader)
    except yaml.MarkedYAMLError as error:  # its text would quote the line
        where = f"{path}:{error.problem_mark.line + 1}" if error.problem_mark else str(path)
        what = f"this is not valid YAML: {', '.join(filter(None, (error.context, error.problem)))}"
        mend = "indent with spaces, and quote a value that has punctuation, such as `a: b`"
        raise OperatorError(what, where, mend, code="invalid_syntax") from None
    except yaml.reader.ReaderError as error:
        where = f"{path}:{text.count('\n', 0, error.position) + 1}"
        what, mend = "this line has a control character", r'write it as an escape, such as "\e"'
        raise OperatorError(what, where, mend, code="invalid_syntax") from None
    except RecursionError, ValueError, OverflowError:
        what = "this is not valid YAML: it is nested too deeply, or has an invalid escape"
        raise OperatorError(what, str(path), code="invalid_syntax") from None
    return _FileReader(path).declaration(root)


class _FileReader:
    """Converts the nodes of one file. All methods raise OperatorError."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def _where(self, node: yaml.Node) -> str:
        return f"{self._path}:{node.start_mark.line + 1}"

    def _fault(
        self, node: yaml.Node, what: str, mend: str, code: str = "invalid_value"
    ) -> OperatorError:
        return OperatorError(what, self._where(node), mend, code=code)

    def declaration(self, root: yaml.Node | None) -> Declaration:
        """Convert the document."""
        top = {} if root is None else self._fields(root, "the file", ("znodes",))
        if not top:
            mend = "write the key znodes, with a line for each znode; see docs/apply.md"
            raise OperatorError("the file is empty", str(self._path), mend, code="invalid_syntax")
        znodes = {key.value: self._znode(key, node) for key, node in self._pairs(top["znodes"])}
        with_quota = {path for path, znode in znodes.items() if znode.quota}
        for path in sorted(with_quota):
            if path == ROOT or not with_quota.isdisjoint(upwards(path)[1:]):
                what = f"{path} cannot have a quota, because it is the root or is below a quota"
                mend = "remove this quota"
                raise OperatorError(what, znodes[path].where, mend, code="nested_quota")
        return Declaration(znodes)

    def _pairs(
        self, node: yaml.Node, name: str = "znodes"
    ) -> Iterator[tuple[yaml.Node, yaml.Node]]:
        """Yield the keys of a mapping, which are distinct scalars, with their values."""
        if not isinstance(node, yaml.MappingNode) or node.tag != f"{_TAG}map":
            mend = "write indented lines of the form `KEY: VALUE`, or {} for none"
            raise self._fault(node, f"{name} is not a mapping", mend)
        lines: dict[str, int] = {}
        for key, value in node.value:
            if not isinstance(key, yaml.ScalarNode):
                raise self._fault(key, f"a key of {name} is not text", "quote it", "unknown_key")
            if key.value in lines:
                what = f"{key.value} is also set on line {lines[key.value]}"
                raise self._fault(key, what, "merge the two entries", "duplicate_key")
            lines[key.value] = key.start_mark.line + 1
            yield key, value

    def _fields(self, node: yaml.Node, name: str, known: Collection[str]) -> dict[str, yaml.Node]:
        fields = {}
        for key, value in self._pairs(node, name):
            if key.value not in known:
                # A key without a value can be the rest of a secret that a comma has split.
                shown = "" if value.tag == f"{_TAG}null" else f" {key.value}"
                mend = f"use {', '.join(known)}; check the indentation; quote a value with a comma"
                raise self._fault(key, f"{name} has an unknown key{shown}", mend, "unknown_key")
            fields[key.value] = value
        return fields

    def _znode(self, key: yaml.Node, node: yaml.Node) -> DeclaredZnode:
        path = key.value
        if not is_valid(path) or is_below(path, SYSTEM):
            mend = f"specify a path such as /app, outside {SYSTEM}, without a slash at its end"
            raise self._fault(
                key, "this key is not a path that can be managed", mend, "invalid_path"
            )
        fields = self._fields(node, path, _KEYS)
        data, acl, subtree_acl, quota = map(fields.get, _KEYS)
        return DeclaredZnode(
            self._where(key),
            None if data is None else self._data(data),
            None if acl is None else self._acl(acl),
            None if subtree_acl is None else self._acl(subtree_acl),
            None if quota is None else self._quota(quota),
        )

    def _text(self, node: yaml.Node) -> str:
        """Return a scalar that YAML reads as it is written."""
        if not isinstance(node, yaml.ScalarNode) or node.tag != f"{_TAG}str":
            what = f"YAML reads this value as {node.tag.removeprefix(_TAG)}, not as text"
            raise self._fault(node, what, 'put it in quotes, or write "" for no text')
        if node.style not in ("|", ">") and node.start_mark.line != node.end_mark.line:
            mend = "write it on one line, or begin a block of lines with |"
            raise self._fault(node, "YAML would join the lines of this value with spaces", mend)
        if re.search("[\ud800-\udfff]", node.value):
            mend = r"write the character itself, or an escape of the form \U0001F600"
            raise self._fault(node, "this value has an escape that is no character", mend)
        return str(node.value)

    def _data(self, node: yaml.Node) -> bytes:
        if not isinstance(node, yaml.ScalarNode) or node.tag != f"{_TAG}binary":
            return self._text(node).encode()
        try:
            return base64.b64decode("".join(node.value.split()), validate=True)
        except ValueError:
            raise self._fault(node, "this value is not base64", "encode the data again") from None

    def _acl(self, node: yaml.Node) -> bytes:
        entries: list[acls.AclEntry] = []
        mend = "write a list such as sasl:app:cdrwa,world:anyone:r"
        for part in node.value if isinstance(node, yaml.SequenceNode) else [node]:
            try:
                entries += roles.parse_entries(self._text(part), _acl_entry)
            except ValueError as error:
                raise self._fault(part, f"the ACL is invalid: {error}", mend) from None
        if not entries:
            raise self._fault(node, "the ACL is empty", mend)
        return acls.encode(dict.fromkeys(entries))

    def _quota(self, node: yaml.Node) -> dict[str, int]:
        fields = self._fields(node, "quota", LIMITS)
        for name, value in fields.items():
            if not isinstance(value, yaml.ScalarNode) or not _LIMIT.fullmatch(value.value):
                mend = "write only digits, without a leading zero; for no limit, omit the key"
                raise self._fault(value, f"{name} is not a whole number", mend)
        return {name: int(fields[name].value) for name in LIMITS if name in fields}


def _acl_entry(text: str) -> acls.AclEntry:
    """Raises ValueError with a sentence that lacks its subject."""
    if text.startswith("auth:"):
        raise ValueError("has the scheme auth, which depends on who applies it; name the user")
    return default_acls.parse_entry(text)
