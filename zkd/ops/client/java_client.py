"""The TLS and SASL settings of Apache ZooKeeper's Java client, as zkCli takes them from -D options
and from the file of -client-configuration. The keys are in ZooKeeper's Programmer's Guide."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from zkd.base.errors import OperatorError, os_errors_as
from zkd.base.sasl import gss, jaas
from zkd.base.sasl.java_properties import JAAS_FILE
from zkd.config import Config, ConfigError, Examination, keys, properties
from zkd.config.jaas_lines import plain_path
from zkd.config.sections.security import TlsSettings
from zkd.config.tls.contexts import in_memory, load_identity
from zkd.config.tls.handshakes import chain_check
from zkd.config.tls.stores import key_store, read_trusted, trust_store
from zkd.ops.client.access import Access
from zkd.ops.client.addresses import ANY_HOST, joined
from zkd.ops.client.login import SERVICE
from zkd.ops.client.profile import Warn
from zkd.ops.client.tls import Tls
from zkd.ops.client.words import ask, parse_srvr

_NOT_APPLIED = ("ssl.ocsp", "ssl.enabledProtocols", "ssl.ciphersuites")


def read_properties(file: Path) -> dict[str, str]:
    """Return the properties in a file, without the prefix `zookeeper.`. Raises OperatorError."""
    mend = "specify a file of client properties that this user can read"
    with os_errors_as("cannot be read", file, mend):
        entries, bad = properties.parse(properties.decode(file.read_bytes()))
    if bad:
        raise OperatorError(
            bad[0].what, f"{file}:{bad[0].line}", "write a backslash as \\\\", code="invalid_syntax"
        )
    return {entry.key.removeprefix(keys.PREFIX): entry.value.strip() for entry in entries}


@dataclass(frozen=True, slots=True, repr=False)  # a repr would show passwords
class JavaClient:
    """A client's properties, without the prefix `zookeeper.`. The methods raise OperatorError."""

    values: Mapping[str, str]

    def applied_to[A: Access](self, access: A) -> A:
        """Return `access` with the TLS and the SASL login that the properties specify."""
        if self._is_on("client.secure", default=False):
            if access.ca or access.cert:
                what = "--ca and --cert cannot be combined with zookeeper.client.secure=true"
                raise OperatorError(what, "", "specify the stores in one place")
            for key in _NOT_APPLIED:
                if self.values.get(key, "false").lower() not in ("", "false"):
                    access.warn(f"{keys.PREFIX}{key} has no effect on zkd's commands")
            tls = self.tls(verifies_host=access.verifies_host)
            if self._is_on("ssl.crl", default=False) and chain_check(tls.context) is None:
                access.warn(
                    f"{keys.PREFIX}ssl.crl has no effect: the trust store has no revocation list"
                )
            access = replace(access, tls=tls)
        if login := self._login(access.warn):
            access = replace(access, auth=(*access.auth, login))
        return access

    @property
    def has_stores(self) -> bool:
        """Whether a key store or a trust store is specified."""
        return any(self._path(f"ssl.{kind}Store.location") for kind in ("key", "trust"))

    def tls(self, *, verifies_host: bool = True) -> Tls:
        """Return TLS with the specified stores. The default trust store is the JVM's, or else the
        system's."""
        default = self._path("javax.net.ssl.trustStore")
        settings = TlsSettings(
            key_store_location=self._path("ssl.keyStore.location"),
            key_store_password=self.values.get("ssl.keyStore.password", ""),
            key_store_password_path=self._path("ssl.keyStore.passwordPath"),
            trust_store_location=self._path("ssl.trustStore.location") or default,
            trust_store_password=self.values.get("ssl.trustStore.password")
            or self.values.get("javax.net.ssl.trustStorePassword", ""),
            trust_store_password_path=self._path("ssl.trustStore.passwordPath"),
        )
        verifies_host = verifies_host and self._is_on("ssl.hostnameVerification", default=True)
        if trusted := trust_store(settings, "ssl."):
            with in_memory(read_trusted(trusted)) as file:
                tls = Tls(file, verifies_host=verifies_host)
        else:
            tls = Tls(verifies_host=verifies_host)
        if own := key_store(settings, "ssl."):
            load_identity(tls.context, own)
        return tls

    def _login(self, warn: Warn) -> str | None:
        """The value of --auth for the client's section of the JAAS file."""
        file = plain_path(self.values.get(JAAS_FILE, ""), dict(self.values))
        if not file or not self._is_on("sasl.client", default=True):
            return None
        try:
            sections = jaas.read(Path(file), self.values)
        except OperatorError as error:  # Java continues too: the file may be the server's
            warn(f"continuing without SASL: {error}")
            return None
        for module in sections.get(self.values.get("sasl.clientconfig", "Client"), ()):
            if module.name == jaas.KERBEROS:
                self._use_kerberos(module.options)
                return "sasl:"
            if "username" in module.options:
                return f"sasl:{module.options['username']}:{module.options.get('password', '')}"
        return None

    def _use_kerberos(self, options: Mapping[str, str]) -> None:
        """Make the tickets of a Krb5LoginModule the default tickets of this process."""
        for key in ("sasl.client.username", "server.principal"):
            if self.values.get(key, SERVICE).partition("/")[0] != SERVICE:
                what = f"zkd's commands log in only to the Kerberos service {SERVICE}/HOST"
                raise OperatorError(what, keys.PREFIX + key, "use Apache ZooKeeper's zkCli.sh")
        keytab = options.get("keyTab", "").removeprefix("file:")
        if keytab and options.get("useKeyTab", "").lower() == "true":
            gss.credentials(
                gss.KerberosLogin(Path(keytab), options.get("principal", "")), accept=False
            )
            os.environ |= {"KRB5CCNAME": gss.CACHE, "KRB5_CLIENT_KTNAME": keytab}
        elif "ticketCache" in options:
            os.environ["KRB5CCNAME"] = options["ticketCache"]

    def _is_on(self, key: str, *, default: bool) -> bool:
        return self.values.get(key, str(default)).lower() == "true"

    def _path(self, key: str) -> Path | None:
        return Path(self.values[key]) if self.values.get(key) else None


