"""The security risks of a configuration, graded A to F for `zkd config check --security`.

A risk has the grade that a server with it can have at best; the worst decides. Each says which
lines of zoo.cfg fix it.

With the grade A a stranger gets no name and no value from any port. A stranger is a caller who
proves no identity, also on the server's own machine.

    F  whoever reaches a port can take everything
    D  strangers can use the server, or others on the machine read its secrets
    C  strangers read names, any client lists paths, or one client can be taken over
    B  other machines read numbers, accounts without a role see sessions, there is no audit log, or
       one client can be a burden

The grade A requires the following of each port:

- client: SASL, a plugin's scheme or mutual TLS, and no plaintext port for other hosts;
- four-letter commands: `dump`, `wchc`, `wchp`, `crst`, `srst` and `stmk` are not whitelisted;
- admin: the default `admin.weak.schemes`, and for other hosts HTTPS with a login or a certificate;
- metrics: loopback or mutual TLS, and no `metrics.top.public` without certificates;
- between members: mutual TLS without `portUnification`; on loopback, SASL suffices.

A stranger then still gets health checks, the console's files and local metrics without names.
Unless certificates are required, a stranger also gets statistics, and a session that can only
authenticate. The grade assumes that plugins reject wrong credentials.
"""

from __future__ import annotations

import stat
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from ipaddress import ip_address

from zkd.base import on_disk
from zkd.base.system import rights
from zkd.config import exposures
from zkd.config.derived import authenticates_members
from zkd.config.logins import (
    UNPROVED,
    callers_show_certificates,
    login_required,
    strangers_are_refused,
    weak_schemes,
)
from zkd.config.model import Config
from zkd.config.redaction import is_secret
from zkd.config.roles import REQUIRE_ROLES
from zkd.config.sections.security import StoreSettings
from zkd.config.words import (
    CHANGING_WORDS,
    NUMBER_WORDS,
    PATH_WORDS,
    SETTING_WORDS,
    lacks_role,
)

ANY_CLIENT = "any client"
"""A common name that only a wildcard matches."""
WEAK_DIGESTS = frozenset({"MD5"})
StoreComparison = Callable[[StoreSettings, StoreSettings], bool]


@dataclass(frozen=True, slots=True)
class Risk:
    """`grade`: the best that is possible with it. `mend`: lines for zoo.cfg, or a command."""

    grade: str
    key: str
    what: str
    mend: str


def grade(found: Sequence[Risk]) -> str:
    """The grade of a configuration with these risks."""
    return max((risk.grade for risk in found), default="A")


def _same_file(one: StoreSettings, other: StoreSettings) -> bool:
    return one.trust_store_location == other.trust_store_location


def risks(
    config: Config, share_a_ca: StoreComparison = _same_file, *, with_files: bool = True
) -> list[Risk]:
    """All risks of a configuration, the worst first.

    `share_a_ca` compares two trust stores. The default is for files that do not exist yet.
    `with_files`: also judge the permissions of this host's files.
    """
    checks = (check for check in CHECKS if with_files or check is not _files)
    found = [risk for check in checks for risk in check(config)]
    found += _clients_as_members(config, share_a_ca)
    return sorted(found, key=lambda risk: risk.grade, reverse=True)


def _open(address: str) -> bool:
    """Whether an address can be reached from other machines."""
    try:
        return not ip_address(address).is_loopback
    except ValueError:
        return address != "localhost"


def _acls(config: Config) -> Iterator[Risk]:
    if config.skip_acl:
        what = "ACLs are not checked: every client can read, change and delete everything"
        yield Risk("F", "skipACL", what, "skipACL=no")


def _without_certificate(config: Config) -> dict[str, str]:
    """The client ports that accept a connection without a certificate: their addresses by key."""
    ports = {"clientPort": config.listen_address} if config.listen_port >= 0 else {}
    if config.secure_listen_port >= 0 and config.client_tls.client_auth != "need":
        ports["ssl.clientAuth"] = config.secure_listen_address
    return ports


def _clients(config: Config) -> Iterator[Risk]:
    plain = config.listen_port >= 0 and _open(config.listen_address)
    ports = _without_certificate(config)
    if ports and not strangers_are_refused(config):
        who = "every client" if any(map(_open, ports.values())) else "any user on this machine"
        what = f"{who} can connect without authentication and do anything that no ACL forbids"
        mend = "sessionRequireClientSASLAuth=true, or only TLS: ssl.clientAuth=need, no clientPort"
        yield Risk("D", "clientPort", what, mend)
    if plain:
        what = "passwords and data cross the network unencrypted"
        mend = "secureClientPort=2281 with ssl.keyStore.location=FILE; clientPortAddress=127.0.0.1"
        yield Risk("C", "clientPort", what, mend)
    if config.allow_sasl_failed_clients:
        what = "clients stay connected after failed authentication"
        yield Risk("C", "allowSaslFailedClients", what, "allowSaslFailedClients=false")


