"""The jute records of the client protocol and of transactions, as classes with annotated fields.

zkd's client, the tests and the server's slow paths use them; the hot paths slice bytes instead.
Source: `zookeeper.jute` of Apache ZooKeeper; docs/development/client-protocol.md 3 to 8.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from typing import (
    Annotated,
    Any,
    ClassVar,
    dataclass_transform,
    get_args,
    get_origin,
    get_type_hints,
)

from zkd.base.jute import codec
from zkd.base.jute.codec import Reader


@dataclass(frozen=True)
class Codec:
    """How one kind of field is written and read."""

    write: Callable[[Any], bytes]
    read: Callable[[Reader], Any]


Int = Annotated[int, Codec(codec.int_, Reader.int_)]
Long = Annotated[int, Codec(codec.long, Reader.long)]
Bool = Annotated[bool, Codec(codec.boolean, Reader.boolean)]
Buffer = Annotated[bytes | None, Codec(codec.buffer, Reader.buffer)]
UString = Annotated[str | None, Codec(codec.string, Reader.string)]
Strings = tuple[UString, ...] | None


def _codec_of(hint: Any) -> Codec:
    if get_origin(hint) is Annotated:
        found = get_args(hint)[1]
        assert isinstance(found, Codec)
        return found
    if isinstance(hint, type) and issubclass(hint, Record):
        return Codec(lambda value: value.encode(), hint.decode)
    item = get_args(get_args(hint)[0])[0]  # tuple[item, ...] | None
    inner = _codec_of(item)

    def write(value: tuple[Any, ...] | None) -> bytes:
        return codec.vector(None if value is None else map(inner.write, value))

    def read(reader: Reader) -> tuple[Any, ...] | None:
        items = reader.vector(inner.read)
        return None if items is None else tuple(items)

    return Codec(write, read)


@dataclass_transform(frozen_default=True)
class Record:
    """The base of jute records: immutable values that encode their annotated fields. They are not
    dataclasses, because generating those would take a tenth of a server's startup time."""

    names: ClassVar[tuple[str, ...]] = ()
    """The names of the record's fields, in their order."""

    def __init_subclass__(cls) -> None:
        cls.names = tuple(cls.__annotations__)

    def __init__(self, *values: Any, **named: Any) -> None:
        names = self.names
        if len(values) == len(names) and not named:
            self.__dict__.update(zip(names, values, strict=True))
            return
        given = dict(zip(names, values, strict=False)) | named
        whole = all(name in given or hasattr(type(self), name) for name in names)
        if not whole or len(given) != len(values) + len(named) or not given.keys() <= {*names}:
            raise TypeError(f"{type(self).__name__} takes {', '.join(names)}")
        self.__dict__.update(given)

    def __setattr__(self, name: str, value: Any) -> None:
        raise AttributeError(f"{type(self).__name__} is immutable: cannot set {name}")

    def __eq__(self, other: object) -> bool:
        return type(other) is type(self) and other._values() == self._values()

    def __hash__(self) -> int:
        return hash(self._values())

    def __repr__(self) -> str:
        shown = (f"{name}={getattr(self, name)!r}" for name in self.names)
        return f"{type(self).__name__}({', '.join(shown)})"

    def _values(self) -> tuple[Any, ...]:
        return tuple(getattr(self, name) for name in self.names)

    @classmethod
    @cache
    def _codecs(cls) -> tuple[tuple[str, Codec], ...]:
        hints = get_type_hints(cls, include_extras=True)
        return tuple((name, _codec_of(hints[name])) for name in cls.names)

    def encode(self) -> bytes:
        return b"".join([codec.write(getattr(self, name)) for name, codec in self._codecs()])

    @classmethod
    def decode[R: Record](cls: type[R], reader: Reader) -> R:
        """Read one record. Raises Malformed."""
        record = object.__new__(cls)  # every field is there: the checks of __init__ are not needed
        record.__dict__.update({name: codec.read(reader) for name, codec in cls._codecs()})
        return record

    @classmethod
    def from_bytes[R: Record](cls: type[R], data: bytes) -> R:
        """Read one record; what follows it is ignored, as Apache ZooKeeper does."""
        return cls.decode(Reader(data))


# ---- shared


class Id(Record):
    scheme: UString
    id: UString


class ACL(Record):
    perms: Int
    id: Id


WORLD_ALL = (ACL(31, Id("world", "anyone")),)


class Stat(Record):
    czxid: Long
    mzxid: Long
    ctime: Long
    mtime: Long
    version: Int
    cversion: Int
    aversion: Int
    ephemeralOwner: Long
    dataLength: Int
    numChildren: Int
    pzxid: Long


class ClientInfo(Record):
    authScheme: UString
    user: UString


class RequestHeader(Record):
    xid: Int
    type: Int


class ReplyHeader(Record):
    xid: Int
    zxid: Long
    err: Int


class MultiHeader(Record):
    type: Int
    done: Bool
    err: Int


# ---- requests


