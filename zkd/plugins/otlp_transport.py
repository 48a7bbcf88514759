"""The HTTP transport of the OTLP exporters: zkd's rules for TLS, and why a request has failed."""

from __future__ import annotations

import ssl
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import requests
from google.protobuf.message import DecodeError  # type: ignore[import-untyped]
from google.rpc.status_pb2 import Status  # type: ignore[import-untyped]
from requests.adapters import HTTPAdapter

from zkd.base.escape import printable
from zkd.base.system import textfiles
from zkd.config.redaction import CONCEALED
from zkd.config.tls.contexts import in_memory, new_context
from zkd.config.tls.handshakes import refuse_revoked
from zkd.config.tls.issuers import distinguish_namesakes

REASON_MAX: Final = 300
"""The characters of a collector's explanation that the log shows. It may be a whole page."""


class Transport(HTTPAdapter):
    """Sends the requests of one exporter. `problem` says why the last one has failed, or is "".

    The contexts of urllib3 have rules that differ between versions of Python.
    """

    def __init__(self, ca_file: str | None) -> None:
        """Without `ca_file`, the system's CAs are trusted."""
        super().__init__()
        self._ca_file = ca_file
        self._ca: bytes | None = None
        self._context: ssl.SSLContext | None = None
        self.problem = ""
        self.body = b""
        """The last response, if it is a protobuf message."""

    def session(self) -> requests.Session:
        """Return a session that uses this transport."""
        session = requests.Session()
        session.trust_env = False  # REQUESTS_CA_BUNDLE and ~/.netrc would override the settings
        session.mount("http://", self)
        session.mount("https://", self)
        return session

    def send(self, request: Any, *args: Any, **options: Any) -> requests.Response:
        options |= {"verify": True, "proxies": requests.utils.get_environ_proxies(request.url)}
        try:
            if request.url.startswith("https:"):
                self._follow_ca_file()
            response = super().send(request, *args, **options)
            content = response.content
        except OSError as error:
            by_proxy = isinstance(error, requests.exceptions.ProxyError)
            self.problem = "the proxy has failed: " * by_proxy + shortened(str(_origin_of(error)))
            raise
        self.body = content if "protobuf" in response.headers.get("Content-Type", "") else b""
        # The SDK takes a redirect for success, although it does not follow it.
        self.problem = "" if response.status_code < 300 else self._refusal(response)
        return response

    def cert_verify(self, conn: Any, url: str, verify: Any, cert: Any) -> None:
        """Prepare the pool of connections `conn`. `requests` calls this before each request."""
        super().cert_verify(conn, url, verify, cert)
        if conn.scheme == "https":
            conn.ca_certs = conn.ca_cert_dir = None  # urllib3 would add them to the context
            conn.conn_kw["ssl_context"] = self._context

    def _follow_ca_file(self) -> None:
        """Make the context, at first and whenever the file has changed. Raises OSError."""
        try:
            ca = Path(self._ca_file).read_bytes() if self._ca_file else None
            if self._context is None or ca != self._ca:
                self._context, self._ca = _trusting(ca), ca
                self.close()  # a pooled connection keeps its context
        except (OSError, ValueError) as error:
            why = getattr(error, "strerror", None) or error
            raise OSError(f"the CA certificate {self._ca_file} cannot be used: {why}") from None

    def _refusal(self, response: requests.Response) -> str:
        text = ""
        if response.headers.get("Content-Type", "").startswith("text/plain"):
            text = response.text
        with suppress(DecodeError):  # OTLP explains a failure with a Status message
            text = text or Status.FromString(self.body).message
        status = f"HTTP status {response.status_code} {response.reason}".strip()
        return shortened(f"{status}: {text.strip()}" if text else status)


def shortened(text: str) -> str:
    """Return the text of a collector or a library as one short line without secrets."""
    return printable(CONCEALED.text(text)[:REASON_MAX])


def _origin_of(error: BaseException) -> BaseException:
    """Return the first error of a chain. The later ones quote the URL, which may have secrets."""
    while earlier := error.__cause__ if error.__suppress_context__ else error.__context__:
        error = earlier
    return error


def _trusting(pem: bytes | None) -> ssl.SSLContext:
    context = new_context(ssl.PROTOCOL_TLS_CLIENT)
    context.post_handshake_auth = True  # a proxy in front of the collector may ask late
    if pem is None:
        context.load_default_certs()
        return context
    pem = textfiles.pem(pem)
    with in_memory(pem) as copy:
        context.load_verify_locations(copy)
    refuse_revoked(context, pem)
    distinguish_namesakes(context)
    return context