def _members(config: Config) -> Iterator[Risk]:
    if not config.distributed:
        return
    mine = config.servers.get(config.my_id or 0)
    is_open = mine is None or any(_open(address.host) for address in mine.addresses)
    reached = config.quorum_listen_on_all_ips or is_open
    tls = config.ssl_quorum and not config.port_unification
    if not authenticates_members(config):
        anybody = "any program that can reach the quorum and election ports"
        who = anybody if reached else "any user on this machine"
        key = "sslQuorum"
        mend = "sslQuorum=true with ssl.quorum.keyStore.location=FILE and trustStore.location"
        if tls:
            key, mend = "ssl.quorum.clientAuth", "ssl.quorum.clientAuth=need"
        elif config.ssl_quorum:
            key, mend = "portUnification", "portUnification=false"
        what = f"{who} can join the ensemble and replace all data"
        yield Risk("F" if reached else "D", key, what, mend)
    elif reached and not tls:
        what = "traffic between servers is not encrypted"
        yield Risk("C", "sslQuorum", what, "sslQuorum=true, portUnification=false")


def _clients_as_members(config: Config, share_a_ca: StoreComparison) -> Iterator[Risk]:
    """Whether the ports between servers accept the certificates of clients."""
    own = config.quorum_tls
    tls = config.distributed and config.ssl_quorum and not config.port_unification
    checks_hosts = own.hostname_verification and own.client_hostname_verification
    if not tls or checks_hosts or config.quorum_auth_server_require_sasl:
        return
    if share_a_ca(own, config.client_tls) or share_a_ca(own, config.metrics_tls):
        name = "clientHostname" if own.hostname_verification else "hostname"
        key = f"ssl.quorum.{name}Verification"
        what = "anyone with a client certificate can join the ensemble and replace all data"
        yield Risk("D", key, what, f"{key}=true, or a CA that signs only the members' certificates")


def _words(config: Config) -> Iterator[Risk]:
    """Words that list paths or change the server are a risk with every client. Words that show
    clients and settings are a risk only with strangers on other machines."""
    if lacks_role(config, [ANY_CLIENT]):
        return
    ports = _without_certificate(config)
    remote = any(map(_open, ports.values()))
    risky = PATH_WORDS | CHANGING_WORDS
    words = config.four_letter_whitelist
    words = words - NUMBER_WORDS if remote else words & risky
    yield from _word_risk("4lw.commands.whitelist", words, "srvr,mntr")
    if ports:
        nearby = config.four_letter_loopback_whitelist - words
        wide = remote and not all(one.is_loopback for one in config.four_letter_loopback_networks)
        nearby = nearby - NUMBER_WORDS if wide else nearby & risky
        yield from _word_risk("4lw.loopback.whitelist", nearby, "mntr")


def _word_risk(key: str, words: frozenset[str], harmless: str) -> Iterator[Risk]:
    if words:
        kinds = {
            "clients": words - PATH_WORDS - SETTING_WORDS - CHANGING_WORDS,
            "paths": words & PATH_WORDS,
            "settings": words & SETTING_WORDS,
        }
        shown = " and ".join(kind for kind, some in kinds.items() if some)
        can = [f"list {shown}"] if shown else []
        can += ["change the server's state"] if words & CHANGING_WORDS else []
        what = f"any client can {' and '.join(can)}: {', '.join(sorted(words))}"
        yield Risk("C", key, what, f"{key}={harmless}")


def _metrics(config: Config) -> Iterator[Risk]:
    plain = config.metrics_http_port >= 0
    secure = config.metrics_https_port >= 0 and not config.metrics_tls.need_client_auth
    if (plain or secure) and _open(config.metrics_http_host):
        what = "any machine on the network can read the metrics"
        mend = "metricsProvider.httpHost=127.0.0.1, or httpsPort instead of httpPort"
        if secure:
            mend = "metricsProvider.ssl.need.client.auth=true, and no metricsProvider.httpPort"
        yield Risk("B", "metricsProvider.httpHost", what, mend)
    words = config.four_letter_whitelist | config.four_letter_loopback_whitelist
    by_word = "mntr" in words and bool(_without_certificate(config))
    if config.metrics_top_public and (plain or secure or by_word):
        what = (
            "unauthenticated callers can read the names of znodes, users and tenants in the metrics"
        )
        yield Risk("C", "metrics.top.public", what, "metrics.top.public=false")


