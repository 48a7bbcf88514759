"""Makes OpenSSL choose among trusted CAs of one name by their signatures, as Java does.

OpenSSL takes the first CA whose name and key identifier fit, and never tries another. A certificate
without an authority key identifier is therefore refused if a namesake of its CA comes first. The
store's `check_issued` function decides which CA fits. The ssl module cannot set that function, so
this module calls the library. The function only rejects candidates: OpenSSL still verifies the
chain that results.

This does not work if Python is later than those in TESTED_PYTHONS, is a free-threaded or debug
build, or is linked statically with OpenSSL. The certificates may then need that identifier, and
`zkd tls check` warns. Revocation lists of such CAs always need it.
"""

from __future__ import annotations

import _ssl
import ctypes
import ssl
import sys
from ctypes import c_char_p, c_int, c_void_p
from functools import cache
from typing import Any, Final

TESTED_PYTHONS: Final = ("3.14", "3.15")
"""The versions of CPython on which tests/project/installs/test_issuers.py runs this module. Another
build may have another layout of its objects, and a wrong address would crash the process."""
_CheckIssued: Final = ctypes.CFUNCTYPE(c_int, c_void_p, c_void_p, c_void_p)
"""X509_STORE_CTX_check_issued_fn. Its arguments are a verification, a certificate and a CA."""
_SIGNATURES: Final[dict[str, tuple[Any, ...]]] = {
    "ERR_pop_to_mark": (c_int,),
    "ERR_set_mark": (c_int,),
    "OpenSSL_version": (c_char_p, c_int),
    "SSL_CTX_get_cert_store": (c_void_p, c_void_p),
    "X509_STORE_CTX_free": (None, c_void_p),
    "X509_STORE_CTX_get_check_issued": (_CheckIssued, c_void_p),
    "X509_STORE_CTX_init": (c_int, c_void_p, c_void_p, c_void_p, c_void_p),
    "X509_STORE_CTX_new": (c_void_p,),
    "X509_STORE_set_check_issued": (None, c_void_p, _CheckIssued),
    "X509_get0_pubkey": (c_void_p, c_void_p),
    "X509_verify": (c_int, c_void_p, c_void_p),
}
"""The types of each function's result and arguments."""
_checks: Final[list[Any]] = []
"""Keeps the `check_issued` function alive, also if two threads have created one each."""


def distinguish_namesakes(context: ssl.SSLContext) -> None:
    """Make a context accept the peers of all its CAs, also of CAs that share a name. Call this
    after the CAs are loaded. It has no effect unless `can_distinguish` is true."""
    if not _may_have_namesakes(context) or (library := _library()) is None:
        return
    # The SSL_CTX is the first field of CPython's PySSLContext (Modules/_ssl.c).
    native = c_void_p.from_address(id(context) + object.__basicsize__)
    library.X509_STORE_set_check_issued(library.SSL_CTX_get_cert_store(native), _check(library))


def can_distinguish() -> bool:
    """Return whether this Python is tested, and gives access to its OpenSSL."""
    return _library() is not None


def _may_have_namesakes(context: ssl.SSLContext) -> bool:
    try:
        cas = context.get_ca_certs()
    except ValueError, ssl.SSLError:  # Python cannot decode a field that OpenSSL ignores
        return True
    return len({"".join(repr(ca["subject"]).casefold().split()) for ca in cas}) < len(cas)


@cache
def _library() -> ctypes.PyDLL | None:
    """Return the OpenSSL of the ssl module; None if this Python is not tested, or has linked it
    with hidden symbols."""
    version = f"{sys.version_info.major}.{sys.version_info.minor}{sys.abiflags}"
    if sys.implementation.name != "cpython" or version not in TESTED_PYTHONS:
        return None
    try:
        library = ctypes.PyDLL(getattr(_ssl, "__file__", None))
        for name, (result, *arguments) in _SIGNATURES.items():
            function = getattr(library, name)
            function.restype, function.argtypes = result, arguments
    except OSError, AttributeError:
        return None
    return library if library.OpenSSL_version(0).decode() == ssl.OPENSSL_VERSION else None


def _check(library: ctypes.PyDLL) -> Any:
    """Return a `check_issued` function that is never freed. It requires a valid signature in
    addition to OpenSSL's own conditions."""
    if not _checks:
        blank = library.X509_STORE_CTX_new()
        if not blank or not library.X509_STORE_CTX_init(blank, None, None, None):
            raise MemoryError
        fits = library.X509_STORE_CTX_get_check_issued(blank)
        library.X509_STORE_CTX_free(blank)

        def has_issued(verification: int, certificate: int, ca: int) -> bool:
            if not fits(verification, certificate, ca):
                return False
            library.ERR_set_mark()  # an error in the queue would fail the handshake
            is_signed: bool = library.X509_verify(certificate, library.X509_get0_pubkey(ca)) == 1
            library.ERR_pop_to_mark()
            return is_signed

        _checks.append(_CheckIssued(has_issued))
    return _checks[0]