# -- zkServer.sh status: the mode that the client port reports -------------------------------------

WITHIN_S = 5.0


@dataclass(frozen=True, slots=True)
class ClientPort:
    """A client port. `config` is None if the configuration has errors."""

    host: str
    number: int
    secure: bool
    config: Config | None


def client_port(examined: Examination) -> ClientPort:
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
            return ClientPort(
                "localhost" if host in ANY_HOST else host.strip("[]"), number, secure, config
            )
    if config is None:
        raise ConfigError(examined.errors, "the configuration")
    raise OperatorError(
        "the server has no client port", str(config.source), "set clientPort", code="no_client_port"
    )


def mode(port: ClientPort, client: JavaClient) -> str:
    """Return the mode that `srvr` reports. Raises OperatorError if the server does not serve."""
    address = joined(port.host, port.number)
    tls = _tls(port, client) if port.secure else None
    try:
        answer = ask(port.host, port.number, "srvr", WITHIN_S, tls)
    except OSError as error:
        raise OperatorError(str(error.strerror or error), address) from None
    if reported := parse_srvr(answer).get("mode"):
        return str(reported)
    raise OperatorError(" ".join(answer.split())[:500] or "the connection was closed", address)


def _tls(port: ClientPort, client: JavaClient) -> Tls:
    """TLS with the client's stores, or else with the server's own stores."""
    config = port.config
    tls = client.tls() if client.has_stores or config is None else Tls(config=config)
    if config is not None and config.my_id is not None and config.my_id in config.servers:
        names = (address.host for address in config.servers[config.my_id].addresses)
        tls.expect(port.host, port.number, names)
    return tls