def _http(config: Config) -> Iterator[Risk]:
    reached = config.admin_enable_server and _open(config.admin_server_address)
    if reached and not config.admin_force_https:
        what = "the admin server accepts unencrypted passwords from other machines"
        mend = "admin.serverAddress=127.0.0.1, or admin.forceHttps=true"
        yield Risk("C", "admin.serverAddress", what, mend)
    shown = callers_show_certificates(config)
    if reached and not shown and not config.admin_reading_auth:
        what = "any machine on the network can read the open znodes and the addresses of clients"
        yield Risk("C", "admin.reading.auth", what, "admin.reading.auth=true")


def _trees(config: Config) -> Iterator[Risk]:
    """What callers of the admin server may do while `/` is open, which no configuration shows."""
    if not config.admin_enable_server or callers_show_certificates(config):
        return
    if weak_schemes(config) >= UNPROVED:
        return
    reached = _open(config.admin_server_address)
    who = "any program that can reach the admin server" if reached else "any user on this machine"
    named = "admin.weak.schemes=ip,digest, and an ACL of / that lists the authorized users"
    if strangers_are_refused(config):
        what = (
            f"{who} can read znodes that are open to world:anyone over HTTP, although clients must "
            "authenticate"
        )
        yield Risk("D", "admin.weak.schemes", what, "admin.weak.schemes=ip,digest")
    elif not config.roles_required:
        also, worst = (" and replace the tree", "D") if config.admin_restore_enabled else ("", "C")
        what = f"{who} can close connections{also} over HTTP while no ACL protects a znode"
        yield Risk(worst if reached else "B", "admin.weak.schemes", what, named)


def _roles(config: Config) -> Iterator[Risk]:
    """What an account without a role may do while it can read `/`, as it can in a new tree. Where
    nobody logs in, sessions need a role anyway."""
    words = config.four_letter_whitelist | config.four_letter_loopback_whitelist
    is_shown = config.admin_enable_server or bool(words - NUMBER_WORDS)
    if is_shown and login_required(config) and not config.roles_required:
        what = "an account without a role can list sessions and read settings"
        yield Risk("B", "roles.required", what, REQUIRE_ROLES)
    elif config.roles_required and words - NUMBER_WORDS and not lacks_role(config, [ANY_CLIENT]):
        what = "every client can list sessions and read settings with four-letter commands"
        yield Risk("B", "4lw.operators", what, "list only the operators' common names")


def _digests(config: Config) -> Iterator[Risk]:
    if config.digest_provider_enabled and config.digest_algorithm.upper() in WEAK_DIGESTS:
        what = "digest passwords can be guessed from their hashes"
        mend = (
            "DigestAuthenticationProvider.digestAlg=SHA-256; then set the ACLs that use these "
            "passwords again"
        )
        yield Risk("C", "DigestAuthenticationProvider.digestAlg", what, mend)


def _files(config: Config) -> Iterator[Risk]:
    secret = any(map(is_secret, config.raw))
    if config.source is not None and secret and rights.open_to_others(config.source):
        what = "any user on this machine can read the secrets in this file"
        yield Risk("D", str(config.source), what, f"chmod o= {config.source}")
    if config.datadir_public:
        what = "any user on this machine may be able to read the znodes"
        yield Risk("D", "datadir.public", what, "use a file system with private file modes")
    for path in exposures.key_files(config):
        if rights.open_to_others(path):
            what = "any user on this machine can read this key"
            yield Risk("D", str(path), what, f"chmod o= {path}")
    for folder in dict.fromkeys((config.data_dir, config.data_log_dir)):
        if on_disk.is_dir(folder) and folder.stat().st_mode & stat.S_IWOTH:
            what = "any user on this machine can replace the data"
            yield Risk("D", str(folder), what, f"chmod o-w {folder}")


def _after(config: Config) -> Iterator[Risk]:
    if not config.audit_enable:
        what = "changes and denied requests are not recorded"
        yield Risk("B", "audit.enable", what, "audit.enable=true")
    if config.max_client_cnxns <= 0 and not config.address_connections_rate:
        what = "a single client can use up all connections"
        yield Risk("B", "maxClientCnxns", what, "maxClientCnxns=60")


CHECKS: tuple[Callable[[Config], Iterator[Risk]], ...] = (
    _acls, _clients, _members, _words, _metrics, _http, _trees, _roles, _digests, _files, _after,
)  # fmt: skip
