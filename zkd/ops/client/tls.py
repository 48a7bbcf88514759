"""TLS for all connections of commands: one context, and host name verification."""

from __future__ import annotations

import re
import socket
import ssl
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from zkd.base.errors import OperatorError
from zkd.base.system import textfiles
from zkd.config import Config
from zkd.config.tls.names import common_names, stands_for, without_root

NO_CHECK: Final = "--no-hostname-verification"
_CERTIFICATE: Final = re.compile(rb"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", re.S)
_NAMES_SHOWN: Final = 10


class WrongHost(OSError):
    """The server's certificate is trusted, but it was issued for another host."""


class Tls:
    """The client's side of TLS.

    The context has the same rules for certificates as the server's contexts;
    `ssl.create_default_context` adds rules that differ between versions of Python.
    """

    def __init__(
        self,
        ca: str | None = None,
        cert: str | None = None,
        *,
        verifies_host: bool = True,
        config: Config | None = None,
    ) -> None:
        """`config` supplies the files that are not given. Raises OperatorError."""
        from zkd.config.tls.contexts import apply_lists, new_context
        from zkd.config.tls.issuers import distinguish_namesakes

        self.context = new_context(ssl.PROTOCOL_TLS_CLIENT)
        self.context.check_hostname = False  # `check` does it, and knows the members' names
        self._verifies_host = verifies_host
        self._names: dict[tuple[str, int], tuple[str, ...]] = {}
        self._own: bytes | None = None
        if ca is not None:
            mend = "specify a PEM file with the CA certificate"
            apply_lists(self.context, _load(self.context.load_verify_locations, ca, mend), ca)
        elif config is None or cert is not None or not config.client_tls.trust_store_location:
            self.context.load_default_certs()
        if cert is not None:
            mend = "specify one PEM file that contains both the key and its certificate"
            _load(self.context.load_cert_chain, cert, mend)
        if config is not None:
            self._take_stores(config, trust=ca is None, identity=cert is None)
        if ca is not None or config is not None:
            distinguish_namesakes(self.context)

    def _take_stores(self, config: Config, *, trust: bool, identity: bool) -> None:
        from zkd.config.tls.contexts import apply_lists, load_identity, require_forward_secrecy
        from zkd.config.tls.stores import key_store, read_identity, read_trusted, trust_store

        settings = config.client_tls
        require_forward_secrecy(self.context, settings.ciphersuites)
        chain: list[bytes] = []
        with suppress(OperatorError):  # other users cannot read the key store
            if own := key_store(settings, "ssl."):
                chain = _certificates(read_identity(own)[0])
        if chain and not config.servers:
            self._own = chain[0]
        try:
            if trust:
                trusted = trust_store(settings, "ssl.")
                pem = read_trusted(trusted) if trusted else b""
                for certificate in chain + _certificates(pem):
                    self.context.load_verify_locations(cadata=certificate)
                if trusted and settings.crl:
                    own_pem = "".join(map(ssl.DER_cert_to_PEM_cert, chain)).encode()
                    apply_lists(self.context, own_pem + pem, str(trusted.path))
            if identity and settings.client_auth == "need" and (own := key_store(settings, "ssl.")):
                load_identity(self.context, own)
        except OperatorError as error:
            mend = "run the command as the server's user, or specify --profile, or --ca and --cert"
            raise OperatorError(error.what, error.where, mend, code=error.code) from None

    def expect(self, host: str, port: int, names: Iterable[str]) -> None:
        """Also accept these names at an address: the names in the member's server line."""
        self._names[host.lower(), port] = tuple(names)

    def wrap(self, plain: socket.socket, host: str, port: int) -> ssl.SSLSocket:
        """Do the handshake and check the name, before anything is sent. Raises OSError."""
        connection = self.context.wrap_socket(plain, server_hostname=without_root(host))
        try:
            self.check(connection, host, port)
        except WrongHost:
            connection.close()
            raise
        return connection

    def check(self, connection: ssl.SSLSocket | ssl.SSLObject, host: str, port: int) -> None:
        """Raise WrongHost unless the certificate belongs to the server at this address.

        A standalone server has no server line. It is recognized by the certificate of its CONFIG.
        """
        if not self._verifies_host or connection.getpeercert(binary_form=True) == self._own:
            return
        certificate: dict[str, Any] = connection.getpeercert() or {}
        wanted = dict.fromkeys((*self._names.get((host.lower(), port), ()), host))
        if any(stands_for(certificate, name) for name in wanted):
            return
        alternatives = certificate.get("subjectAltName", ())
        names = [name for kind, name in alternatives if kind in ("DNS", "IP Address")]
        shown = ", ".join((names or common_names(certificate))[:_NAMES_SHOWN]) or "no host"
        raise WrongHost(
            0,
            f"the server's certificate is for {shown}, not for {' or '.join(wanted)}: connect "
            f"with a name in the certificate, or specify {NO_CHECK}",
        )


def _load(load: Callable[[str], None], file: str, mend: str) -> bytes:
    """Load a PEM file of any editor into OpenSSL, and return its text. Raises OperatorError."""
    from zkd.config.tls.contexts import in_memory

    try:
        pem = textfiles.pem(Path(file).read_bytes())
        with in_memory(pem) as copy:
            load(copy)
    except OSError as error:
        what = f"TLS cannot use these files: {error.strerror or error}"
        raise OperatorError(what, file, mend, code="invalid_store") from None
    return pem


def _certificates(pem: bytes) -> list[bytes]:
    return [
        ssl.PEM_cert_to_DER_cert(block.decode("latin-1")) for block in _CERTIFICATE.findall(pem)
    ]
