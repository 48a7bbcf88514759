"""Rolling restart: runs a command for each member in turn, and waits until the member is back.

The next member is stopped only when all serve, and have what the leader has.
"""

from __future__ import annotations

import re
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from ssl import SSLEOFError
from typing import Any, Final

from zkd.base.errors import OperatorError, Reason
from zkd.base.system import shell
from zkd.ops.client.access import Access
from zkd.ops.client.addresses import address_of
from zkd.ops.client.server_status import ServerStatus, inquire
from zkd.ops.client.words import NOT_SERVING, ask
from zkd.ops.ensemble.member import MemberInfo, Survey, ids
from zkd.ops.ensemble.order import blockers, irreplaceable, order
from zkd.ops.ensemble.survey import look_again, members_of
from zkd.ops.local.listeners import is_this_host
from zkd.ops.reasons import one_line
from zkd.telemetry.status.reasons import LEADER_ONLY, REASON, reasons_in

HERE = "systemctl restart zkd"
SSH = "ssh -o BatchMode=yes -o ConnectTimeout=10 -o ServerAliveInterval=10"
"""ssh fails instead of asking for a password, and if the host is silent for 30 seconds."""
BY_SSH = f"{SSH} {{host}} {HERE}"
COMMAND_TIMEOUT_S = 900.0
WAIT_S = 300.0
STOPS_WITHIN_S = 60.0
"""How long a command that has ended may leave the server running: some only order its restart."""
_LOOK_AGAIN_S = 0.1
PLACES = ("host", "id")
_HARMLESS = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._:%-]*")


class NotBack(Exception):
    """A member was not restarted, or does not serve as it did before its restart."""

    def __init__(self, member: MemberInfo, code: str, what: str) -> None:
        super().__init__(what)
        self.member = member
        self.code = code


@dataclass(frozen=True, slots=True)
class Restarted:
    """A member that has restarted, and has caught up."""

    member: MemberInfo
    before: str
    after: str
    seconds: float

    def as_object(self) -> dict[str, Any]:
        return {
            "id": self.member.id,
            "server": self.member.status.server,
            "version_before": self.before,
            "version_after": self.after,
            "seconds": round(self.seconds, 3),
        }


