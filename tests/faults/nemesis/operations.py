"""What an operator does during faults: reconfigurations, leader moves, backups and restores.

An operation that is refused or interrupted is repeated. It must succeed once the faults are over.
Each write has a version as its condition, so a request that arrives late changes nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import shutil
from collections.abc import Callable
from typing import Any

from tests.faults.chaos.history import History
from tests.faults.nemesis.faults import NotDone, Wrong
from tests.faults.nemesis.plan import Fault
from tests.faults.nemesis.site import SUPERUSER, Site
from tests.harness import wire
from tests.harness.releases import stored_tree
from tests.harness.trees import CONFIG, Tree

SUBTREE = "/restored"
"""Restores change this subtree, which the load does not touch."""
_CONTENT = {"a": "first", "b": "second"}
_ANSWER_WITHIN_S = 5.0
_AGAIN_AFTER_S = 0.3
_MZXID = 1
"""Its place in a Stat."""


class Operator:
    """The operator of one run. `journal` has what the commands have printed."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.backup_directory = site.folder / "backup"
        self.journal = site.folder / "commands.log"
        self.copies: list[tuple[int, dict[str, Any]]] = []
        """The trees that were restored from the backup, each with its zxid."""
        self.last_refusal = ""
        self.sessions: set[int] = set()
        """The sessions in which the operator has written without a command."""
        self._first_zxid = 0
        self._addresses = itertools.cycle(site.addresses())

    async def prepare(self, sid: int) -> None:
        """Create the subtree, and make the first backup on this member."""
        await self._as_superuser(_furnish)
        self._first_zxid = await self._back_up(sid)

    # -- reconfigurations and leader moves -----------------------------------------------------

    async def change_role(self, site: Site, fault: Fault) -> None:
        (sid,) = fault.members
        role = site.places[sid].role
        other = "observer" if role == "participant" else "participant"
        await self._for_a_while(sid, site.line(sid).replace(role, other), fault.lasts_s)

    async def remove(self, site: Site, fault: Fault) -> None:
        await self._for_a_while(fault.members[0], None, fault.lasts_s)

    async def _for_a_while(self, sid: int, line: str | None, seconds: float) -> None:
        await self._as_superuser(lambda client: _reconfigure(client, sid, line))
        await asyncio.sleep(seconds)
        await self._as_superuser(lambda client: _reconfigure(client, sid, self.site.line(sid)))

    async def move_leader(self, site: Site, fault: Fault) -> None:
        (sid,) = fault.members
        await self._command(sid, "leader", "move", sid, site.servers[sid].config)

    # -- backups and restores ------------------------------------------------------------------

    async def backup(self, site: Site, fault: Fault) -> None:
        (sid,) = fault.members
        if not site.runs_zkd(sid):
            raise NotDone
        await self.copy(sid)

    async def copy(self, sid: int) -> dict[str, Any]:
        """Back up a member, and restore the backup to a scratch directory; the restored tree."""
        backed_up = await self._back_up(sid)
        scratch = self.site.folder / "scratch"
        told = await self._command(sid, "restore", self.backup_directory, "--data", scratch)
        zxid = _number(told["zxid"])
        if zxid < backed_up:
            raise Wrong(f"the backup has 0x{backed_up:x}, but 0x{zxid:x} was restored from it")
        tree = await asyncio.to_thread(stored_tree, scratch)
        shutil.rmtree(scratch)
        self.copies.append((zxid, tree))
        return tree

    async def _back_up(self, sid: int) -> int:
        config = self.site.servers[sid].config
        told = await self._command(sid, "backup", config, "--to", self.backup_directory)
        return _number(told["zxid"])

    async def restore(self, site: Site, fault: Fault) -> None:
        """Damage the subtree, and restore it from the first backup."""
        (sid,) = fault.members
        await self._as_superuser(_damage)
        source = (self.backup_directory, site.servers[sid].config)
        await self._command(
            sid, "restore", *source, "--path", SUBTREE, "--at", hex(self._first_zxid)
        )
        found = await self._as_superuser(_content)
        if found != _CONTENT:
            raise Wrong(f"{SUBTREE} has {found} after its restore, not {_CONTENT}")

    # -- the operator's tools ------------------------------------------------------------------

    async def _command(self, sid: int, *words: object) -> dict[str, Any]:
        """Repeat a command until it succeeds; the JSON object that it prints."""
        while True:
            done = await self.site.command(sid, *words, "--json")
            typed = " ".join(map(str, ("zkd", *words)))
            with self.journal.open("a") as journal:
                journal.write(f"member {sid}: {typed}: status {done.returncode}\n{done.stdout}\n")
            if "Traceback (most recent call last)" in done.stdout:
                raise Wrong(f"{typed} has crashed: {done.stdout[-1000:]}")
            if done.returncode == 0:
                self.last_refusal = ""
                begins = ("\n" + done.stdout).index("\n{")
                told: dict[str, Any] = json.JSONDecoder().raw_decode(done.stdout, begins)[0]
                return told
            self.last_refusal = f"{typed}: {done.stdout.strip()[-500:]}"
            await asyncio.sleep(_AGAIN_AFTER_S)

    async def _as_superuser[Found](self, work: Callable[[wire.Client], Found]) -> Found:
        """Try one member after the other until `work` ends without an error."""

        def attempt(host: str, port: int) -> Found:
            with wire.Client(port, _ANSWER_WITHIN_S, host) as client:
                self.sessions.add(client.session.session)
                client.ask(wire.AUTH, wire.auth("digest", SUPERUSER))
                client.ask(wire.SYNC, wire.text("/"))
                found = work(client)
                with contextlib.suppress(OSError, wire.ServerSilent):
                    client.close()
                return found

        while True:
            try:
                found = await asyncio.to_thread(attempt, *next(self._addresses))
            except (OSError, wire.ServerSilent, AssertionError) as error:
                self.last_refusal = repr(error)
                await asyncio.sleep(_AGAIN_AFTER_S)
            else:
                self.last_refusal = ""
                return found


