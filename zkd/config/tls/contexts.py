"""TLS contexts that are built from the configuration and reloaded when their files change.

    stores = Stores(config.client_tls, "ssl.", log)
    stores.server       an ssl.SSLContext for a listening side, for as long as the process lives
    stores.accepting()  one for the next connection that comes; `server` passes each to this one, so
                        nobody who was trusted before a change resumes a session after it
    stores.client()     one for the next connection that this side makes

Files that have changed are read again at the next handshake, at most once a second, and by `look`.
Connections that stand keep what they began with. Files that cannot be used are logged, and the
contexts stay as they were. Nothing here needs a thread or a timer.

OpenSSL gives each context random keys for its session tickets, and the ssl module can neither read
nor set them. So only the process that has issued a ticket accepts it, and only a new context has
new keys.
"""

from __future__ import annotations

import os
import re
import ssl
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from zkd.base import syscalls
from zkd.base.addresses import parse_ip
from zkd.base.errors import OperatorError
from zkd.config import Config
from zkd.config.derived import serves_tls
from zkd.config.sections.admin import MetricsTlsSettings
from zkd.config.sections.security import StoreSettings, TlsSettings
from zkd.config.tls.handshakes import chain_check, refuse_revoked
from zkd.config.tls.issuers import distinguish_namesakes
from zkd.config.tls.stores import StoreFile, key_store, read_identity, read_trusted, trust_store

LOOK_EVERY_S = 1.0
TICKET_KEYS_S = 3600.0
"""How long the keys of session tickets are used. Each resumption yields a new ticket, so nothing
else would make a client's chain be verified again."""
_VERSIONS = {"TLSv1.2": ssl.TLSVersion.TLSv1_2, "TLSv1.3": ssl.TLSVersion.TLSv1_3}
_ASKED = {"none": ssl.CERT_NONE, "want": ssl.CERT_OPTIONAL, "need": ssl.CERT_REQUIRED}
_EPHEMERAL = ("kx-ecdhe", "kx-dhe")
"""OpenSSL's names of the key exchanges with forward secrecy. All suites of TLS 1.3 have it."""
_WEAK = {
    "EE_KEY_TOO_SMALL": ("weak_key", "a key in it is too short"),
    "CA_KEY_TOO_SMALL": ("weak_key", "a CA's key in it is too short"),
    "CA_MD_TOO_WEAK": ("weak_signature", "a certificate in it is signed with SHA-1 or MD5"),
}
_EXPORT_AGAIN = "restore the file, or export it again"
REISSUE = (
    "reissue the certificate with SHA-256 and a key of RSA 2048 or P-256; no setting relaxes this"
)

Stamp = tuple[tuple[int, ...], ...]


class TlsLog(Protocol):
    """A log of zkd/telemetry/logs/__init__.py, or one like it."""

    def info(self, event: str, /, **fields: Any) -> None: ...
    def warning(self, event: str, /, **fields: Any) -> None: ...


class _Following(ssl.SSLContext):
    """A listening context that gives each connection to its newest successor. A switch during the
    handshake would keep the first context's cache of sessions."""

    newest: Callable[[], ssl.SSLContext]

    def wrap_socket(self, *args: Any, **options: Any) -> ssl.SSLSocket:
        return ssl.SSLContext.wrap_socket(self.newest(), *args, **options)

    def wrap_bio(self, *args: Any, **options: Any) -> ssl.SSLObject:
        return ssl.SSLContext.wrap_bio(self.newest(), *args, **options)


def new_context(protocol: int, kind: type[ssl.SSLContext] = ssl.SSLContext) -> ssl.SSLContext:
    """A context in which every trusted certificate is a trust anchor, as in Java, and whose
    cipher suites have forward secrecy.

    By default OpenSSL requires a chain to end in a self-signed certificate. A store with only an
    issuing CA, or with single peers, would then admit nobody.
    """
    context = kind(protocol)
    context.verify_flags |= ssl.VerifyFlags.VERIFY_X509_PARTIAL_CHAIN
    require_forward_secrecy(context)
    return context


def require_forward_secrecy(context: ssl.SSLContext, configured: Iterable[str] = ()) -> None:
    """Remove a context's suites of TLS 1.2 that lack forward secrecy, and add the `configured`
    ones, which have IANA names. Whatever else the system's policy has disabled stays disabled."""
    names = [suite["name"] for suite in context.get_ciphers() if suite["kea"] in _EPHEMERAL]
    context.set_ciphers(":".join([*names, *split_suites(configured)[1]]))