@dataclass(slots=True)
class Rolling:
    """A rolling restart. The command `run` restarts a member; the default is systemctl, by ssh
    unless the member is `here`. `install` runs before it, and `undo` if the member does not return.
    `done`: the members that are left out or have restarted."""

    access: Access
    run: str | None
    install: str | None = None
    undo: str | None = None
    here: int | None = None
    wait_s: float = WAIT_S
    tell: Callable[[str], None] = lambda _: None
    done: set[int] = field(default_factory=set)
    restarted: list[Restarted] = field(default_factory=list)
    command_timeout_s: float = COMMAND_TIMEOUT_S

    def templates(self) -> dict[str, str]:
        """Return the operator's commands by their options."""
        given = {"--install": self.install, "--run": self.run, "--rollback": self.undo}
        return {option: command for option, command in given.items() if command is not None}

    def prepare(self) -> tuple[Survey, list[MemberInfo], list[Reason]]:
        """Return the ensemble, the members to restart in order, and the reasons not to begin."""
        for option, command in self.templates().items():
            check(command, option)
        access = self.access
        ensemble, reasons = settled(members_of(access.server, access), access, access.timeout_s)
        if self.run is None:
            self.here = on_this_machine(ensemble.members)
        left, faults = order(ensemble, self.done), list(reasons)
        for sid in sorted(self.done - ids(ensemble.members)):
            faults.append(
                Reason("no_such_member", f"--done lists server {sid}, which is not a member")
            )
        for member in irreplaceable(ensemble, left):
            why = "clients would have to wait while it restarts"
            faults.append(Reason("no_quorum", f"without {member.name} there is no quorum: {why}"))
        return ensemble, left, faults

    def commands(self, member: MemberInfo) -> list[str]:
        """Return the commands that will run for a member. Raises OperatorError."""
        run = self.run
        if run is None:
            run = HERE if member.id == self.here else BY_SSH
        return [filled(command, member) for command in (self.install, run) if command is not None]

    def go(self, ensemble: Survey, *, only_one: bool = False) -> Survey:
        """Restart the remaining members, or with `only_one` the first of them. Raises NotBack."""
        wanted = [member.id for member in order(ensemble, self.done)]
        for number in range(1, len(wanted) + 1):
            left = [member for member in order(ensemble, self.done) if member.id in wanted]
            if not left:
                break  # the others have left the ensemble
            member = left[0]
            self.tell(f"{number} of {len(wanted)}: {member.name}, {member.mode}")
            began = time.monotonic()
            try:
                ensemble = self._restart_or_undo(ensemble, member)
            except KeyboardInterrupt as interrupt:
                interrupt.add_note(
                    f"{member.name} may be down, because its restart had begun; check it with "
                    "`zkd ensemble`, and start it if necessary"
                )
                raise
            seconds = time.monotonic() - began
            now = next((other for other in ensemble.members if other.id == member.id), member)
            self.restarted.append(Restarted(member, member.version, now.version, seconds))
            versions = "" if self.install is None else f", {_change(member, now)}"
            self.tell(f"  serving again after {seconds:.1f} s{versions}")
            if only_one:
                break
        return ensemble

    def _restart_or_undo(self, ensemble: Survey, member: MemberInfo) -> Survey:
        try:
            self._restart(member)
            return self._back(ensemble, member)
        except NotBack as error:
            if self.undo is not None:
                self._undo(ensemble, member, self.undo, error)
            raise

    def _restart(self, member: MemberInfo) -> None:
        """Run a member's commands, and wait for proof that its server has stopped. Raises
        NotBack."""
        *before, restart = self.commands(member)
        for command in before:
            self._run(command, member)
        with StopWatch(member.status, self.access) as watch:
            self._run(restart, member)
            if not watch.stops(min(STOPS_WITHIN_S, self.wait_s), self.wait_s):
                if watch.silent:
                    what = f"it has not responded since this command: {restart}"
                    raise NotBack(member, "no_answer", what)
                what = f"it did not stop, although this command succeeded: {restart}"
                raise NotBack(member, "server_running", what)
        assert member.line is not None
        self.done.add(member.line.id)

    def _run(self, command: str, member: MemberInfo) -> None:
        if failure := failure_of(command, self.command_timeout_s):
            raise NotBack(member, "command_failed", failure)

    def _back(self, ensemble: Survey, member: MemberInfo) -> Survey:
        present = look_again(ensemble, self.access)
        surveyed, reasons = settled(present, self.access, self.wait_s)
        if reasons:
            what = f"the ensemble is not healthy {self.wait_s:g} s after the restart"
            raise NotBack(member, "ensemble_unhealthy", f"{what}: {one_line(reasons)}")
        return surveyed

    def _undo(self, ensemble: Survey, member: MemberInfo, undo: str, error: NotBack) -> None:
        """Roll back the change on a member, and restart it. Always raises NotBack, which says
        whether the ensemble has recovered."""
        self.tell(f"  not healthy; rolling back the change on {member.name}")
        self.done -= {member.id}
        self._run(filled(undo, member), member)
        self._run(self.commands(member)[-1], member)
        _, reasons = settled(look_again(ensemble, self.access), self.access, self.wait_s)
        unhealthy = f"the ensemble is still not healthy: {one_line(reasons)}"
        end = unhealthy if reasons else "all members are serving again"
        what = f"{error}\nThe change was rolled back on that member, and {end}"
        raise NotBack(
            member, "ensemble_unhealthy" if reasons else "change_reverted", what
        ) from None


def _change(before: MemberInfo, after: MemberInfo) -> str:
    if not (before.version and after.version):  # a leader without clients reports none
        return after.version or "version unknown"
    if before.status.facts.get("version") == after.status.facts.get("version"):
        return f"{after.version} (unchanged)"
    if before.version == after.version:
        return f"another build of {after.version}"
    return f"{after.version} instead of {before.version}"


def settled(ensemble: Survey, access: Access, within_s: float) -> tuple[Survey, Sequence[Reason]]:
    """Wait until nothing blocks a restart; return the ensemble and the remaining blockers."""
    end = time.monotonic() + within_s
    while reasons := list(blockers(ensemble)):
        if time.monotonic() >= end:
            break
        time.sleep(_LOOK_AGAIN_S)
        ensemble = look_again(ensemble, access)
    return ensemble, reasons


