"""Makes a context's handshakes fail if any certificate of the peer's chain is revoked.

OpenSSL's VERIFY_CRL_CHECK_CHAIN cannot do this. In OpenSSL 3.0 it refuses every chain whose anchor
is an issuing CA, and later sources do not check the anchor (`revocation_check_end`). It also
refuses all peers if the root's list is missing. The ssl module has no callback for verification, so
the check is the last step of `do_handshake`, and the peer gets no alert.
"""

from __future__ import annotations

import hashlib
import ssl
from typing import Any, Final

from zkd.base import budget

_DIGEST_BYTES: Final = 128
"""The memory for one digest in a set."""
ADMITTED_MAX = budget.TLS_PEERS.of(budget.SMALL_BUDGET) // _DIGEST_BYTES
_ATTRIBUTE: Final = "zkd_chain_check"


def has_lists(pem: bytes) -> bool:
    """Whether a PEM text contains a revocation list."""
    return b"-----BEGIN X509 CRL-----" in pem


def refuse_revoked(context: ssl.SSLContext, pem: bytes) -> None:
    """Make a context refuse peers whose chain has a certificate that a revocation list in `pem`
    names. A missing or expired list refuses nobody else. Raises ValueError for an unreadable list.
    """
    if has_lists(pem):
        setattr(context, _ATTRIBUTE, _ChainCheck(pem))
        context.sslobject_class = _CheckedObject
        context.sslsocket_class = _CheckedSocket


def chain_check(context: ssl.SSLContext) -> _ChainCheck | None:
    """Return the check that `refuse_revoked` has given a context, if any."""
    return getattr(context, _ATTRIBUTE, None)


class _ChainCheck:
    def __init__(self, pem: bytes) -> None:
        from zkd.config.tls.revocation import Revocations  # cryptography is slow to import

        self._revocations = Revocations(pem)
        self._admitted: set[bytes] = set()
        """The digests of the peers' certificates that have passed. A resumed session has no chain,
        and OpenSSL issues its ticket before the check, also to a peer that then fails."""

    def forget_if_full(self) -> bool:
        """Forget the admitted peers if they exceed their bound, and return whether they did."""
        is_full = len(self._admitted) > ADMITTED_MAX
        if is_full:
            self._admitted.clear()
        return is_full

    def refusal(self, connection: Any) -> str:
        """Return why the peer of a finished handshake is refused, or ""."""
        presented = connection.getpeercert(binary_form=True)
        if presented is None:
            return ""
        digest = hashlib.sha256(presented).digest()
        if connection.session_reused:
            return "" if digest in self._admitted else "the resumed session was not admitted"
        # The public method gives no serial numbers.
        for certificate in connection._sslobj.get_verified_chain():
            serial = int(certificate.get_info()["serialNumber"], 16)
            if reason := self._revocations.refusal(serial, certificate.public_bytes().encode()):
                return reason
        self._admitted.add(digest)
        return ""


def _verify(connection: ssl.SSLObject | ssl.SSLSocket) -> None:
    check = chain_check(connection.context)
    if check is not None and (reason := check.refusal(connection)):
        error = ssl.SSLCertVerificationError(
            ssl.SSL_ERROR_SSL, f"certificate verify failed: {reason}"
        )
        error.library, error.reason = "SSL", "CERTIFICATE_VERIFY_FAILED"
        error.verify_code, error.verify_message = 23, reason  # X509_V_ERR_CERT_REVOKED
        raise error


class _CheckedObject(ssl.SSLObject):
    """Its user must call `do_handshake`, as asyncio and uvloop do. Reads then cost nothing more."""

    def do_handshake(self) -> None:
        super().do_handshake()
        _verify(self)


class _CheckedSocket(ssl.SSLSocket):
    """OpenSSL would also do the handshake within the first read or write, without the check."""

    _is_checked = False

    def do_handshake(self, block: bool = False) -> None:
        super().do_handshake(block)
        _verify(self)
        self._is_checked = True

    def _require_check(self) -> None:
        if not self._is_checked and getattr(self, "_sslobj", None) is not None:
            self.do_handshake()

    def read(self, *args: Any, **options: Any) -> Any:
        self._require_check()
        return super().read(*args, **options)

    def write(self, data: Any) -> int:
        self._require_check()
        return super().write(data)

    def send(self, data: Any, flags: int = 0) -> int:
        self._require_check()
        return super().send(data, flags)
