"""The public API for zkd plugins: value types, base classes and the hook marker.

A plugin is a module (or object) registered as an entry point in the group `zkd.plugins`. The entry
point is named `KIND.NAME`. KIND is one of `KINDS` and determines which processes import the module;
each process imports it after it has started. The module implements the hook for its kind
(`zkd/plugins/hookspecs.py`), which returns instances of the base classes below.

This API is stable within one `HOOKSPEC_VERSION`: base classes may gain methods with a default
implementation, dataclasses may gain fields with a default value, and nothing else changes. A module
can declare its version in `zkd_hookspec_version`; zkd refuses an unsupported version.

A module can declare its settings in `zkd_settings`, a sequence of `Setting`. zkd then checks them
before it calls the hook, and the hook gets their values from `read_settings`.

The modules `support`, `formats`, `sasl` and `otlp` of this package are also public: the names in
their `__all__` are as stable as this module. The bundled plugins import nothing else from zkd.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal, Protocol

import pluggy

from zkd.plugins.setting import Setting, SettingError
from zkd.plugins.znode_values import (
    AclEntry,
    ZnodeStat,
    decode_acl,
    decode_stat,
    encode_acl,
    encode_stat,
)

if TYPE_CHECKING:
    from zkd.plugins.push_thread import PushThread

__all__ = [
    "ENTRY_POINT_GROUP",
    "HOOKSPEC_VERSION",
    "HOOKSPEC_VERSIONS",
    "INSTANCE",
    "KINDS",
    "LOGIN_REQUIRED",
    "PROJECT",
    "SCRAPERS",
    "SERVER_ID",
    "SUPER",
    "AclEntry",
    "AuditEvent",
    "AuditResult",
    "AuditSink",
    "AuthExchange",
    "AuthFailed",
    "AuthProvider",
    "Author",
    "Change",
    "ChangeKind",
    "Commit",
    "CommitObserver",
    "Config",
    "Disconnect",
    "Expired",
    "HistogramValue",
    "Identity",
    "Login",
    "MetricFamily",
    "MetricKind",
    "MetricsExporter",
    "Number",
    "Origin",
    "Page",
    "PageAnswer",
    "PageRequest",
    "PushingExporter",
    "ReadMetrics",
    "Redirect",
    "Setting",
    "SettingError",
    "SnapshotFormat",
    "SnapshotNode",
    "SnapshotSource",
    "Span",
    "SummaryValue",
    "TraceExporter",
    "Unavailable",
    "Value",
    "ZnodeStat",
    "decode_acl",
    "encode_acl",
    "flag",
    "hookimpl",
    "read_settings",
    "settings",
]

HOOKSPEC_VERSION: Final = 1
"""The latest version of the hooks and of this module."""

HOOKSPEC_VERSIONS: Final = (1,)
"""The hook versions that this release of zkd supports."""

PROJECT: Final = "zkd"
ENTRY_POINT_GROUP: Final = "zkd.plugins"

hookimpl: Final = pluggy.HookimplMarker(PROJECT)
"""The decorator that marks a function as the implementation of the hook with the same name."""

Config = Mapping[str, str]
"""The server's configuration: keys and values as in zoo.cfg, without a leading `zookeeper.`."""

Identity = tuple[str, str]
"""An identity of a client connection, as `(scheme, id)`."""

SUPER: Final[Identity] = ("super", "")
"""The superuser identity, which bypasses ACL checks."""

Number = int | float

KINDS: Final = ("auth", "observer", "snapshot", "metrics", "audit", "traces")
"""The kinds of plugin. The kind is the part of an entry point's name before the first dot."""


def flag(config: Config, key: str, default: bool) -> bool:
    """Return a boolean setting. Only `true` and `yes`, in any letter case, are true."""
    value = config.get(key)
    return default if value is None else value.strip().lower() in ("true", "yes")


def settings(config: Config, plugin: str) -> dict[str, str]:
    """Return the settings of `plugin` without their key prefix.

    For `audit.log`, the line `plugin.audit.log.file=x` becomes `{"file": "x"}`.

    This is for a plugin that declares no settings. zkd cannot tell which of its values are secret,
    so it prints none except `true` and `false`. It masks a value in errors if the key contains
    `passw`, `passphrase`, `secret` or `credential`, or ends in `token`, `key`, `pw`, `pwd`, `pass`
    or `headers`.
    """
    prefix = f"plugin.{plugin}."
    return {k.removeprefix(prefix): v for k, v in config.items() if k.startswith(prefix)}