class ConnectRequest(Record):
    """A client's handshake. Clients before 3.4, and some current ones, leave `readOnly` out."""

    protocolVersion: Int
    lastZxidSeen: Long
    timeOut: Int
    sessionId: Long
    passwd: Buffer
    readOnly: Bool = False

    @classmethod
    def decode(cls, reader: Reader) -> ConnectRequest:
        """Read the request; a missing `readOnly` is false. Raises Malformed."""
        head = (reader.int_(), reader.long(), reader.int_(), reader.long(), reader.buffer())
        return cls(*head, reader.remaining() > 0 and reader.boolean())


class PathRequest(Record):
    """The request of sync, getACL, deleteContainer, getAllChildrenNumber and getEphemerals."""

    path: UString


class ReadRequest(Record):
    """The request of exists, getData, getChildren and getChildren2."""

    path: UString
    watch: Bool


class CreateRequest(Record):
    path: UString
    data: Buffer
    acl: tuple[ACL, ...] | None
    flags: Int


class CreateTTLRequest(Record):
    path: UString
    data: Buffer
    acl: tuple[ACL, ...] | None
    flags: Int
    ttl: Long


class DeleteRequest(Record):
    path: UString
    version: Int


class SetDataRequest(Record):
    path: UString
    data: Buffer
    version: Int


class SetACLRequest(Record):
    path: UString
    acl: tuple[ACL, ...] | None
    version: Int


class CheckVersionRequest(Record):
    path: UString
    version: Int


class WatchesRequest(Record):
    """The request of checkWatches, removeWatches and addWatch (whose `type` is its mode)."""

    path: UString
    type: Int


class ReconfigRequest(Record):
    joiningServers: UString
    leavingServers: UString
    newMembers: UString
    curConfigId: Long


class AuthPacket(Record):
    type: Int
    scheme: UString
    auth: Buffer


class SetWatches(Record):
    relativeZxid: Long
    dataWatches: Strings
    existWatches: Strings
    childWatches: Strings


class SetWatches2(Record):
    relativeZxid: Long
    dataWatches: Strings
    existWatches: Strings
    childWatches: Strings
    persistentWatches: Strings
    persistentRecursiveWatches: Strings


class SASLToken(Record):
    """Request and response of sasl."""

    token: Buffer


# ---- responses and events


class ConnectResponse(Record):
    """The answer to a handshake. The sender must drop `readOnly` if the request lacked it."""

    protocolVersion: Int
    timeOut: Int
    sessionId: Long
    passwd: Buffer
    readOnly: Bool = False

    @classmethod
    def decode(cls, reader: Reader) -> ConnectResponse:
        """Read the response; a missing `readOnly` is false. Raises Malformed."""
        head = (reader.int_(), reader.int_(), reader.long(), reader.buffer())
        return cls(*head, reader.remaining() > 0 and reader.boolean())


class CreateResponse(Record):
    """The response of create and of sync."""

    path: UString


class Create2Response(Record):
    path: UString
    stat: Stat


class StatResponse(Record):
    """The response of exists, setData and setACL."""

    stat: Stat


class GetDataResponse(Record):
    data: Buffer
    stat: Stat


class GetACLResponse(Record):
    acl: tuple[ACL, ...] | None
    stat: Stat


class GetChildrenResponse(Record):
    """The response of getChildren and of getEphemerals."""

    children: Strings


class GetChildren2Response(Record):
    children: Strings
    stat: Stat


class GetChildrenPageRequest(Record):
    """The request for one page of children, an extension of zkd (docs/clients.md)."""

    path: UString
    after: UString
    limit: Int


class IntResponse(Record):
    """The response of getAllChildrenNumber, or the error code of addWatch or of a multi's part."""

    value: Int


class WhoAmIResponse(Record):
    clientInfo: tuple[ClientInfo, ...] | None


class WatcherEvent(Record):
    type: Int
    state: Int
    path: UString


# ---- transactions


class CreateTxn(Record):
    path: UString
    data: Buffer
    acl: tuple[ACL, ...] | None
    ephemeral: Bool
    parentCVersion: Int


class CreateTxnV0(Record):
    path: UString
    data: Buffer
    acl: tuple[ACL, ...] | None
    ephemeral: Bool


class CreateContainerTxn(Record):
    path: UString
    data: Buffer
    acl: tuple[ACL, ...] | None
    parentCVersion: Int


class CreateTTLTxn(Record):
    path: UString
    data: Buffer
    acl: tuple[ACL, ...] | None
    parentCVersion: Int
    ttl: Long


class DeleteTxn(Record):
    path: UString


class SetDataTxn(Record):
    path: UString
    data: Buffer
    version: Int


class SetACLTxn(Record):
    path: UString
    acl: tuple[ACL, ...] | None
    version: Int


class CheckVersionTxn(Record):
    path: UString
    version: Int


class CreateSessionTxn(Record):
    timeOut: Int


class CloseSessionTxn(Record):
    paths2Delete: Strings


class ErrorTxn(Record):
    err: Int


class Txn(Record):
    """A part of a multi: a type and its record."""

    type: Int
    data: Buffer


class MultiTxn(Record):
    txns: tuple[Txn, ...] | None
