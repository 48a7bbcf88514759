"""The texts of the files that `zkd ensemble create` writes. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

import yaml

from zkd.config import dynamic_files, properties
from zkd.config.reader import is_dynamic
from zkd.config.servers import Membership, ServerLine, parse_membership
from zkd.ops.ensemble.secured import names

_TEMPLATE_HEAD = """\
# `zkd ensemble create` generates each new member's zoo.cfg from this file, with the member's
# server ID in place of {id} and its host in place of {host}. Delete the line of a removed member.

"""
"""Existing templates are recognized by this text, so it never changes."""
_SETTINGS = """\
dataDir={data}
tickTime=2000
initLimit=10
syncLimit=5

# Clients need TLS, a certificate signed by the CA, and SASL. There is no clientPort.
secureClientPort={ports.client_port}
ssl.keyStore.location={config}/server.pem
ssl.trustStore.location={config}/ca.pem
ssl.clientAuth=need
sasl.users={config}/users.yaml
sessionRequireClientSASLAuth=true
superUser=operator
session.key={config}/session.key

# Members need TLS and SASL credentials that no client has.
sslQuorum=true
ssl.quorum.keyStore.location={config}/server.pem
ssl.quorum.trustStore.location={config}/ca.pem
quorum.auth.enableSasl=true
quorum.auth.learnerRequireSasl=true
quorum.auth.serverRequireSasl=true
reconfigEnabled=true
standaloneEnabled=false

# Scrapers need a certificate signed by the CA. Only Prometheus sees the names of znodes and users.
metrics.exporters=prometheus
metrics.scrapers={scraper}
metricsProvider.httpPort=-1
metricsProvider.httpsPort={ports.metrics_port}
metricsProvider.ssl.keyStore.location={config}/server.pem
metricsProvider.ssl.trustStore.location={config}/ca.pem

# Sessions, authors and settings are only for the superuser and for the members of role.monitor,
# role.backup and role.admin. Four-letter commands come before any login, so those that show clients
# or settings are only for the certificates of the operator and the members.
roles.required=true
4lw.operators=operator,server.[0-9]*
4lw.commands.whitelist=srvr,mntr,ruok,isro,conf,cons,stat,dirs,envi,hash,lead,wchs
admin.serverPort={ports.admin_port}
admin.reading.auth=true
admin.snapshot.enabled=false
admin.restore.enabled=false

audit.enable=true
audit.sinks=json

# Limits for each client address.
maxClientCnxns=60
address.connections.rate=20
address.requests.rate=20000

"""
_OWN_MACHINE = """\
admin.serverAddress=127.0.0.1
# A host's own name may resolve to a loopback address there, as with Debian's 127.0.1.1.
quorumListenOnAllIPs=true
"""
_SHARED_MACHINE = """\
# The members share a machine, so each listens only on its own address.
secureClientPortAddress={host}
metricsProvider.httpHost={host}
admin.serverAddress={host}
"""


@dataclass(frozen=True, slots=True)
class Choices:
    """The operator's choices for all members. Texts may contain {id} and {host}."""

    config_dir: str
    data_dir: str
    client_port: int
    metrics_port: int
    admin_port: int
    quorum_port: int
    election_port: int
    settings: Mapping[str, str]


def template(choices: Choices, *, loopback: bool) -> str:
    """Return a new ensemble's template without server lines. `loopback`: on a single machine."""
    text = _SETTINGS.format(
        config=_escaped(choices.config_dir),
        data=_escaped(choices.data_dir),
        ports=choices,
        scraper=names.PROMETHEUS,
    )
    text += _SHARED_MACHINE if loopback else _OWN_MACHINE
    text = dynamic_files.without_members(text, [key.lower() for key in choices.settings])
    return f"{_TEMPLATE_HEAD}{text}{lines(choices.settings)}\n"


def lines(settings: Mapping[str, str]) -> str:
    """The lines of zoo.cfg for these values."""
    return "".join(f"{key}={_escaped(value)}\n" for key, value in settings.items())


def _escaped(value: str) -> str:
    return value.replace("\\", "\\\\")


def with_lines(text: str, servers: Iterable[ServerLine]) -> str:
    """A configuration with further server lines at its end."""
    end = "" if text.endswith("\n") else "\n"
    return text + end + "".join(f"server.{line.id}={line}\n" for line in servers)


def values(text: str) -> dict[str, str]:
    """The values of a configuration by key."""
    return {entry.key: entry.value.strip() for entry in properties.parse(text)[0]}


def membership(text: str) -> Membership:
    """The members that a configuration lists. Raises ValueError."""
    listed = (f"{key}={value}" for key, value in values(text).items() if is_dynamic(key))
    return parse_membership("\n".join(listed))


def member_config(text: str, members: Membership, own: ServerLine) -> str:
    """The zoo.cfg that the template `text` gives for the member `own`."""
    text = dynamic_files.without_members(text.replace("\r\n", "\n").removeprefix(_TEMPLATE_HEAD))
    text = for_member(text, own)
    listed = replace(members, servers={**members.servers, own.id: own})
    head = f"# Server {own.id}, written by `zkd ensemble create`.\n\n"
    return f"{head}{text.strip()}\n\n{dynamic_files.dynamic_text(listed)}"


def for_member(text: str, own: ServerLine) -> str:
    """A text with the member's server ID and host in place of {id} and {host}."""
    return text.replace("{id}", str(own.id)).replace("{host}", own.addresses[0].host)


def with_members_of(text: str, present: str) -> str:
    """The settings of the configuration `text`, with the members of the configuration `present`."""
    members = (
        piece for piece in properties.pieces(present) if not dynamic_files.without_members(piece)
    )
    return f"{dynamic_files.without_members(text).rstrip()}\n\n{''.join(members)}"


def profile(servers: Iterable[str], certificate: str, user: str) -> str:
    """A profile for zkd's commands, whose files are in the profile's directory."""
    return (
        f"servers={','.join(servers)}\nca={names.CA_CERTIFICATE}\ncert={certificate}\n"
        f"auth=sasl:{user}\npassword.file={user}.password\n"
    )


def jaas(user: str, password: str) -> str:
    """The login of a Java client."""
    return (
        "Client {\n    org.apache.zookeeper.server.auth.DigestLoginModule required\n"
        f'    username="{user}" password="{password}";\n}};\n'
    )


def prometheus() -> str:
    """A complete configuration of Prometheus. Its paths are relative to the file."""
    return f"""\
global:
  scrape_interval: 15s

scrape_configs:
  - job_name: zkd  # zkd's rules and dashboards select this name
    scheme: https
    tls_config:
      ca_file: {names.PROMETHEUS}/{names.CA_CERTIFICATE}
      cert_file: {names.PROMETHEUS}/{names.PROMETHEUS}.pem
      key_file: {names.PROMETHEUS}/{names.PROMETHEUS}.pem
    file_sd_configs:
      - files: [{names.PROMETHEUS}/*.yml]  # one file for each member
"""


def target(address: str, ensemble: str) -> str:
    """One member as a target of Prometheus."""
    labels = {"env": "production", "ensemble": ensemble}
    return yaml.safe_dump([{"targets": [address], "labels": labels}], sort_keys=False)