def server_context(
    settings: StoreSettings,
    prefix: str,
    log: TlsLog | None = None,
    *,
    client_auth: str | None = None,
) -> ssl.SSLContext:
    """The context of a listening side; it follows its files by itself. `prefix`: what the keys of
    these settings begin with (`ssl.`), for errors. `client_auth`: none, want or need, if it is not
    to be the settings' own. Raises OperatorError."""
    return Stores(settings, prefix, log, client_auth=client_auth).server


def admin_context(config: Config, log: TlsLog | None = None) -> ssl.SSLContext | None:
    """The context of the admin server, if it accepts TLS. As in Apache ZooKeeper, it has the stores
    of the quorum port. Raises OperatorError."""
    if not (config.admin_force_https or config.admin_port_unification):
        return None
    asked = "need" if config.admin_need_client_auth else "none"
    return server_context(config.quorum_tls, "ssl.quorum.", log, client_auth=asked)


class Stores:
    """The contexts of one set of keys (`ssl.*`, `ssl.quorum.*`, `metricsProvider.ssl.*`)."""

    def __init__(
        self,
        settings: StoreSettings,
        prefix: str,
        log: TlsLog | None = None,
        *,
        client_auth: str | None = None,
        tickets: bool = False,
    ) -> None:
        """With `tickets`, the contexts of `accepting` issue session tickets. The caller must then
        check that the certificate of a resumed session has not expired."""
        self.settings = settings
        self.prefix = prefix
        self._log = log
        self._asked = _ASKED[client_auth or _client_auth(settings)]
        self._tickets = tickets
        self._forget_at = time.monotonic() + TICKET_KEYS_S
        self._lock = threading.Lock()
        self._look_at = 0.0
        self._stamp: Stamp = ()
        self._refused: Stamp = ()
        self._server: ssl.SSLContext | None = None
        self._newest: ssl.SSLContext | None = None
        self._client: ssl.SSLContext | None = None

    @property
    def server(self) -> ssl.SSLContext:
        """The listening context, always the same object. Its first use may raise OperatorError."""
        if self._server is None:
            self._stamp = self._stamp or stamp_of(self.settings)
            first = self._make(ssl.PROTOCOL_TLS_SERVER, _Following)
            assert isinstance(first, _Following)
            first.newest = self.accepting
            self._server = self._newest = first
        return self._server

    def accepting(self) -> ssl.SSLContext:
        """The context for the next connection: ask anew for each one."""
        self.look()
        if self._newest is None:
            self._stamp = self._stamp or stamp_of(self.settings)
            self._newest = self._make(ssl.PROTOCOL_TLS_SERVER)
        else:
            check = chain_check(self._newest)
            is_old = (self._tickets or check) and time.monotonic() >= self._forget_at
            if is_old or (check and check.forget_if_full()):
                self.forget_sessions()
        return self._newest

    def forget_sessions(self) -> None:
        """Make all tickets so far worthless. While the files are unusable there can be no new
        context, so the present one stops using tickets."""
        assert self._newest is not None
        self._forget_at = time.monotonic() + TICKET_KEYS_S
        try:
            self._newest = self._make(ssl.PROTOCOL_TLS_SERVER)
        except OperatorError as e:
            if self._log is not None:
                self._log.warning("tls.not_reloaded", **e.fields())
            self._newest.options |= ssl.OP_NO_TICKET
            self._newest.num_tickets = 0

    def client(self) -> ssl.SSLContext:
        """The context for the next connection: ask anew for each one."""
        self.look()
        if self._client is None:
            self._stamp = self._stamp or stamp_of(self.settings)
            self._client = self._make(ssl.PROTOCOL_TLS_CLIENT)
        return self._client

    def look(self, *, now: bool = False) -> bool:
        """Read the files again if they have changed; whether that was done. `now`: also if it is
        less than a second since the last time."""
        if not self._stamp or (time.monotonic() < self._look_at and not now):
            return False
        with self._lock:
            self._look_at = time.monotonic() + LOOK_EVERY_S
            stamp = stamp_of(self.settings)
            if stamp in (self._stamp, self._refused):
                return False
            try:
                server = self._make(ssl.PROTOCOL_TLS_SERVER) if self._newest else None
                client = self._make(ssl.PROTOCOL_TLS_CLIENT) if self._client else None
            except OperatorError as e:
                self._refused = stamp
                if self._log is not None:
                    self._log.warning("tls.not_reloaded", **e.fields())
                return False
            self._stamp, self._newest, self._client = stamp, server, client
        if self._log is not None:
            self._log.info("tls.reloaded", keys=f"{self.prefix}*")
        return True

    def check_keys(self) -> None:
        """Raise OperatorError if the settings do not suffice for listening. No file is read."""
        self._set_versions(new_context(ssl.PROTOCOL_TLS_SERVER))
        self._require_stores()

    def _require_stores(self) -> None:
        if self.settings.key_store_location is None:
            raise OperatorError(
                what="TLS requires a key and a certificate, but none is configured",
                where=f"{self.prefix}keyStore.location",
                mend="set it to a PEM, PKCS12 or JKS file; `zkd tls init` creates these files",
                code="missing_key",
            )
        if self._asked != ssl.CERT_NONE and self.settings.trust_store_location is None:
            raise OperatorError(
                what="clients must present a certificate, but no trusted CA is configured",
                where=f"{self.prefix}trustStore.location",
                mend="set it to the CA's certificate, or do not require certificates",
                code="missing_key",
            )

    def _make(self, protocol: int, kind: type[ssl.SSLContext] = ssl.SSLContext) -> ssl.SSLContext:
        context = new_context(protocol, kind)
        listening = protocol == ssl.PROTOCOL_TLS_SERVER
        self._set_versions(context)
        context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_CIPHER_SERVER_PREFERENCE
        if not self._tickets:
            context.options |= ssl.OP_NO_TICKET
        identity = key_store(self.settings, self.prefix)
        if identity is not None:
            load_identity(context, identity)
        if listening:
            self._require_stores()
            context.num_tickets = int(self._tickets)
            context.verify_mode = self._asked
        else:
            checked = getattr(self.settings, "hostname_verification", True)
            context.check_hostname = bool(checked)
        if context.verify_mode != ssl.CERT_NONE:
            self._load_trusted(context)
        return context

    def _set_versions(self, context: ssl.SSLContext) -> None:
        key = f"{self.prefix}enabledProtocols"
        wanted = self.settings.enabled_protocols or tuple(_VERSIONS)
        versions = [_VERSIONS[name] for name in wanted if name in _VERSIONS]
        if not versions:
            raise OperatorError(
                what=f"none of these protocols is still supported: {', '.join(wanted)}",
                where=key,
                mend="set it to TLSv1.3,TLSv1.2",
                code="unsupported",
            )
        new, old = split_suites(self.settings.ciphersuites)
        if new and not old:
            versions = [ssl.TLSVersion.TLSv1_3]
        if old and not new:
            versions = [ssl.TLSVersion.TLSv1_2]
        context.minimum_version, context.maximum_version = min(versions), max(versions)
        if old:
            try:
                context.set_ciphers(":".join(old))
            except ssl.SSLError:
                raise OperatorError(
                    what=f"OpenSSL supports none of these cipher suites: {', '.join(old)}",
                    where=f"{self.prefix}ciphersuites",
                    mend="remove the key, or choose from `openssl ciphers -stdname`",
                    code="unsupported",
                ) from None
            known = {cipher["name"] for cipher in context.get_ciphers()}
            if self._log is not None and not known.issuperset(old):
                unknown = [name for name in old if name not in known]
                self._log.warning("tls.unknown_ciphers", key=f"{self.prefix}*", names=unknown)

    def _load_trusted(self, context: ssl.SSLContext) -> None:
        trusted = trust_store(self.settings, self.prefix)
        if trusted is None:
            context.load_default_certs()
            return
        pem = read_trusted(trusted)
        with in_memory(pem) as path:
            try:
                context.load_verify_locations(cafile=path)
            except ssl.SSLError as e:
                what = f"{trusted.key}: OpenSSL cannot read a certificate or a revocation list: {e}"
                raise OperatorError(
                    what, str(trusted.path), _EXPORT_AGAIN, code="invalid_store"
                ) from None
        distinguish_namesakes(context)
        if isinstance(self.settings, TlsSettings):  # the metrics port has no key `crl`
            if not self.settings.crl:
                return
            context.verify_flags |= ssl.VerifyFlags.VERIFY_CRL_CHECK_LEAF
        apply_lists(context, pem, str(trusted.path))


