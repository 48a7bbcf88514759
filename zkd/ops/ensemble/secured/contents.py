"""Generates the files of an ensemble directory in memory: keys, passwords and configurations."""

from __future__ import annotations

import secrets
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

import yaml

from zkd.base.sasl import users
from zkd.config.servers import Membership, ServerLine
from zkd.config.tls import authority
from zkd.config.tls.authority import Identity
from zkd.config.tls.ca_directory import verify
from zkd.ops.client.addresses import joined
from zkd.ops.ensemble.secured import names, texts

Files = dict[str, bytes]
"""The contents of files by their paths, which are relative to the ensemble directory."""

_MEMBER_LOGIN: Final = "member"
_SECRET_BYTES: Final = 32
_COMMON_NAME_MAX: Final = 64
"""X.509 limits a common name. Host names are compared with the alternative names."""


@dataclass(slots=True)
class Secrets:
    """What all members share. `trusted`: the content of ca.pem, which has two CAs during a
    rotation. `users`: the users file as YAML has it."""

    ca: Identity
    trusted: bytes
    session_key: bytes
    operator_password: str
    users: dict[str, Any]

    def users_file(self) -> bytes:
        return yaml.safe_dump(self.users, allow_unicode=True, sort_keys=False).encode()

    def add_user(self, name: str, password: str, group: str = "clients") -> None:
        present = self.users.get(group) or {}
        self.users[group] = present | {name: users.hashed(name, group, password)}


def new_secrets(ensemble: str) -> Secrets:
    """The CA, the session key and the logins of a new ensemble."""
    name = authority.subject(
        f"zkd CA {ensemble}".encode()[:_COMMON_NAME_MAX].decode(errors="ignore")
    )
    ca = authority.new_authority(name, authority.now(), authority.CA_DAYS)
    made = Secrets(ca, ca.certificate_pem(), f"{_secret()}\n".encode(), _secret(), {})
    made.add_user(names.OPERATOR, made.operator_password)
    made.add_user(_MEMBER_LOGIN, _secret(), "servers")
    return made


@dataclass(frozen=True, slots=True)
class EnsembleFiles:
    """Makes the files of one ensemble. `template`: the text of its template.cfg. `days`: the
    lifetime of new certificates. `named`: the files that the further settings name."""

    name: str
    template: str
    secrets: Secrets
    days: int
    named: Mapping[str, bytes]

    def named_files(self) -> Files:
        """The files that the further settings name, for the ensemble's or a member's directory."""
        return below(names.SHARED_FILES, self.named)

    def shared(self) -> Files:
        """The files beside the members' directories."""
        return {
            names.TEMPLATE: self.template.encode(),
            names.CA_KEY: self.secrets.ca.key_pem(),
            names.SESSION_KEY: self.secrets.session_key,
            names.USERS_FILE: self.secrets.users_file(),
            **self.named_files(),
            **self._client(names.OPERATOR, self.secrets.operator_password),
            f"{names.PROMETHEUS}.yml": texts.prometheus().encode(),
            f"{names.PROMETHEUS}/{names.CA_CERTIFICATE}": self.secrets.trusted,
            f"{names.PROMETHEUS}/{names.PROMETHEUS}.pem": self._certificate(names.PROMETHEUS),
        }

    def member(self, members: Membership, line: ServerLine) -> Files:
        """The directory of the member that starts with `line` among `members`."""
        host = line.addresses[0].host
        profile = texts.profile(self._servers(), names.SERVER_CERTIFICATE, names.OPERATOR)
        files = {
            names.CONFIG: texts.member_config(self.template, members, line).encode(),
            names.MYID: f"{line.id}\n".encode(),
            names.SERVER_CERTIFICATE: self._certificate(f"{names.MEMBER_PREFIX}{line.id}", [host]),
            names.CA_CERTIFICATE: self.secrets.trusted,
            names.SESSION_KEY: self.secrets.session_key,
            names.USERS_FILE: self.secrets.users_file(),
            names.PROFILE: profile.encode(),
            names.OPERATOR_PASSWORD: f"{self.secrets.operator_password}\n".encode(),
        }
        return below(host, files | self.named_files())

    def target(self, line: ServerLine) -> Files:
        """The file that makes Prometheus scrape a member."""
        text = texts.target(self._address(line, "metricsProvider.httpsPort"), self.name)
        return {f"{names.PROMETHEUS}/{line.addresses[0].host}.yml": text.encode()}

    def application(self, user: str) -> Files:
        """The directory of a new user, who is also added to the secrets."""
        password = _secret()
        self.secrets.add_user(user, password)
        files = self._client(user, password) | {"jaas.conf": texts.jaas(user, password).encode()}
        return below(f"{names.USERS}/{user}", files)

    def _client(self, user: str, password: str) -> Files:
        return {
            names.CA_CERTIFICATE: self.secrets.trusted,
            f"{user}.pem": self._certificate(user),
            f"{user}.password": f"{password}\n".encode(),
            names.PROFILE: texts.profile(self._servers(), f"{user}.pem", user).encode(),
        }

    def _servers(self) -> list[str]:
        lines = texts.membership(self.template).servers.values()
        return [self._address(line, "secureClientPort") for line in lines]

    def _address(self, line: ServerLine, key: str) -> str:
        own = texts.values(texts.member_config(self.template, Membership(), line))
        return joined(line.addresses[0].host, own.get(key, ""))

    def _certificate(self, name: str, hosts: Iterable[str] = ()) -> bytes:
        ca, subject = self.secrets.ca, authority.subject(name)
        made = authority.issue(ca, subject, hosts, authority.now(), self.days, serves=bool(hosts))
        verify(made, [ca.certificate], names.CA_CERTIFICATE)
        return made.key_pem() + made.certificate_pem()


def below(directory: str, files: Mapping[str, bytes]) -> Files:
    """The same files in a subdirectory."""
    return {f"{directory}/{name}": data for name, data in files.items()}


def _secret() -> str:
    return secrets.token_hex(_SECRET_BYTES)
