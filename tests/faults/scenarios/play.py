"""Plays a scenario file against the core: line by line, up to the first one that differs.

A file is a head (what it is, who takes part, what their disks say) and lines. README.md beside it
says what lines there are.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from tests.faults.scenarios.stage import Differs, Disk, Server, Stage, vote_left
from tests.faults.scenarios.words import (
    OF_NO_ZXID,
    Unreadable,
    body_of,
    fields_of,
    make_packet,
    packet_text,
    read_fields,
    read_message,
    read_request,
    read_runs,
    read_sessions,
    read_vote,
    read_zxid,
    vote_text,
)
from tests.faults.zab.group import membership, membership_of
from tests.faults.zab.rows import Rows
from zkd.base.jute import quorum as q
from zkd.base.jute.neighbors import Status
from zkd.base.jute.quorum import Kind, Packet
from zkd.config.servers import Membership
from zkd.zab import inputs as i
from zkd.zab.electing.lists import Served
from zkd.zab.leading.synchronize import DiffLimits
from zkd.zab.settings import ZabSettings

HEAD = re.compile(r"(voters|observers|groups|weights|settings|begins|server \d+):")
WRITES = ("logs ", "saves ", "truncates ", "receives ", "installs ")

Line = tuple[int, str]


@dataclass
class Scenario:
    path: Path
    title: str = ""
    spec: str = ""
    shows: str = ""
    heads: list[Line] = field(default_factory=list)
    lines: list[Line] = field(default_factory=list)


class Failed(AssertionError):
    """With file and line."""


def read(path: Path) -> Scenario:
    scenario = Scenario(path)
    in_head, last = True, ""
    for number, raw in enumerate(path.read_text().splitlines(), 1):
        text = raw.partition("#")[0].rstrip()
        if not text.strip():
            continue
        key, colon, value = text.partition(":")
        if in_head and raw[0].isspace() and last:
            setattr(scenario, last, f"{getattr(scenario, last)} {text.strip()}")
        elif in_head and colon and key in ("Sequence", "Spec", "Shows"):
            last = "title" if key == "Sequence" else key.lower()
            setattr(scenario, last, value.strip())
        elif in_head and HEAD.match(text):
            last = ""
            scenario.heads.append((number, text))
        else:
            in_head = False
            scenario.lines.append((number, re.sub(r"\s+", " ", text.strip())))
    return scenario


def has_same_facts(expected: str, actual: str) -> bool:
    """Whether two lines close the same connection with the same facts in their reasons: numbers,
    and the names of packets, phases and keys. A final `...` in `expected` allows further facts."""
    action, _, reason = expected.partition(": ")
    other, _, other_reason = actual.partition(": ")
    wanted, found = (set(re.findall(r"\w*[A-Z0-9]\w*", text)) for text in (reason, other_reason))
    is_same = wanted <= found if expected.endswith("...") else wanted == found
    return action.startswith("closes ") and action == other and bool(wanted) and is_same


def play(path: Path) -> None:
    """Raises `Failed` at the first line that is not what happens."""
    scenario = read(path)
    at: Line = (0, "")
    try:
        stage, starting = _set_up(scenario)
        player = Player(stage)
        for sid in starting:
            stage.start(sid)
        for at in scenario.heads:
            player.begin(at[1])
        for at in scenario.lines:
            player.line(at[1])
        at = (at[0] + 1, "the end")
        player.end()
    except (Differs, Unreadable) as reason:
        raise Failed(f"{path.name}:{at[0]}: {at[1]}\n    {reason}") from None
    except Exception as fault:
        raise Failed(f"{path.name}:{at[0]}: {at[1]}\n    {fault!r}") from fault


# ---- the head


def _set_up(scenario: Scenario) -> tuple[Stage, list[int]]:
    said = {text.partition(":")[0]: text.partition(":")[2].strip() for _, text in scenario.heads}
    voters = [int(sid) for sid in said["voters"].split()]
    observers = [int(sid) for sid in said.get("observers", "").split()]
    members = membership(len(voters), len(observers))
    if sorted(members.servers) != voters + observers:
        raise Unreadable("voters are numbered from 1, observers go on from there")
    if "groups" in said or "weights" in said:
        members = _grouped(members, said)
    shows_votes = any(" vote " in text for _, text in scenario.lines)
    stage = Stage(members, _settings(said.get("settings", "")), shows_votes)
    starting = []
    for key, text in said.items():
        if key.startswith("server "):
            sid = int(key.removeprefix("server "))
            parts = [part.strip() for part in text.split(",")]
            stage.disks[sid] = _disk(parts)
            if "down" not in parts:
                starting.append(sid)
    return stage, starting


def _grouped(members: Membership, said: dict[str, str]) -> Membership:
    groups = {
        number: tuple(int(sid) for sid in group.split(":"))
        for number, group in enumerate(said.get("groups", "").split(), 1)
    }
    weights = [pair.split("=") for pair in said.get("weights", "").split()]
    return replace(members, groups=groups, weights={int(s): int(w) for s, w in weights})


_SETTINGS = {
    "tick": "tick_ms",
    "initLimit": "init_limit",
    "syncLimit": "sync_limit",
    "reconfigEnabled": "reconfig_enabled",
    "maxConcurrentSnapSyncs": "snap_syncs_max",
    "maxConcurrentDiffSyncs": "diff_syncs_max",
    "maxTimeToWaitForEpoch": "epoch_wait_ms",
    "forceSnapshotSync": "force_snapshot",
    "observerMaster": "observer_master",
}


def _settings(text: str) -> ZabSettings:
    fields = read_fields([part for part in text.split(",") if part])
    count = int(fields.pop("commitLogCount", "500"))
    factor = float(fields.pop("snapshotSizeFactor", "0.33"))
    settings = ZabSettings(tick_ms=1000, sync_limits=DiffLimits(count, factor))
    for key, value in fields.items():
        changed: dict[str, Any] = {_SETTINGS[key]: int(value) if value else True}
        settings = replace(settings, **changed)
    return settings


def _disk(parts: Sequence[str]) -> Disk:
    fields = read_fields(parts)
    log = read_runs(fields.get("log", ""))
    accepted, current = (int(epoch) for epoch in fields.get("epochs", "0 0").split())
    end = log[-1] if log else 0
    tree = read_zxid(fields["tree"]) if "tree" in fields else end
    served = [int(sid) for sid in fields.get("served", "").split()]
    lists = (Served(membership_of(served), current),) if served else ()
    return Disk(Rows(log), accepted, current, tree, "untrusted" not in fields, lists)


# ---- the lines


class Player:
    def __init__(self, stage: Stage) -> None:
        self.stage = stage
        self._inputs: list[tuple[re.Pattern[str], Callable[..., None]]] = [
            (re.compile(pattern), act)
            for pattern, act in (
                (r"(\d+) -x (\d+) (.+)", self._lost),
                (r"(\d+) -> (\d+) (.+)", self._message),
                (r"(\d+) -> all (.+)", self._to_all),
                (r"(\d+) connects to (\d+)(?: in place of (\d+))?", self._connects),
                (r"(\d+) cannot connect to (\d+)", self._cannot_connect),
                (r"the connection of (\d+) and (\d+) ends", self._ends),
                (r"(\d+) ms pass(?: at (\d+))?", self._pass),
                (r"(\d+) crashes", self._crashes),
                (r"(\d+) starts", self._starts),
                (r"(\d+) elects (\d+)", self._elects),
                (r"(\d+) proposes (.+)", self._proposes),
                (r"(\d+) forwards (.+)", self._forwards),
                (r"(\d+) asks for (.+)", self._revalidates),
                (r"(\d+) answers (\d+): (.+)", self._answers),
                (r"(\d+) hands on the sync of (\d+)", self._hands_on),
                (r"(\d+) syncs", self._syncs),
                (r"(\d+) is to have (\d+) lead", self._hand_over),
                (r"(\d+) reaches the quorum port of (\d+)", self._reaches),
                (r"(\d+) hears the oracle say (\S*)", self._oracle),
                (r"(\d+) fails to receive the snapshot", self._fails_to_receive),
            )
        ]

    def line(self, text: str) -> None:
        for pattern, act in self._inputs:
            match = pattern.fullmatch(text)
            if match is not None:
                act(*match.groups())
                return
        sid, _, said = text.partition(" ")
        if not sid.isdecimal():
            raise Unreadable("this is no line of a scenario")
        server = self._server(sid)
        if said.startswith(WRITES):
            server.wrote(said)
        else:
            self._expect(server, said)

    def begin(self, text: str) -> None:
        """`begins: 3 leads 1 2 4`: up to where all of them serve, as other files have it."""
        match = re.fullmatch(r"begins: (\d+) leads ([\d ]+)", text)
        if match is None:
            return
        all_of_them = [match[1], *match[2].split()]
        if self.stage.shows_votes:
            self.stage.elect()
        else:
            for sid in all_of_them:
                self._elects(sid, match[1])
        self.stage.settle()
        for sid in all_of_them:
            if not self._server(sid).peer.serving:
                raise Differs(f"server {sid} does not serve")

    def end(self) -> None:
        """Nothing has happened that is not in the file."""
        for server in self.stage.servers.values():
            server.nothing_is_left()
            if server.orders:
                raise Differs(f"{server.sid} waits for its disk: {len(server.orders)} orders")
            if vote_left(server):
                raise Differs("; ".join(vote_left(server)))

    def _server(self, sid: str) -> Server:
        server = self.stage.servers.get(int(sid))
        if server is None:
            raise Unreadable(f"server {sid} is played by the file, or down")
        return server

    def _expect(self, server: Server, expected: str) -> None:
        actual = server.told[0] if server.told else "nothing"
        begins = expected.endswith("...") and actual.startswith(expected[:-3].rstrip())
        if actual != expected and not begins and not has_same_facts(expected, actual):
            raise Differs(f"what {server.sid} does: {actual}")
        server.told.popleft()
        self._follow_up(server, actual)

    def _follow_up(self, server: Server, actual: str) -> None:
        """What the driver does about it."""
        stage = self.stage
        if actual.startswith("closes "):
            other = int(actual.split()[1].rstrip(":"))
            stage_conn = stage.conn(server.sid, other)
            del stage.conns[stage_conn]
            server.outbox.pop(other, None)
            if other in stage.servers:
                stage.servers[other].feed(i.Disconnected(stage_conn))

    # ---- messages

    def _to_all(self, sid: str, text: str) -> None:
        voters = sorted(line.id for line in self.stage.members.voters())
        for other in voters:
            if other != int(sid):
                self._message(sid, str(other), text)

    def _message(self, sid: str, to: str, text: str) -> None:
        self._pass_on(int(sid), int(to), text, arrives=True)

    def _lost(self, sid: str, to: str, text: str) -> None:
        self._pass_on(int(sid), int(to), text, arrives=False)

    def _pass_on(self, sid: int, to: int, text: str, *, arrives: bool) -> None:
        stage = self.stage
        if text.startswith("vote "):
            self._vote(sid, to, text, arrives=arrives)
            return
        kinds, fields = read_message(text)
        conn = stage.conn(sid, to)
        if sid in stage.servers:
            packets = [self._taken(sid, to, kind, zxid, fields) for kind, zxid in kinds]
        else:
            packets = [
                make_packet(kind, zxid, fields, sid=sid, members=stage.members)
                for kind, zxid in kinds
            ]
        if arrives and to in stage.servers:
            stage.servers[to].receives(conn, packets)
        if packets[-1][0] == Kind.SNAP and sid in stage.servers:
            stage.servers[sid].begin_snapshot(conn, packets[-1][1])

    def _taken(self, sid: int, to: int, kind: int, zxid: int, fields: dict[str, str]) -> Packet:
        """The next packet of a real server, if it is this one."""
        server = self.stage.servers[sid]
        packet = server.take(to)
        if packet is None:
            raise Differs(f"{sid} sends nothing to {to}")
        if packet[0] == kind == Kind.SNAP:
            packet = (kind, zxid, None, None)
        found = fields_of(packet)
        if kind == Kind.PING and "sessions" in fields:
            packet = (kind, packet[1], q.touches(read_sessions(fields["sessions"])), None)
            found["sessions"] = fields["sessions"]
        if kind in (Kind.PROPOSAL, Kind.INFORM) and packet[2] != body_of(packet[1]):
            raise Differs(f"{packet_text(packet)} brings another transaction: {packet[2]!r}")
        where_differs = kind not in OF_NO_ZXID and packet[1] != zxid
        said = {key: value.lower() for key, value in fields.items()}
        differs = any(found.get(key) != value for key, value in said.items())
        if packet[0] != kind or where_differs or differs:
            raise Differs(f"{sid} sends to {to}: {packet_text(packet)}")
        return packet

    def _vote(self, sid: int, to: int, text: str, *, arrives: bool) -> None:
        stage, vote = self.stage, read_vote(text)
        if sid in stage.servers:
            waiting = stage.servers[sid].votes.get(to)
            if not waiting:
                raise Differs(f"{sid} sends no vote to {to}")
            sent = waiting.popleft()
            if vote_text(sent) != text:
                raise Differs(f"{sid} sends to {to}: {vote_text(sent)}")
            vote = sent
        if arrives and to in stage.servers:
            stage.servers[to].feed(i.Notified(sid, vote))

    # ---- connections, time, life

    def _connects(self, sid: str, to: str, in_place_of: str | None) -> None:
        stage, learner, leader = self.stage, int(sid), int(to)
        if learner in stage.servers:
            told = f"connects to {in_place_of or to}"
            self._expect(stage.servers[learner], told)
        conn = stage.connect(learner, leader)
        if learner in stage.servers:
            stage.servers[learner].feed(i.Connected(conn))
        if leader in stage.servers:
            stage.servers[leader].feed(i.Accepted(conn))

    def _cannot_connect(self, sid: str, to: str) -> None:
        server = self._server(sid)
        self._expect(server, f"connects to {to}")
        server.feed(i.ConnectFailed("nobody listens"))

    def _ends(self, one: str, other: str) -> None:
        self.stage.cut(self.stage.conn(int(one), int(other)))

    def _pass(self, ms: str, at: str | None) -> None:
        self.stage.now += int(ms)
        for sid, server in sorted(self.stage.servers.items()):
            if at is None or int(at) == sid:
                server.feed(i.Tick())

    def _crashes(self, sid: str) -> None:
        self._server(sid)
        self.stage.crash(int(sid))

    def _starts(self, sid: str) -> None:
        self.stage.start(int(sid))

    def _elects(self, sid: str, leader: str) -> None:
        server = self._server(sid)
        server.elect(int(leader))
        self.stage.now = max(self.stage.now, server.now)

    # ---- a server's clients

    def _proposes(self, sid: str, runs: str) -> None:
        self._server(sid).feed(i.Propose([(zxid, body_of(zxid)) for zxid in read_runs(runs)]))

    def _forwards(self, sid: str, said: str) -> None:
        requests = [read_request(read_fields(one.split(","))) for one in said.split(";")]
        self._server(sid).feed(i.Forward(requests))

    def _revalidates(self, sid: str, said: str) -> None:
        fields = read_fields(said.split(","))
        session = int(fields["session"], 16)
        self._server(sid).feed(i.Revalidate(session, int(fields["timeout"])))

    def _answers(self, sid: str, to: str, said: str) -> None:
        fields = read_fields(said.split(","))
        conn = self.stage.conn(int(sid), int(to))
        session = int(fields["session"], 16)
        self._server(sid).feed(i.RevalidateAnswer(conn, session, fields["valid"] == "yes"))

    def _hands_on(self, sid: str, to: str) -> None:
        self._server(sid).feed(i.LearnerSync(self.stage.conn(int(sid), int(to))))

    def _syncs(self, sid: str) -> None:
        server = self._server(sid)
        server.tags += 1
        server.feed(i.Sync(server.tags, q.request(0x10, 1, 9, b"/")))

    def _hand_over(self, sid: str, leader: str) -> None:
        self._server(sid).feed(i.HandOver(int(leader)))

    def _reaches(self, sid: str, to: str) -> None:
        self._server(sid).feed(i.NeighborAnswered(int(to), Status(int(to))))

    def _oracle(self, sid: str, said: str) -> None:
        self._server(sid).feed(i.Oracle(said))

    def _fails_to_receive(self, sid: str) -> None:
        server = self._server(sid)
        server.orders.popleft()
        server.feed(i.SnapshotFailed("the stream broke off"))