def apply_lists(context: ssl.SSLContext, pem: bytes, file: str) -> None:
    """Make a context refuse what the revocation lists of a file name. Raises OperatorError."""
    try:
        refuse_revoked(context, pem)
    except ValueError as error:
        raise OperatorError(str(error), file, _EXPORT_AGAIN, code="invalid_store") from None


def _client_auth(settings: StoreSettings) -> str:
    if isinstance(settings, TlsSettings):
        return settings.client_auth
    if isinstance(settings, MetricsTlsSettings):
        if settings.need_client_auth:
            return "need"
        return "want" if settings.want_client_auth else "none"
    return "none"


def stamp_of(settings: StoreSettings) -> Stamp:
    """What tells one state of a set's files from another. It includes the permissions, so that an
    unreadable file is read again after a chown or a chmod."""
    stores = (settings.key_store_location, settings.trust_store_location)
    passwords = (settings.key_store_password_path, settings.trust_store_password_path)
    return tuple(map(_stamp, stores + passwords))


def _stamp(path: Path | None) -> tuple[int, ...]:
    if path is None:
        return ()
    try:
        seen = path.stat()
    except OSError:
        return ()
    return seen.st_mtime_ns, seen.st_size, seen.st_ino, seen.st_mode, seen.st_uid, seen.st_gid