def read_settings(config: Config, plugin: str, declared: Sequence[Setting]) -> Mapping[str, Any]:
    """Return the value of each declared setting of `plugin` (`auth.ldap`), or None if it is unset.

    Each call reads the secret files again. Raises SettingError for an unknown, missing or malformed
    setting, and for a file that cannot be read. A secret file must not be world-readable. A process
    that restarts reads the file again, and fails until the file is valid.
    """
    from zkd.plugins.declared import valid_values  # zkd.config is slow to import

    return valid_values(settings(config, plugin), declared)


# --- authentication -------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Origin:
    """The remote end of a client connection.

    - `address`, `port`: an IPv4 or IPv6 address without brackets or zone, and the client's port.
    - `tls`: whether the connection uses TLS.
    - `certificate`: the verified client certificate in DER format, or None without one.
    - `is_retry`: whether the server repeats credentials after `Expired(retry_s=...)`.
    """

    address: str
    port: int
    tls: bool = False
    certificate: bytes | None = None
    is_retry: bool = False


class AuthFailed(Exception):
    """Raised to reject a client, which gets AUTHFAILED (-115) and is disconnected.

    Client libraries do not reconnect after this error. HTTP callers get status 401.
    """


class Disconnect(Exception):
    """Raised to close the connection without a reply, so that the client tries another server."""


class Unavailable(Disconnect):
    """Raised if the back end does not answer, so that the credentials cannot be judged.

    The client is disconnected without a reply and tries again. HTTP callers get status 503.

    After one more try within 2 s, repeated attempts and rechecks of the same credentials share a
    few calls a second, for each scheme in each process. The others fail at once. Credentials that
    have not failed yet are always checked, and the limit ends when the back end answers.
    """


class Expired(AuthFailed):
    """Raised for credentials that may have been valid once, such as an old token.

    Clients send all their earlier credentials again when they reconnect, and AUTHFAILED would close
    them for good. Therefore the client port reports success and grants no identity. HTTP callers
    get status 401.

    Set `retry_s` if the same credentials may become valid, as a token does whose key is published
    late. The server then calls `authenticate` again at that interval while the connection lasts.
    These calls must be cheap, and must not lock an account. When one succeeds, the server closes
    the connection, so that the client logs in again and catches up on its watches.
    """

    retry_s: float | None = None

    def __init__(self, *args: object, retry_s: float | None = None) -> None:
        super().__init__(*args)
        if retry_s is not None and not 0 < retry_s < math.inf:
            raise ValueError("retry_s must be positive and finite")
        self.retry_s = retry_s


