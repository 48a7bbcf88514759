"""`Config`: all settings of a server, resolved and typed.

Each applied key is one attribute (see the modules in `sections`); the fields below are what the
keys amount to. Durations are int milliseconds, sizes int bytes, directories absolute paths.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from types import MappingProxyType

from zkd.base.addresses import is_within
from zkd.config.default_acls import read as read_default_acls
from zkd.config.findings import Finding
from zkd.config.kinds import MIB
from zkd.config.sections.admin import AdminSettings
from zkd.config.sections.backup import BackupSettings
from zkd.config.sections.basic import BasicSettings, BehaviorSettings
from zkd.config.sections.limits import LimitSettings
from zkd.config.sections.own import OwnSettings, TenantSettings, TraceSettings
from zkd.config.sections.quorum import QuorumSettings
from zkd.config.sections.security import SecuritySettings
from zkd.config.servers import Membership, ServerLine
from zkd.config.tenants import read as read_tenants
from zkd.tree.default_acls import DefaultAcl
from zkd.tree.tenants import Tenant

FLUSH_BYTES_MAX = 64 * MIB
LOG_WAL_BYTES_MAX = 32 * MIB


@dataclass(frozen=True)
class Config(
    TenantSettings,
    TraceSettings,
    BackupSettings,
    OwnSettings,
    AdminSettings,
    SecuritySettings,
    QuorumSettings,
    BehaviorSettings,
    LimitSettings,
    BasicSettings,
):
    """One server's configuration. Made by `zkd.config.load`; only `take` changes it afterwards.

    The base classes hold no behavior. Each declares the keys of one section, so that every key is a
    typed attribute of this one object.

    source: the file, or None. warnings: findings that did not refuse it. raw: text of each key that
    was set, by the table's name, and the two directories (secrets included: never print it).
    overridden: the keys that were set outside the file.
    listed: the server lines of the files. membership: those in force, which a reconfiguration may
    have changed since. my_id: from dataDir/myid, None if there is no such file. distributed: this
    server is a member of an ensemble (otherwise it is standalone). listen_port and
    secure_listen_port: -1 is none; an empty listen_address is all addresses, IPv4 and IPv6.
    """

    source: Path | None = None
    warnings: tuple[Finding, ...] = ()
    raw: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}), repr=False)
    overridden: frozenset[str] = frozenset()
    listed: Membership = field(default_factory=Membership)
    membership: Membership = field(default_factory=Membership)
    my_id: int | None = None
    distributed: bool = False
    listen_address: str = "127.0.0.1"
    listen_port: int = 2181
    secure_listen_address: str = ""
    secure_listen_port: int = -1
    acls_on_trial: str = ""
    """In a running server, a fingerprint of the ACLs that it has read from `acl.trial`, if any."""

    def take(self, changed: Mapping[str, object]) -> None:
        """Set new values of reloadable keys, by attribute. The class is frozen so that nothing else
        does. A part that has derived something from the old values uses `Child.on_reload`."""
        vars(self).update(changed)

    @property
    def servers(self) -> Mapping[int, ServerLine]:
        """The server lines by id; empty without any."""
        return self.membership.servers

    @property
    def tenants(self) -> tuple[Tenant, ...]:
        """The tenants in force, by name. Each call reads their keys again."""
        return read_tenants(self.tenant_settings)[0]

    @property
    def default_acls(self) -> tuple[DefaultAcl, ...]:
        """The default ACLs in force. Each call reads their keys again."""
        return read_default_acls(self.default_acl_settings)[0]

    @property
    def host_names(self) -> frozenset[str]:
        """The host names that the configuration gives this server and the other members."""
        names = {self.listen_address, self.secure_listen_address}
        names |= {self.admin_server_address, self.metrics_http_host}
        for line in self.servers.values():
            names |= {address.host for address in line.addresses}
            if line.client is not None:
                names.add(line.client.host)
        return frozenset(name.lower().rstrip(".") for name in names if name)

    def region_of(self, sid: int) -> str:
        """The name of a server's region; "" if no `region.NAME` line lists the server."""
        return next((name for name, sids in self.regions.items() if sid in sids), "")

    @property
    def standalone(self) -> bool:
        """This server is standalone: what is durable is committed."""
        return not self.distributed

    @property
    def purge(self) -> bool:
        """Old rows of the log are removed."""
        return self.autopurge_purge_interval > 0

    @property
    def flush_count(self) -> int | None:
        """Changes after which the tree is flushed at the latest, if the operator chose."""
        return self.snap_count if "snapCount" in self.raw else None

    @property
    def flush_bytes(self) -> int | None:
        """Bytes of changes after which the tree is flushed, if the operator chose fewer."""
        size = self.snap_size_limit_bytes
        return size if 0 < size < FLUSH_BYTES_MAX else None

    @property
    def log_wal_bytes(self) -> int | None:
        """Size of the log's write-ahead file, if the operator chose a smaller one."""
        size = self.pre_alloc_bytes
        return size if 0 < size < LOG_WAL_BYTES_MAX else None

    @property
    def log_retain_bytes(self) -> int | None:
        """Size of the log above which more rows are purged, if the operator chose."""
        size = self.txn_log_size_limit_bytes
        return size if size > 0 else None

    def four_letter_allowed(self, word: str, address: str) -> bool:
        """Whether a four-letter command may be sent from `address` (an IP address, else
        refused)."""
        if word in self.four_letter_whitelist:
            return True
        networks = self.four_letter_loopback_networks
        return word in self.four_letter_loopback_whitelist and is_within(address, networks)