@contextmanager
def in_memory(data: bytes) -> Iterator[str]:
    """The name of a file that holds this and is on no disk: OpenSSL's loaders want names."""
    fd = syscalls.memory_file("tls")
    try:
        os.write(fd, data)
        yield f"/proc/self/fd/{fd}"
    finally:
        os.close(fd)


def load_identity(context: ssl.SSLContext, store: StoreFile) -> None:
    """Load the key and certificate of a key store. Raises OperatorError."""
    pem, password = read_identity(store)
    with in_memory(pem) as path:
        try:
            context.load_cert_chain(path, password=lambda: password)
        except ssl.SSLError as e:
            raise _unusable(store, e) from None


def _unusable(store: StoreFile, e: ssl.SSLError) -> OperatorError:
    if e.reason == "KEY_VALUES_MISMATCH":
        what = "the key does not match the first certificate in the file"
        mend, code = "put that certificate first", "key_mismatch"
    elif e.reason in _WEAK:
        (code, what), mend = _WEAK[e.reason], REISSUE
    elif b"ENCRYPTED" in read_identity(store)[0]:
        what, mend = "the password does not decrypt the key", store.password_advice()
        code = "store_unreadable"
    else:
        what, mend, code = f"OpenSSL cannot use it: {e}", _EXPORT_AGAIN, "invalid_store"
    return OperatorError(f"{store.key}: {what}", str(store.path), mend, code=code)


TLS_1_3 = ("TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256", "TLS_AES_128_GCM_SHA256")
"""The cipher suites of TLS 1.3, which have the same names in Java and in OpenSSL."""

_SUITE = re.compile(r"TLS_(?P<exchange>\w+)_WITH_(?P<cipher>\w+?)_(?P<mac>SHA\d*|MD5|CCM(?:_8)?)")


def openssl_name(iana: str) -> str:
    """`TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256` is `ECDHE-RSA-AES128-GCM-SHA256`. What follows no
    rule of IANA's is returned as it is: it may be OpenSSL's name already."""
    match = _SUITE.fullmatch(iana)
    if match is None:
        return iana
    cipher = re.sub(r"(AES|CAMELLIA|ARIA)_(\d+)", r"\1\2", match["cipher"])
    cipher = cipher.removesuffix("_CBC").replace("3DES_EDE", "DES_CBC3")
    mac = match["mac"]
    if cipher.startswith("CHACHA20"):
        mac = ""  # OpenSSL leaves it out
    exchange = "" if match["exchange"] == "RSA" else match["exchange"]
    parts = (part for part in (exchange, cipher, mac) if part)
    return "-".join(parts).replace("_", "-").replace("CCM-8", "CCM8")


def split_suites(names: Iterable[str]) -> tuple[list[str], list[str]]:
    """Suites of TLS 1.3, and those of older versions by OpenSSL's names."""
    given = list(names)
    new = [name for name in given if name in TLS_1_3]
    return new, [openssl_name(name) for name in given if name not in TLS_1_3]


@dataclass(frozen=True)
class Set:
    """One set of stores, and what its own certificate must stand for. `prefix`: what its keys in
    the configuration begin with."""

    prefix: str
    settings: StoreSettings
    hosts: tuple[str, ...] = ()
    mutual: bool = False
    """Whether those of the set connect to each other."""
    requires_lists: bool = False
    """Whether peers are refused unless their CA has a valid revocation list."""


def sets_of(config: Config) -> list[Set]:
    """The sets that a server uses: none without TLS."""
    sets = []
    if serves_tls(config):
        required = config.client_tls.crl and config.client_tls.client_auth != "none"
        sets.append(Set("ssl.", config.client_tls, requires_lists=required))
    between = config.ssl_quorum or config.port_unification
    admin = config.admin_force_https or config.admin_port_unification
    if between or (admin and config.admin_enable_server):
        line = config.membership.servers.get(config.my_id or 0)
        is_verified = between and config.quorum_tls.hostname_verification
        places = line.addresses if line and is_verified else ()
        hosts = tuple(place.host for place in places if not _is_wildcard(place.host))
        required = config.quorum_tls.crl and (between or config.admin_need_client_auth)
        sets.append(
            Set("ssl.quorum.", config.quorum_tls, hosts, mutual=between, requires_lists=required)
        )
    if config.metrics_https_port > 0:
        sets.append(Set("metricsProvider.ssl.", config.metrics_tls))
    return sets


def _is_wildcard(host: str) -> bool:
    address = parse_ip(host)
    return address is not None and address.is_unspecified