@dataclass(frozen=True, slots=True)
class Login:
    """The result of an authentication that can end or change.

    - `identities`: the user first, then the user's groups.
    - `expires_at`: the end of the login, in seconds since the Unix epoch, or None.
    - `recheck_s`: the time after which the server calls `recheck`, or None.
    - `state`: what the provider needs in `recheck`. The server keeps it in memory only.

    A new login of the same user on the same connection replaces the earlier login, unless the
    earlier login ends later. The server closes the connection when one of its logins ends.
    """

    identities: Sequence[Identity]
    expires_at: float | None = None
    recheck_s: float | None = None
    state: object = field(default=None, repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class Redirect:
    """The beginning of a sign-in to the console at an identity provider.

    The browser is sent to `url`. The server keeps `context` in memory for `finish_sign_in`.
    """

    url: str
    context: object = field(default=None, repr=False, compare=False)


class AuthExchange(ABC):
    """A multi-step authentication, as in SASL. Each attempt uses a new instance."""

    identities: Sequence[Identity] | None = None
    """The identities that the connection gets, or None until authentication has succeeded."""

    @abstractmethod
    def step(self, token: bytes) -> bytes | None:
        """Process a token from the client (the first may be empty) and return the reply.

        Runs outside the event loop and has the same time limit as `authenticate`. Calls are
        sequential, but may come from different threads. May raise AuthFailed, Disconnect or
        Unavailable, and so may `begin_exchange`.
        """


class AuthProvider(ABC):
    """An authentication scheme (`org.apache.zookeeper.server.auth.AuthenticationProvider`).

    `authenticate`, `recheck`, `begin_exchange` and the methods for signing in run outside the event
    loop, may run concurrently, and may block for up to `auth.timeout`. `authenticate` and `recheck`
    may also be `async`. The identity `("super", "")` has all permissions. Built in: `auth.digest`,
    `auth.ip`, `auth.sasl`, `auth.x509` and `auth.ensemble`.

    A pure method does no I/O, does not wait, and gives the same result for the same arguments,
    because the server may cache results. Front-ends call these methods, and the leader's peer does
    for writes. After an exception or a result of the wrong type, `on_connect` gives no identity,
    `is_valid` gives INVALIDACL, `matches` and `matches_path` do not match, `acl_ids` is replaced by
    `matches`, `is_group` is true, `user_name` is empty, and `redact` gives `x`.

    A pure method times out after it has computed or slept for 50 ms. Pauses of the process are
    excluded, and the server waits up to a second for a call that gets no CPU time. A timeout
    neither grants nor denies access:

    - `is_valid`, `matches`: the request fails with OPERATIONTIMEOUT (-7), unless another ACL entry
      allows it. The retry policies of kazoo and Curator retry this error.
    - `matches` for a watch event: the connection is closed (`auth.undecided`). The client gets the
      events of its one-time watches when it reconnects.
    - `on_connect`: the connection gets the identity `undecided:SCHEME` until a later call succeeds.
      Meanwhile, a request that an ACL would deny fails with OPERATIONTIMEOUT, and so does setting
      an ACL whose `auth:` entry includes the scheme. The connection is closed if tenants or
      `enforce.auth.schemes` depend on the scheme. An Apache ZooKeeper leader may answer NOAUTH.
    - Other methods: a timeout is treated as an exception.

    After three timeouts within a minute, the process suspends the provider's pure methods for a
    minute, and at least until one of those calls has returned. Meanwhile, authentication and cached
    results still work, and other calls are treated as timeouts.
    """

    scheme: str
    """The scheme name in ACLs and auth packets. `world`, `auth` and `super` are reserved."""

    is_authenticated: bool = True
    """Whether `auth:` in an ACL includes the identities of this scheme."""

    bearer: bool = False
    """Whether the HTTP header `Authorization: Bearer TOKEN` is a login of this scheme."""

    sign_in_label: str = ""
    """The text of the console's button for a sign-in by redirect; "" for no button."""

    @abstractmethod
    def authenticate(
        self, data: bytes, origin: Origin
    ) -> Sequence[Identity] | Login | Awaitable[Sequence[Identity] | Login]:
        """Return the login, or the identities that `data` adds for the life of the connection.

        May raise AuthFailed, Expired, Disconnect or Unavailable. An empty sequence means success
        without new identities. A timeout counts as Unavailable, any other exception as AuthFailed.
        A login whose `expires_at` has passed counts as Expired.
        """

    def recheck(self, login: Login) -> Login | Awaitable[Login]:
        """Return the current state of a login that has `recheck_s`. The result replaces `login`.

        Raise AuthFailed to revoke the login. After Unavailable or a timeout, the login stays until
        its `expires_at`, and the server calls this method again after `recheck_s`. Any other
        exception revokes the login.
        """
        return login

    def begin_sign_in(self, return_url: str, state: str) -> Redirect:
        """Begin a sign-in by redirect. The browser must come back to `return_url` with `state`.

        Called only if `sign_in_label` is set. May raise AuthFailed or Unavailable.
        """
        raise AuthFailed(f"scheme {self.scheme} has no sign-in by redirect")

    def begin_fresh_sign_in(self, return_url: str, state: str) -> Redirect:
        """Begin a sign-in by redirect in a browser that has signed out of the console.

        The identity provider should ask for credentials, even if it remembers the user.
        """
        return self.begin_sign_in(return_url, state)

    def finish_sign_in(self, query: Mapping[str, str], context: object, origin: Origin) -> Login:
        """Return the login of a browser that has come back with the parameters in `query`.

        The server has verified `state`. May raise AuthFailed or Unavailable.
        """
        raise AuthFailed(f"scheme {self.scheme} has no sign-in by redirect")

    def begin_exchange(self, origin: Origin) -> AuthExchange | None:
        """Start a multi-step authentication, or return None if none is available.

        Called for a client's first SASL packet (opcode 102). Only the provider of the scheme `sasl`
        is called, because SASL packets contain no scheme. Runs outside the event loop, like
        `authenticate`.
        """
        return None

    def on_connect(self, origin: Origin) -> Sequence[Identity]:
        """Return the identities that a new connection has before it authenticates. Must be pure."""
        return ()

    @abstractmethod
    def is_valid(self, acl_id: str) -> bool:
        """Return whether `acl_id` is a valid ID for an ACL entry of this scheme. Must be pure."""

    def matches(self, identity_id: str, acl_id: str) -> bool:
        """Return whether the ACL entry `acl_id` applies to `identity_id`. Must be pure."""
        return identity_id == acl_id

    def acl_ids(self, identity_id: str) -> Sequence[str] | None:
        """Return all ACL IDs that match `identity_id`, or None if they cannot be listed.

        If this method returns a sequence, the server does not call `matches` for this identity, and
        needs one lookup for each ACL entry, however many identities the client has. If a provider
        overrides only `matches`, the server calls `matches`. Must be pure.
        """
        return (identity_id,)

    def matches_path(self, identity_id: str, acl_id: str, path: str, permission: int) -> bool:
        """Return whether the ACL entry `acl_id` applies to `identity_id` in one request.

        `path` is the path of the request or event. For a create or a delete, the entry is the
        parent's and `path` is the child's, not yet validated and without a sequence number.
        `permission` is one bit that the entry grants: READ 1, WRITE 2, CREATE 4, DELETE 8 or
        ADMIN 16. If a provider overrides this method, the server calls it in place of `matches` and
        `acl_ids`. Must be pure.

        To port a `ServerAuthenticationProvider`, move the body of its `matches` here.
        `getSetAcls()` and `ServerObjs` have no equivalent.
        """
        return self.matches(identity_id, acl_id)

    def is_group(self, identity_id: str) -> bool:
        """Return whether an identity is a group. Must be pure.

        A group matches ACL entries. It is not copied into ACLs by `auth:`, and it is not a user in
        the audit log or the history.
        """
        return False

    def user_name(self, identity_id: str) -> str:
        """Return the part of an identity that whoAmI and the audit log may show. Must be pure."""
        return identity_id

    def redact(self, acl_id: str) -> str:
        """Return `acl_id` without its secret, for the audit log and the history. Must be pure."""
        return acl_id

    def reload(self, config: Config) -> bool:
        """Use changed settings or secret files, and return True. May block for up to 10 s.

        Called at every reload. Return False (the default) if the change needs a restart. After an
        exception, the server refuses the reload, and the provider must still work with its earlier
        settings. The results of pure methods must not change.
        """
        return False

    def metrics(self) -> Sequence[MetricFamily]:
        """Return the provider's counters and gauges within 50 ms. Names start with `zkd_`.

        The server adds up the values of its processes.
        """
        return ()

    def trouble(self) -> str:
        """Return why logins fail or are at risk now, or "" if all is well, within 50 ms.

        The console and `zkd doctor` show the sentence, so it must contain no secret. It also raises
        an alert.
        """
        return ""

    def probe(self) -> Sequence[str]:
        """Ask the back end whether the settings work, and return a sentence for each fault.

        Only `zkd config check --connect` calls this method. May block.
        """
        return ()

    def close(self) -> None:
        """Release resources within 0.3 s. Called when the process stops."""
        return None


# --- commit observers -----------------------------------------------------------------------

ChangeKind = Literal[
    "create", "delete", "set_data", "set_acl", "check", "create_session", "close_session", "error"
]


@dataclass(frozen=True, slots=True)
class Change:
    """One operation of a committed transaction.

    - `kind`: `create`, `delete`, `set_data` and `set_acl` change a znode. `close_session` removes
      all znodes of its `owner`. `create_session`, `check` and `error` change no znode.
    - `path`: the znode, or None if the operation has no path.
    - `data`: the data written, or None if it is null or the operation has no data.
    - `version`: the new version, for `set_data` and `set_acl`.
    - `owner`: the session, for the `create` of an ephemeral znode, `create_session` and
      `close_session`. Otherwise it is 0.
    - `error`: the error code of a failed write. Every operation of a failed multi is an `error`,
      and those before the failure have the code 0.
    - `acl`: `acl_entries` in encoded form. It is also None for the open ACL.
    """

    kind: ChangeKind
    path: str | None = None
    data: bytes | None = None
    version: int | None = None
    owner: int = 0
    error: int = 0
    acl: bytes | None = None

    @property
    def acl_entries(self) -> tuple[AclEntry, ...]:
        """The ACL that a `create` or a `set_acl` has set. It is empty for the other kinds."""
        return decode_acl(self.acl) if self.kind in ("create", "set_acl") else ()


@dataclass(frozen=True, slots=True)
class Author:
    """The client that has sent a transaction, as `zkd history` shows it.

    - `identity`: `SCHEME:USER` of each login, separated by commas, or "" without a login.
    - `address`: the client's HOST:PORT.
    - `server`: the ID of the member to which the client was connected, or 0 on a standalone server.

    A commit has no author for an expiry, with `history.retain=off`, and for the clients of an
    Apache ZooKeeper member. Only a member that has just stopped knows the authors of its last
    second. The delivery waits up to 15 s for its restart, and then continues without them.
    """

    identity: str
    address: str
    server: int


@dataclass(frozen=True, slots=True)
class Commit:
    """A committed transaction.

    - `zxid`: the transaction's ID, which rises with each transaction.
    - `time_ms`: the leader's wall clock time, in ms since the Unix epoch.
    - `session`, `cxid`: the session ID and client xid of the request.
    - `type`: the opcode of the transaction.
    - `changes`: the operations, in order. Only a multi and a closed session have more than one. A
      `delete` for each ephemeral znode precedes `close_session`, unless their list is too long for
      a transaction or `closeSessionTxn.enabled` is false.
    - `body`: the raw log entry (TxnHeader, record, digest).
    - `author`: the client, for an observer with `once_per_ensemble`. It is None for other
      observers, for a transaction of the server itself, and if the history lacks the client.
    """

    zxid: int
    time_ms: int
    session: int
    cxid: int
    type: int
    changes: tuple[Change, ...]
    body: bytes
    author: Author | None = None


class _MayRead(Protocol):
    def __call__(self, acl: bytes | None, path: str = "", /) -> bool: ...


def _never(acl: bytes | None, path: str = "", /) -> bool:
    return False


@dataclass(frozen=True, slots=True)
class PageRequest:
    """A GET request to the admin server.

    - `query`: the first value of each query parameter.
    - `headers`: the request headers, with lowercase names.
    - `identities`: the caller's identities, or () for an anonymous caller.
    - `may_read(acl, path)`: whether the ACL of the znode at `path` grants READ to the caller.
      `acl` is encoded, as in `Change.acl` or by `encode_acl`. Without `path`, entries of schemes
      that use `matches_path` grant nothing. Can be called from any thread.
    - `may_read_past(acl, path)`: the same for a past value or a deleted znode that had this ACL.
      The caller needs a role, or the ACL must name the caller.
    - `sees_clients`: whether the caller may learn the session IDs and users of clients.
    """

    query: Mapping[str, str]
    headers: Mapping[str, str]
    identities: tuple[Identity, ...]
    may_read: _MayRead
    may_read_past: _MayRead = _never
    sees_clients: bool = False


@dataclass(frozen=True, slots=True)
class PageAnswer:
    """The response to a `PageRequest`, with its HTTP `status` and `content_type`.

    The server takes the next chunk from `body` when the client has received the previous chunk, and
    closes the iterator when the client disconnects. An endless body must yield b"" every few
    seconds, so that the server notices a disconnect.
    """

    body: Iterator[bytes]
    status: int = 200
    content_type: str = "text/plain; charset=utf-8"


class Page(ABC):
    """An admin server endpoint that an observer provides. Runs in threads and may block.

    `path` is the URL path, starting with a slash. If clients must authenticate, only authenticated
    callers reach the page, and an endless body ends when the caller's login ends. The limit is 64
    clients, and a client that accepts nothing for 10 s is disconnected.
    """

    path: str

    @abstractmethod
    def answer(self, request: PageRequest) -> PageAnswer:
        """Handle a request. If a ValueError is raised, its message is sent with status 400."""


class CommitObserver(ABC):
    """A consumer that receives every committed transaction in order, at least once, in batches.

    The observer runs in its own thread in the admin process. It may block indefinitely without
    slowing down the server. Its position is stored under `name` once a second, so the last
    transactions are repeated after a crash. An observer that falls behind the log continues from
    the history. Built in: `observer.commit_counter` and `observer.change_stream`.
    """

    name: str
    """The name of the stored position (cursor). May contain letters, digits, `-` and `_`."""

    from_oldest: bool = False
    """Whether an observer without a cursor starts at the oldest transaction in the log. Otherwise
    it starts at the zxid at which the server started.
    """

    once_per_ensemble: bool = False
    """Whether one member at a time runs the observer, with a position that all members share.
    Otherwise every member runs it, with its own position. The hook, `metrics`, `pages` and `close`
    run on every member in both cases. A standalone server needs no lock.

    The lock's session has a timeout of 6 s, within `minSessionTimeout` and `maxSessionTimeout`.
    `zkd sessions` lists it with the address `zkd:0`. Its writes, at most two a second unless it is
    catching up, have the author `super:observer NAME`, and are not delivered to such an observer.
    While the tree is full, no other member can take the lock. While a call blocks,
    `zkd_observer_lag_txns` rises on all members.

    A member that lacks the next transactions calls `on_gap` only if no member that has them takes
    the lock within 8 s. An offline restore or a recovery also causes a gap. A live restore and an
    undo arrive as ordinary changes.
    """

    @abstractmethod
    def on_commit(self, batch: Sequence[Commit]) -> None:
        """Process a non-empty batch. May block.

        After an exception, the same batch is delivered again, with a delay that doubles from 0.1 s
        to 30 s.
        """

    def on_gap(self, after_zxid: int, upto_zxid: int, reason: str) -> None:
        """Handle the loss of the transactions after `after_zxid`, up to `upto_zxid`.

        Neither the log nor the history has these transactions: they have expired, arrived in a
        snapshot, are damaged, have values that `history.omit` covers, or were replaced by a
        restore. Delivery continues after `upto_zxid`, which may be lower than `after_zxid`. Catch
        up with `current_tree`. May block, and is retried like `on_commit`.
        """
        return None

    def metrics(self) -> Sequence[MetricFamily]:
        """Return the observer's metrics. Names start with `zkd_`.

        Called from another thread, and must not block. After an exception, the metrics are omitted.
        """
        return ()

    def pages(self) -> Sequence[Page]:
        """Return the admin server endpoints that this observer provides.

        Called once, from another thread, and may block. After an exception, there are no pages.
        """
        return ()

    def close(self) -> None:
        """Release resources within 2 s. Called when the server stops."""
        return None


# --- snapshot formats -----------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class SnapshotNode:
    """One znode of a snapshot.

    - `path`, `data`: the znode and its data. Null data is None, which differs from `b""`.
    - `stat`, `acl`: `stat_fields` (68 bytes) and `acl_entries` in encoded form, with None for the
      open ACL. A format that stores these bytes unchanged saves the time to convert them.
    """

    path: str
    data: bytes | None
    stat: bytes
    acl: bytes | None

    @property
    def stat_fields(self) -> ZnodeStat:
        """The znode's stat."""
        return decode_stat(self.stat)

    @property
    def acl_entries(self) -> tuple[AclEntry, ...]:
        """The znode's ACL."""
        return decode_acl(self.acl)

    @staticmethod
    def of(path: str, data: bytes | None, stat: ZnodeStat, acl: Iterable[AclEntry]) -> SnapshotNode:
        """Build a znode from typed values. Raises ValueError for an invalid stat."""
        return SnapshotNode(path, data, encode_stat(stat), encode_acl(acl))


class SnapshotSource(ABC):
    """A tree at one zxid: the input of `write`, and the result of `read` and `current_tree`.

    - `zxid`: the last transaction that the tree includes.
    - `digest`: the checksum of the znodes, or None if unknown. If a format stores it, a restore
      checks the znodes against it.
    - `ensemble`: the identity of the ensemble as one line of text, or "" if unknown. If a format
      stores it, a restore can refuse a snapshot of another ensemble.
    """

    zxid: int
    digest: int | None = None
    ensemble: str = ""

    @abstractmethod
    def sessions(self) -> Mapping[int, int]:
        """Return the timeout in ms of each session, by session ID."""

    @abstractmethod
    def nodes(self) -> Iterator[SnapshotNode]:
        """Yield all znodes, parents before their children. Each call starts at the root."""

    def acls(self) -> set[bytes | None]:
        """Return the encoded ACLs in use, and possibly others, for formats that list them first."""
        return {node.acl for node in self.nodes()}


class SnapshotFormat(ABC):
    """A file format for a whole tree. Runs in a short-lived child process and may block.

    `--format` selects a format by its `name`. zkd chooses a file's format by its `suffix`, and
    tries all formats if no suffix matches. The server also calls the hook at its start, to report
    the plugin's state. Built in: `snapshot.zkd` and `snapshot.apache`.
    """

    name: str
    suffix: str
    """The file name suffix, including the dot."""

    @abstractmethod
    def write(self, source: SnapshotSource, path: Path) -> None:
        """Create and fsync the file `path`. An exception fails only this snapshot.

        `path` is a temporary name, and the only file that zkd keeps.
        """

    @abstractmethod
    def verify(self, path: Path) -> int:
        """Read the whole file and return its zxid. Called after `write` and before `read`.

        Raise ValueError with the problem and its location if the file is damaged.
        """

    @abstractmethod
    def read(self, path: Path) -> SnapshotSource:
        """Open a file. Raise ValueError if it is not a snapshot in this format.

        Runs in `zkd restore`, `export`, `du`, `subtree export`, `snapshot dump` and
        `snapshot compare`. An exception aborts a restore without changes.
        """


# --- metrics --------------------------------------------------------------------------------

MetricKind = Literal["gauge", "counter", "summary", "histogram"]


@dataclass(frozen=True, slots=True)
class SummaryValue:
    """The value of a summary metric.

    - `count`, `sum`, `min`, `max`: the number of measurements, their sum and their extremes.
    - `quantiles`: pairs such as (0.5, value), if the metric has quantiles.
    """

    count: int
    sum: int
    min: int
    max: int
    quantiles: tuple[tuple[float, Number], ...] = ()


@dataclass(frozen=True, slots=True)
class HistogramValue:
    """The value of a histogram metric.

    - `buckets`: cumulative (upper bound, count) pairs. The last upper bound is infinity.
    - `sum`: the sum of all measurements.
    """

    buckets: tuple[tuple[float, int], ...]
    sum: float


Value = Number | SummaryValue | HistogramValue


@dataclass(frozen=True, slots=True)
class MetricFamily:
    """One server-wide metric with all its samples.

    - `name`: Apache ZooKeeper's name without `zk_`. zkd's own metrics start with `zkd_`.
    - `kind`: a `gauge` or a `counter` has numbers as values, a `summary` has `SummaryValue`, and a
      `histogram` has `HistogramValue`. A counter is a total, which a restart or `srst` resets.
    - `help`: what the metric measures.
    - `label`: the label name (Apache ZooKeeper uses `key`), or "" for a single value.
    - `samples`: the values by label value. Without a label, the only key is "".
    - `label_is_public`: false if the label's values may name znodes, users, sessions or tenants.
    - `hidden_labels`: for a metric by namespace, the names that not every client can list in `/`.
    - `label_parts`: if the label's values consist of parts between colons, the names of the parts.
    """

    name: str
    kind: MetricKind
    help: str
    label: str = ""
    samples: Mapping[str, Value] = field(default_factory=dict)
    label_is_public: bool = field(default=False, compare=False)
    hidden_labels: frozenset[str] = field(default=frozenset(), compare=False)
    label_parts: tuple[str, ...] = field(default=(), compare=False)

    def labels(self, key: str) -> dict[str, str]:
        """Return the labels of the sample with this key, by their names."""
        if self.label_parts:
            return dict(zip(self.label_parts, key.split(":"), strict=True))
        return {self.label: key} if self.label else {}


INSTANCE: Final = "zkd.instance"
"""The exporter `config` key for this server's HOST:PORT, or HOST:PORT/ID in an ensemble."""
SERVER_ID: Final = "zkd.server.id"
"""The exporter `config` key for the server ID. It is not set on a standalone server."""
LOGIN_REQUIRED: Final = "zkd.login.required"
"""The exporter `config` key of a flag that is true if the server's clients must log in."""
SCRAPERS: Final = "zkd.scrapers"
"""The exporter `config` key for the common names, separated by commas, of the certificates that may
see labels that are not public. If the key is not set, every trusted certificate may."""

ReadMetrics = Callable[[], Sequence[MetricFamily]]


class MetricsExporter(ABC):
    """An exporter of the server's metrics. Runs in its own thread of the admin process.

    In the hook's `config`, the key `zkd.plugins.api.INSTANCE` identifies the server, and
    `zkd.plugins.api.SERVER_ID` holds its ID in an ensemble. If a reload changes whether logins or
    roles are required, the server stops the exporters and calls the hook again.
    """

    name: str

    @abstractmethod
    def start(self, read_metrics: ReadMetrics) -> None:
        """Start exporting. May block.

        `read_metrics()` returns all metrics as `MetricFamily` values, and can be called from any
        thread until `stop`. It raises TimeoutError if the server is stalled. If `start` raises an
        exception, it is retried with a delay that doubles from 1 s to 60 s.
        """

    @abstractmethod
    def stop(self) -> None:
        """Stop exporting and release all resources within 2 s. Also called if `start` failed."""


class PushingExporter(MetricsExporter):
    """An exporter that pushes the metrics every `interval_s` seconds. Subclasses implement `push`.

    `push` runs in its own thread and may block. If it raises an exception, it is called again at
    the next interval. Each new reason of a failure, up to five, and the recovery are logged.
    """

    _thread: PushThread | None = None

    def __init__(self, interval_s: float) -> None:
        """A subclass calls this constructor, and sets `name`."""
        self.interval_s = interval_s

    @abstractmethod
    def push(self, families: Sequence[MetricFamily]) -> None:
        """Send the metrics."""

    def start(self, read_metrics: ReadMetrics) -> None:
        from zkd.plugins.push_thread import PushThread

        self._thread = PushThread(self.name, self.interval_s, lambda: self.push(read_metrics()))

    def stop(self) -> None:
        if self._thread is not None:
            self._thread.stop()
            self._thread = None


# --- traces ---------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Span:
    """An OpenTelemetry span for a request, or for one hop of a write.

    - `name`, `attributes`: as docs/monitoring.md lists them.
    - `trace_id`, `span_id`: IDs of 128 and of 64 bits.
    - `parent_id`: the `span_id` of the parent, or 0 for a request.
    - `start_ns`, `end_ns`: times in ns since the Unix epoch.
    - `failed`: whether the request ended with a server error.
    """

    name: str
    trace_id: int
    span_id: int
    start_ns: int
    end_ns: int
    parent_id: int = 0
    attributes: Mapping[str, str | int | bool] = field(default_factory=dict)
    failed: bool = False


class TraceExporter(ABC):
    """An exporter of request traces. Runs in a thread of the admin process and may block.

    The module is imported at the start, or at the first traced request if a reload turns tracing
    on. That import may take 5 minutes.
    """

    name: str

    @abstractmethod
    def export(self, spans: Sequence[Span]) -> None:
        """Send the spans of up to 250 requests. A request's span precedes its child spans.

        After an exception, the spans are dropped and counted. Only the first failure is logged.
        """


# --- audit ----------------------------------------------------------------------------------

AuditResult = Literal["success", "failure", "invoked"]


@dataclass(frozen=True, slots=True)
class AuditEvent:
    """One audit log entry (`org.apache.zookeeper.audit.AuditEvent`). Unused fields are None.

    `operation` is serverStart, serverStop, create, delete, setData, setAcl, multiOperation,
    reconfig or ephemeralZNodeDeletionOnSessionCloseOrExpire. zkd adds these operations:

    - getData, exists, getChildren, getAcl and getAllChildrenNumber, for denied reads, or for all
      reads with `audit.reads`;
    - authenticate, for a failed authentication, with the scheme in `user`;
    - the name of an admin command that changes something or returns data from the tree (snapshot,
      restore, shed_connections, stat_reset and others), or the path of a page.

    Other fields:

    - `result`: `success` or `failure`, or `invoked` for serverStop.
    - `time_ms`: the time in ms since the Unix epoch.
    - `session`, `ip`, `znode`, `zxid`: the client's session and address, the path, and the
      transaction.
    - `user`: the user names, separated by commas.
    - `znode_type`: Java's CreateMode in lowercase.
    - `acl`: `scheme:id:perms` for each entry.
    - `error`: the code returned to the client; 0 for success, -102 if an ACL denied access.
    - `identities`: the scheme and ID of each of the user's identities, without secrets.
    """

    operation: str
    result: AuditResult
    time_ms: int
    user: str | None = None
    session: int | None = None
    ip: str | None = None
    znode: str | None = None
    znode_type: str | None = None
    acl: str | None = None
    zxid: int | None = None
    error: int = 0
    identities: tuple[Identity, ...] = ()


class AuditSink(ABC):
    """A destination for audit events. Runs in its own thread in each front-end and in admin.

    Writes wait for a sink that is slow, but not for one that has stored nothing for 2 s. The queue
    of such a sink is bounded, and events that do not fit are dropped, counted and logged. The
    queue takes 1/64 of `memory.budget`, at most 64 MiB, and an event takes about 350 bytes. Reads
    and failed logins may fill only half of it. A stopping server writes its queues for up to 3 s,
    and logs the number of events that are left.
    """

    name: str

    @abstractmethod
    def write(self, event: AuditEvent) -> None:
        """Store one event. An exception is logged and counted, and this sink loses the event."""

    def write_many(self, events: Sequence[AuditEvent]) -> None:
        """Store up to 64 events in their order. After an exception, all of them count as lost.

        Override this method if one call for all is cheaper than a call of `write` for each.
        """
        for event in events:
            self.write(event)

    def close(self) -> None:
        """Release resources within 2 s. Called when the process stops."""
        return None
