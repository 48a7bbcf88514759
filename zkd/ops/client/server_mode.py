"""`zkServer.sh status`: asks the client port for the mode, whoever has started the server."""

from __future__ import annotations

from dataclasses import dataclass

from zkd.base.errors import OperatorError
from zkd.config import Config, ConfigError, Examination
from zkd.ops.client.addresses import ANY_HOST, joined
from zkd.ops.client.java_client import JavaClient
from zkd.ops.client.tls import Tls
from zkd.ops.client.words import ask, values_in

WITHIN_S = 5.0


@dataclass(frozen=True, slots=True)
class Port:
    """A client port. `config` is None if the configuration has errors."""

    host: str
    number: int
    secure: bool
    config: Config | None


def client_port(examined: Examination) -> Port:
    """Return the plain client port, or else the secure one. Raises OperatorError.

    A configuration with errors still gives the ports in its keys: the file may have been edited
    since the start, and a monitoring user cannot read the files in dataDir.
    """
    config, raw = examined.config, examined.raw
    for secure, key in ((False, "clientPort"), (True, "secureClientPort")):
        if config is None:
            text = raw.get(key, "")
            host, number = raw.get(f"{key}Address", ""), int(text) if text.isdecimal() else 0
        elif secure:
            host, number = config.secure_listen_address, config.secure_listen_port
        else:
            host, number = config.listen_address, config.listen_port
        if 0 < number < 65536:
            return Port(
                "localhost" if host in ANY_HOST else host.strip("[]"), number, secure, config
            )
    if config is None:
        raise ConfigError(examined.errors, "the configuration")
    raise OperatorError("the server has no client port", str(config.source), "set clientPort")


def mode(port: Port, client: JavaClient) -> str:
    """Return the mode that `srvr` reports. Raises OperatorError if the server does not serve."""
    address = joined(port.host, port.number)
    tls = _tls(port, client) if port.secure else None
    try:
        answer = ask(port.host, port.number, "srvr", WITHIN_S, tls)
    except OSError as error:
        raise OperatorError(str(error.strerror or error), address) from None
    if found := values_in(answer, ":").get("Mode"):
        return found
    raise OperatorError(" ".join(answer.split())[:500] or "the connection was closed", address)


def _tls(port: Port, client: JavaClient) -> Tls:
    """TLS with the client's stores, or else with the server's own stores."""
    config = port.config
    tls = client.tls() if client.has_stores or config is None else Tls(config=config)
    if config is not None and config.my_id is not None and config.my_id in config.servers:
        names = (one.host for one in config.servers[config.my_id].addresses)
        tls.expect(port.host, port.number, names)
    return tls