def on_this_machine(members: Iterable[MemberInfo]) -> int | None:
    """Return the ID of the only member on this machine, or None. Several members on one machine
    have services with names of their own, so the default command fits none of them."""
    local_ids = [member.id for member in members if is_this_host(member.host)]
    return local_ids[0] if len(local_ids) == 1 else None


def failure_of(command: str, within_s: float) -> str:
    """Run a command; return how it failed, with its last ten lines of output, or an empty text."""
    status, output = shell.run(command, within_s)
    if status == 0:
        return ""
    how = f"failed with exit status {status}"
    if status is None:
        how = f"was terminated after {within_s:g} s (--command-timeout)"
    lines = output.splitlines()[-10:]
    return f"this command {how}: {command}" + "".join(f"\n  {line}" for line in lines)


def check(template: str, option: str) -> None:
    """Raise OperatorError if a command has neither {host} nor {id}."""
    if not any(f"{{{place}}}" in template for place in PLACES):
        raise OperatorError(
            "this command would be the same for every server",
            f"{option} {template!r}",
            "use {host} or {id} in place of the server's host name or ID",
        )


def filled(template: str, member: MemberInfo) -> str:
    """Return the command for a member. Only a number or a host without characters that a shell or
    ssh would interpret, within any quotes, is put in. Raises OperatorError for another host."""
    host = member.host
    if "{host}" in template and not _HARMLESS.fullmatch(host):
        raise OperatorError(
            "this host name contains characters that are special to the shell",
            f"{member.name}: {host!r}",
            "use {id}, with a script that maps IDs to hosts",
        )
    return template.replace("{host}", host).replace("{id}", str(member.id))


# -- the proof that a server has stopped after its restart command ---------------------------------
# A server that does not answer in time may only be stalled, with its restart still to come. If that
# counted as a stop, the next member could be stopped together with this one.


_CLOSES: Final = 3
"""A proxy whose server is down closes each connection. A busy server may close one."""


class StopWatch:
    """A context in which a thread looks for proof that a server has stopped.

    The proof is one of these: its port refuses connections or closes several in a row; it says that
    it does not serve; or it answers after a silence, and has started in the meantime.
    """

    def __init__(self, before: ServerStatus, access: Access) -> None:
        self.silent = False
        """Whether the last probe got no answer."""
        self._before, self._timeout_s, self._tls = before, access.timeout_s, access.context()
        self._began = time.monotonic()
        self._closes = 0
        self._stopped = threading.Event()
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._watch, daemon=True)

    def __enter__(self) -> StopWatch:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join()

    def stops(self, answering_s: float, silent_s: float) -> bool:
        """Wait for the proof: `answering_s` for a server that answers, and `silent_s` for one that
        does not, such as a machine that reboots."""
        began = time.monotonic()
        while not self._stopped.wait(_LOOK_AGAIN_S):
            if time.monotonic() - began >= (silent_s if self.silent else answering_s):
                return False
        return True

    def _watch(self) -> None:
        while not self._ended.wait(_LOOK_AGAIN_S):
            if self.has_stopped():
                self._stopped.set()
                return

    def has_stopped(self) -> bool:
        """Ask the server once."""
        try:
            srvr = ask(*address_of(self._before.server), "srvr", self._timeout_s, self._tls)
        except ConnectionRefusedError:
            return True
        except ConnectionError, SSLEOFError:
            srvr = ""
        except OSError:
            self.silent = True
            return False
        if not srvr:
            self.silent = True
            self._closes += 1
            return self._closes >= _CLOSES
        self._closes = 0
        codes = [reason.code for reason in reasons_in(srvr, REASON)]
        if NOT_SERVING in srvr and LEADER_ONLY.code not in codes:
            return True
        return self.silent and self._has_started_again()

    def _has_started_again(self) -> bool:
        now = inquire(self._before.server, self._timeout_s, self._tls)
        self.silent = not (now.serving or now.only_leads)
        if "uptime_ms" in now.facts:
            return bool(now.facts["uptime_ms"] < (time.monotonic() - self._began) * 1000)
        received = self._before.facts.get("packets_received", 0)
        return bool(now.facts.get("packets_received", received) < received)
