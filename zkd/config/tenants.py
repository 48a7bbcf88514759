"""Parses and validates the `tenant.NAME.SETTING` keys."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from ipaddress import ip_network
from typing import Any, NamedTuple

from zkd.config.kinds import BYTES, INT, ValueKind, split_words
from zkd.tree.paths import ROOT, SYSTEM, is_below, is_valid
from zkd.tree.tenants import IP, Tenant, is_unproved

TENANTS_MAX = 1000
"""A set of metrics has no more labels."""
NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,63}")
"""The name of a tenant or a region."""
_BEFORE_SCHEME = re.compile(r",\s*(?=[A-Za-z][\w-]*:)")
"""Only such a comma ends an identity: the names in certificates have commas of their own."""
_PATTERN = re.compile(r"[*?]")
_SEVERAL = re.compile(r"[\s;]/")
_WITHOUT_COMMAS = ("digest", "sasl", IP)
_NO_CLIENT = ("world", "auth", "super", "ensemble")


class TenantFault(NamedTuple):
    """An error of the key `key`, and what to do about it."""

    key: str
    what: str
    mend: str


def _paths(text: str) -> tuple[str, ...]:
    paths = split_words(text)
    for path in paths:
        if not is_valid(path):
            raise ValueError(f"'{path}' is not a valid znode path")
        if path == ROOT or is_below(path, SYSTEM):
            raise ValueError(
                f"{path} contains the server's own znodes and cannot belong to a tenant"
            )
    return paths


def _identities(text: str) -> tuple[tuple[str, str], ...]:
    words = _BEFORE_SCHEME.split(text.strip(", ")) if text.strip(", ") else []
    return tuple(_identity(word.strip()) for word in words)


def _identity(word: str) -> tuple[str, str]:
    scheme, _, id_ = (part.strip() for part in word.partition(":"))
    scheme = scheme.lower() if scheme.lower() in (*_WITHOUT_COMMAS, "x509") else scheme
    if not id_ or not re.fullmatch(r"[A-Za-z][\w-]*", scheme):
        raise ValueError(f"'{word}' is not SCHEME:ID")
    if scheme in _NO_CLIENT:
        raise ValueError(f"the scheme {scheme} does not identify a client")
    if "," in id_ and scheme in _WITHOUT_COMMAS:
        raise ValueError(f"in '{word}' each identity needs its own scheme")
    return scheme, str(ip_network(id_)) if scheme == IP else id_


def _limit(kind: ValueKind) -> Callable[[str], int]:
    def read(text: str) -> int:
        value: int = kind.read(text).value
        if not 0 <= value < 1 << 62:
            raise ValueError(f"'{text}' is {'negative' if value < 0 else 'too large'}")
        return value

    return read


_NUMBER = "an integer; 0 means no limit"
_SETTINGS: Mapping[str, tuple[str, Callable[[str], Any], str]] = {
    "paths": ("paths", _paths, "paths such as /shop,/apps/cart"),
    "identities": ("identities", _identities, "a list such as sasl:shop,ip:10.1.0.0/16"),
    "requests": ("requests", _limit(INT), f"requests per second, {_NUMBER}"),
    "znodes": ("znodes", _limit(INT), _NUMBER),
    "bytes": ("data_bytes", _limit(BYTES), "a size such as 100MB; 0 means no limit"),
    "metadata": ("metadata", _limit(BYTES), "a size such as 4kB; 0 means no limit"),
    "watches": ("watches", _limit(INT), _NUMBER),
}
"""The last word of a key: the field of `Tenant`, what reads its text, and what is expected."""


def read(texts: Mapping[str, str]) -> tuple[tuple[Tenant, ...], list[TenantFault]]:
    """The tenants, by name, and the errors. `texts`: by the key's name without `tenant.`."""
    fields: dict[str, dict[str, Any]] = {}
    faults = []
    for rest, text in texts.items():
        key = f"tenant.{rest}"
        name, _, setting = rest.rpartition(".")
        if not name or setting not in _SETTINGS:
            mend = f"use tenant.NAME. followed by one of {', '.join(_SETTINGS)}"
            faults.append(TenantFault(key, f"{key} is not a tenant key", mend))
        elif not NAME.fullmatch(name):
            mend = "use up to 64 letters, digits, - and _"
            faults.append(TenantFault(key, f"{key}: '{name}' is not a valid tenant name", mend))
        else:
            field, value_of, expected = _SETTINGS[setting]
            try:
                fields.setdefault(name, {})[field] = value_of(text)
            except ValueError as error:
                faults.append(TenantFault(key, f"{key}: {error}", f"expected: {expected}"))
    tenants = tuple(Tenant(name, **values) for name, values in sorted(fields.items()))
    if not faults:
        faults = [*_incomplete(tenants, texts), *_overlapping(tenants), *_shared(tenants)]
    return tenants, faults


