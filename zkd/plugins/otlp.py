"""Public: the resource and the connection of an OTLP exporter. Requires the `otlp` extra."""

from __future__ import annotations

import logging
import os
import socket
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

from opentelemetry.sdk.resources import OTELResourceDetector, Resource
from opentelemetry.util.re import parse_env_headers

from zkd.config.redaction import hide
from zkd.plugins.api import INSTANCE, SERVER_ID, Config
from zkd.plugins.otlp_transport import Transport, shortened

__all__ = ["Connection", "resource"]


def resource(config: Config, attributes: str) -> Resource:
    """Return the server's resource. The `attributes` setting overrides the OTEL_* variables."""
    host = socket.gethostname()
    own: dict[str, str | int] = {"service.name": "zkd", "host.name": host}
    own["service.instance.id"] = config.get(INSTANCE, host)
    if SERVER_ID in config:
        own["zookeeper.server.id"] = int(config[SERVER_ID])
    pairs = (part.partition("=") for part in attributes.split(","))
    given = {key.strip(): value.strip() for key, _, value in pairs if value}
    return Resource(own).merge(OTELResourceDetector().detect()).merge(Resource(given))


class _LastMessage(logging.Handler):
    """Keeps the last message of the SDK, which logs why an export has failed instead of raising."""

    text = ""

    def emit(self, record: logging.LogRecord) -> None:
        self.text = record.getMessage()


class Connection:
    """The arguments for an SDK exporter, and the collector's last response.

    The SDK ignores the response body, in which a collector can reject part of a request.
    """

    def __init__(self, own: Mapping[str, str], signal: str) -> None:
        """Read the plugin settings `own` for `signal` (metrics or traces). Raises ValueError."""
        endpoint = own.get("endpoint", "").strip()
        certificate = (
            own.get("certificate", "").strip()
            or os.environ.get(f"OTEL_EXPORTER_OTLP_{signal.upper()}_CERTIFICATE")
            or os.environ.get("OTEL_EXPORTER_OTLP_CERTIFICATE")
        )
        self.arguments: dict[str, Any] = {
            "endpoint": _with_path(endpoint, signal) if endpoint else None,
            "headers": dict(parse_env_headers(own.get("headers", ""), liberal=True)) or None,
            "certificate_file": certificate,
        }
        self._collector = hide(endpoint) or "the collector"
        self._transport = Transport(certificate)
        self._logged = _LastMessage()
        # A credential provider of the SDK brings its own session.
        if not any(name.endswith("_CREDENTIAL_PROVIDER") for name in os.environ if "OTEL" in name):
            self.arguments["session"] = self._transport.session()

    def export(self, exporter: Any, data: Any, message: Any, things: str) -> None:
        """Send `data` with an SDK exporter that was made from `arguments`, and call `check_answer`.

        Raises ConnectionError, with the reason, unless the collector has accepted everything.
        """
        log = logging.getLogger(type(exporter).__module__)
        log.handlers, log.propagate = [self._logged], False
        log.setLevel(logging.WARNING)
        self._logged.text = self._transport.problem = ""
        try:
            is_sent = exporter.export(data).name == "SUCCESS"
        except OSError as error:  # older releases of the SDK raise
            is_sent, self._logged.text = False, str(error)
        if self._transport.problem or not is_sent:
            why = self._transport.problem or shortened(self._logged.text)
            raise ConnectionError(f"{self._collector} did not accept the {things}: {why}")
        self.check_answer(message, things)

    def check_answer(self, message: Any, things: str) -> None:
        """Raise ConnectionError if the last response, parsed as `message`, rejects any `things`."""
        body, self._transport.body = self._transport.body, b""
        partial = message.FromString(body).partial_success
        if rejected := getattr(partial, f"rejected_{things.replace(' ', '_')}"):
            what = f"the collector rejected {rejected} {things}: {shortened(partial.error_message)}"
            raise ConnectionError(what)


def _with_path(endpoint: str, signal: str) -> str:
    """Return the URL, adding the signal's OTLP path if it has no path. Raises ValueError."""
    url = urlsplit(endpoint)
    if url.scheme not in ("http", "https") or not url.hostname:
        example = f"http://HOST:4318/v1/{signal}"
        raise ValueError(f"plugin.{signal}.otlp.endpoint is not a URL like {example}")
    return endpoint if url.path.strip("/") else url._replace(path=f"/v1/{signal}").geturl()