def _number(zxid: int | str) -> int:
    return zxid if isinstance(zxid, int) else int(zxid, 16)


def _reconfigure(client: wire.Client, sid: int, line: str | None) -> None:
    """Give a member this server line, or none."""
    text = client.ask(wire.GET_DATA, wire.watched(CONFIG)).string()
    config = dict(one.split("=", 1) for one in text.splitlines())
    if config.get(f"server.{sid}") != line:
        joining, leaving = (f"server.{sid}={line}", None) if line else (None, str(sid))
        lists = b"".join(map(wire.text, (joining, leaving, None)))
        client.ask(wire.RECONFIG, lists + wire.long(int(config["version"], 16)))


def _furnish(client: wire.Client) -> None:
    if client.call(wire.EXISTS, wire.watched(SUBTREE))[0]:
        nodes = {SUBTREE: "", **{f"{SUBTREE}/{name}": data for name, data in _CONTENT.items()}}
        bodies = (wire.create(path, data.encode(), wire.OPEN, 0) for path, data in nodes.items())
        client.ask(wire.MULTI, wire.multi((wire.CREATE, body) for body in bodies))


def _damage(client: wire.Client) -> None:
    """Change one znode, delete another and create a third."""
    found = client.ask(wire.GET_DATA, wire.watched(f"{SUBTREE}/a"))
    if found.string() == _CONTENT["a"]:
        parts = [
            (wire.SET_DATA, wire.set_data(f"{SUBTREE}/a", b"damaged", found.stat().version)),
            (wire.DELETE, wire.versioned(f"{SUBTREE}/b", -1)),
            (wire.CREATE, wire.create(f"{SUBTREE}/c", b"new", wire.OPEN, 0)),
        ]
        client.ask(wire.MULTI, wire.multi(parts))


def _content(client: wire.Client) -> dict[str, str]:
    names = client.ask(wire.GET_CHILDREN, wire.watched(SUBTREE)).strings()
    return {n: client.ask(wire.GET_DATA, wire.watched(f"{SUBTREE}/{n}")).string() for n in names}


def wrong_in_copy(history: History, zxid: int, tree: dict[str, Any]) -> list[str]:
    """Where the registers of a tree at this zxid differ from what clients were told."""
    found = set()
    for op in history.ops:
        for state in op.states if op.answered else ():
            if state.mzxid > zxid:
                continue
            data, stat, _ = tree.get(state.path, ("", (0, -1), ""))
            value, mzxid = bytes.fromhex(data or "").decode(), stat[_MZXID]
            if not state.mzxid <= mzxid <= zxid or (mzxid == state.mzxid and value != state.value):
                found.add(f"the copy at 0x{zxid:x} has {state.path} = {value!r} of 0x{mzxid:x}")
    return sorted(found)


def differences_of_copy(served: Tree, copy: dict[str, Any], top: str) -> list[str]:
    """The paths at and below `top` at which a restored tree differs from a served one."""
    wanted = {
        path: [None if node.data is None else node.data.hex(), list(node.stat)]
        for path, node in served.items()
    }
    found = {path: node[:2] for path, node in copy.items() if f"{path}/".startswith(f"{top}/")}
    return sorted(path for path in wanted | found if wanted.get(path) != found.get(path))
