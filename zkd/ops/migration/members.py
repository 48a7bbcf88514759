"""Asks this server and the other members whether they serve. It needs only the word `srvr`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from zkd.base.errors import OperatorError
from zkd.config import Config, Finding, Level
from zkd.config.holder import tls_port
from zkd.ops.client.access import Access
from zkd.ops.client.addresses import ANY_HOST, address_of, joined, split
from zkd.ops.client.server_status import ServerStatus, inquire, inquire_all
from zkd.ops.client.tls import Tls
from zkd.ops.ensemble.member import MemberInfo
from zkd.ops.ensemble.survey import client_address, membership_at
from zkd.ops.local.listeners import local_addresses, users_at
from zkd.zab.quorum import verifier_of

_UNTESTED: Final = ("3.6.", "3.7.")
_TOO_OLD: Final = ("3.3.", "3.4.", "3.5.")
"""The releases without digests, by which a joining member verifies its tree."""
_UPGRADE: Final = "upgrade Apache ZooKeeper to 3.8 or 3.9 first"
_IN_QUORUM: Final = ("leader", "follower")


def is_alone(config: Config) -> bool:
    """Whether a server is standalone or the only voter, so that no leader can send it the tree."""
    voters = [line.id for line in config.membership.voters()]
    return not config.distributed or voters == [config.my_id]


class MemberProbe:
    """The client ports of a configuration's server and of the other members."""

    def __init__(self, config: Config, given: Access) -> None:
        """`given` has the command's options: further addresses, and TLS. Without them, a server
        that has only a TLS port is asked with its own stores. Raises OperatorError."""
        self._config = config
        profile = given.named
        ca = given.ca or (profile.ca if profile else None)
        cert = given.cert or (profile.cert if profile else None)
        secure = tls_port(config)[1] != -1 and (config.listen_port == -1 or bool(ca or cert))
        self._host, self._port = config.listen_address, config.listen_port
        if secure:
            self._host, self._port = tls_port(config)
        # A certificate need not have the name in a server line. Only this host gets a login.
        self._tls = Tls(ca, cert, verifies_host=False, config=config) if secure else None
        self.address = joined("localhost" if self._host in ANY_HOST else self._host, self._port)
        self.access = Access(
            given=self.address, tls=self._tls, timeout_s=given.timeout_s, auth=given.auth,
            password_file=given.password_file,
        )  # fmt: skip
        named = split(given.given)[0] if given.given else []
        spare = [joined(*address_of(text, self._port)) for text in named]
        spare = [address for address in spare if not self._is_own(address)]
        self._addresses: dict[int, str] = {}
        for sid, line in config.servers.items():
            if sid != config.my_id and config.distributed:
                self._addresses[sid] = client_address(line, self._port, spare, secure=secure)
                spare = [address for address in spare if address != self._addresses[sid]]
        unmatched = [sid for sid, address in self._addresses.items() if address not in named]
        if len(spare) == len(unmatched):  # clients use other host names than the members do
            self._addresses |= zip(unmatched, spare, strict=True)

    def _is_own(self, address: str) -> bool:
        host, port = address_of(address)
        with suppress(OperatorError):  # asking the server reports the unknown name
            if port == self._port and (here := local_addresses(host)):
                return self._host in ANY_HOST or bool(here & local_addresses(self._host))
        return False

    def own(self) -> MemberInfo:
        """Ask the server of this host, whether it is Apache ZooKeeper or zkd."""
        return MemberInfo(None, inquire(self.address, self.access.timeout_s, self._tls))

    def others(self) -> list[MemberInfo]:
        """Ask the other members. One answer never counts for two members."""
        addresses = list(self._addresses.values())
        statuses = inquire_all(addresses, self.access.timeout_s, self._tls) if addresses else []
        members = []
        for sid, status in zip(self._addresses, statuses, strict=True):
            is_shared = addresses.count(status.server) > 1 or self._is_own(status.server)
            unknown = ServerStatus(status.server, error="its client port is unknown")
            members.append(MemberInfo(self._config.servers[sid], unknown if is_shared else status))
        return members

    def is_quorum(self, members: list[MemberInfo]) -> bool:
        """Whether those of `members` that lead or follow are a quorum."""
        able = {member.id or 0 for member in members if member.mode in _IN_QUORUM}
        return bool(able) and verifier_of(self._config.membership).contains_quorum(able)

    def is_port_used(self) -> bool:
        """Whether any program listens at this server's client port."""
        return bool(users_at(local_addresses(address_of(self.address)[0]), self._port))

    def others_carry_on(self, zxid: int = 0) -> bool:
        """Whether a quorum of the other members, including a leader, has applied `zxid`."""
        members = [member for member in self.others() if (member.zxid or 0) >= zxid]
        return self.is_quorum(members) and any(member.mode == "leader" for member in members)

    def can_elect(self) -> bool:
        """Whether this server and the other running members are a quorum. A zkd member that takes
        this server's data for another ensemble's does not count."""
        running = {
            member.id or 0
            for member in self.others()
            if (member.mode or member.waits) and member.status.blocker.code != "other_ensemble"
        }
        own = self._config.my_id or 0
        return verifier_of(self._config.membership).contains_quorum(running | {own})

    def require_quorum(self, mend: str = "") -> list[MemberInfo]:
        """Return the other members. Raises OperatorError if they are no quorum."""
        members = self.others()
        if not is_alone(self._config) and not self.is_quorum(members):
            absent = [member for member in members if member.mode not in _IN_QUORUM]
            states = [f"{m.name}: {m.status.error or m.mode}" for m in absent if m.votes]
            remedy = "repair these members; if an address is wrong, list all with --server"
            raise OperatorError(
                "the other members have no quorum without this one",
                "; ".join(states),
                (remedy if states else "add a voter") + mend,
                code="no_quorum",
            )
        return members

    def findings(self, *, is_running: bool) -> Iterator[Finding]:
        """Yield the problems of the running servers. Raises OperatorError without a quorum."""
        own = self.own()
        if is_running and not own.status.usable:
            what = f"Apache ZooKeeper does not serve: {own.status.error}"
            mend = "repair it; if it rejects its own certificate, specify --ca and --cert"
            yield Finding(Level.ERROR, "", what, self.address, mend, "not_serving")
        elif not is_running and self.is_port_used():
            what = "a server runs at this port, but its process was not found"
            mend = "run this as root, or stop that server"
            yield Finding(Level.ERROR, "", what, self.address, mend, "port_in_use")
        if own.version.startswith(_TOO_OLD + _UNTESTED):
            what = (
                f"a migration from release {own.version} is not tested, and a rollback can lose "
                "the kinds of znodes that this release lacks"
            )
            yield Finding(Level.WARNING, "", what, self.address, _UPGRADE, "unsupported")
        if is_alone(self._config):
            return
        live = membership_at(self.address, self.access) if own.status.usable else None
        if live and live.servers and live.servers.keys() != self._config.servers.keys():
            what = f"the running ensemble has other members than the files: {list(live.servers)}"
            mend = "finish the change of members first"
            yield Finding(Level.ERROR, "server", what, self.address, mend, "invalid_membership")
        others = self.require_quorum()
        for member in others:
            if not member.status.usable:
                what = f"this member does not serve: {member.status.error}"
                yield Finding(Level.WARNING, "", what, member.name, "repair it", "not_serving")
            elif member.version.startswith(_TOO_OLD + _UNTESTED):
                level = Level.ERROR if member.version.startswith(_TOO_OLD) else Level.WARNING
                what = f"zkd is not tested in an ensemble with release {member.version}"
                yield Finding(level, "", what, member.name, _UPGRADE, "unsupported")
        if own.mode == "leader" and any(m.mode and not runs_zkd(m) for m in others):
            what = "this member is the leader, so the switch causes an election"
            yield Finding(Level.WARNING, "", what, "", "migrate the leader last", "is_leader")


def runs_zkd(member: MemberInfo) -> bool:
    """Whether a serving member is a zkd server."""
    return member.version.startswith("zkd")
