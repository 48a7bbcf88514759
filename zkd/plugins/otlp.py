"""Public: the resource and the connection of an OTLP exporter. Requires the `otlp` extra."""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

import requests
from opentelemetry.sdk.resources import OTELResourceDetector, Resource
from opentelemetry.util.re import parse_env_headers

from zkd.plugins.api import INSTANCE, SERVER_ID, Config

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


class Connection:
    """The arguments for an SDK exporter, and the collector's last response.

    The SDK ignores the response body, in which a collector can reject part of a request.
    """

    def __init__(self, own: Mapping[str, str], signal: str) -> None:
        """Read the plugin settings `own` for `signal` (metrics or traces). Raises ValueError."""
        endpoint = own.get("endpoint", "").strip()
        self.arguments: dict[str, Any] = {
            "endpoint": _with_path(endpoint, signal) if endpoint else None,
            "headers": dict(parse_env_headers(own.get("headers", ""), liberal=True)) or None,
            "certificate_file": own.get("certificate"),
        }
        self._body = b""
        # A credential provider of the SDK brings its own session.
        if not any(name.endswith("_CREDENTIAL_PROVIDER") for name in os.environ if "OTEL" in name):
            session = self.arguments["session"] = requests.Session()
            session.hooks["response"].append(self._keep)

    def _keep(self, response: requests.Response, **_: Any) -> None:
        is_protobuf = "protobuf" in response.headers.get("Content-Type", "")
        self._body = response.content if is_protobuf else b""

    def check_answer(self, message: Any, things: str) -> None:
        """Raise ConnectionError if the last response, parsed as `message`, rejects any `things`."""
        body, self._body = self._body, b""
        partial = message.FromString(body).partial_success
        if rejected := getattr(partial, f"rejected_{things.replace(' ', '_')}"):
            what = f"the collector rejected {rejected} {things}: {partial.error_message}"
            raise ConnectionError(what)


def _with_path(endpoint: str, signal: str) -> str:
    """Return the URL, adding the signal's OTLP path if it has no path. Raises ValueError."""
    url = urlsplit(endpoint)
    if url.scheme not in ("http", "https") or not url.hostname:
        example = f"http://HOST:4318/v1/{signal}"
        raise ValueError(f"plugin.{signal}.otlp.endpoint is not a URL like {example}")
    return endpoint if url.path.strip("/") else url._replace(path=f"/v1/{signal}").geturl()