def doubts(tenants: tuple[Tenant, ...]) -> Iterator[TenantFault]:
    """Valid values that probably do not limit what they are meant to limit."""
    for tenant in tenants:
        key = tenant.key("paths")
        for path in tenant.paths:
            if _PATTERN.search(path):
                what = f"{key}: '{path}' is taken literally, not as a pattern"
                yield TenantFault(
                    key, what, "specify the root of the subtree; everything below it is included"
                )
            elif _SEVERAL.search(path):
                what = f"{key}: '{path}' is taken as one path"
                yield TenantFault(key, what, "separate paths with commas")
        key = tenant.key("identities")
        for scheme, id_ in tenant.identities:
            if is_unproved(scheme, id_):
                what = (
                    f"{key}: digest:{id_} matches any password, so any client can use up the "
                    "limits of this tenant"
                )
                mend = f"write digest:{id_}:HASH as in an ACL, or use a sasl or x509 identity"
                yield TenantFault(key, what, mend)


def _incomplete(tenants: tuple[Tenant, ...], texts: Mapping[str, str]) -> Iterator[TenantFault]:
    if len(tenants) > TENANTS_MAX:
        what = f"there are {len(tenants)} tenants; the limit is {TENANTS_MAX}"
        yield TenantFault("tenant.*", what, "combine several applications into one tenant")
    for tenant in tenants:
        paths = tenant.key("paths")
        if not tenant.paths and not tenant.identities:
            key = next(f"tenant.{rest}" for rest in texts if rest.startswith(f"{tenant.name}."))
            what = f"the tenant {tenant.name} has no paths and no identities"
            yield TenantFault(key, what, f"set {paths} or {tenant.key('identities')}")
        elif not tenant.paths and (tenant.znodes or tenant.data_bytes):
            key = tenant.key("znodes" if tenant.znodes else "bytes")
            what = f"{key} requires {paths}: znodes have no owner, so only subtrees can be counted"
            yield TenantFault(key, what, f"set {paths} to the subtrees where these clients write")


def _overlapping(tenants: tuple[Tenant, ...]) -> Iterator[TenantFault]:
    subtrees = [(path, tenant.key("paths")) for tenant in tenants for path in tenant.paths]
    above = None
    for path, key in sorted(subtrees, key=lambda entry: entry[0].split("/")):
        if above is not None and is_below(path, above[0]):
            what = f"{key}: {path} is part of {above[0]} in {above[1]}"
            yield TenantFault(key, what, "choose subtrees that do not overlap")
        else:
            above = (path, key)


def _shared(tenants: tuple[Tenant, ...]) -> Iterator[TenantFault]:
    first: dict[tuple[str, str], Tenant] = {}
    for tenant in tenants:
        for identity in tenant.identities:
            other = first.setdefault(identity, tenant)
            if other is not tenant:
                key = tenant.key("identities")
                what = f"{key}: {':'.join(identity)} is also in {other.key('identities')}"
                yield TenantFault(key, what, "assign each identity to only one tenant")
