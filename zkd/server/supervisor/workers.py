"""The supervisor's child processes: their state, their entry points and what they share.

As the supervisor itself this module makes no thread, no event loop, no ZeroMQ context and no SQLite
connection: each child makes its own after the fork. The libraries are loaded before it.
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from zkd.server.child import Child


@dataclass
class Worker:
    """One child as the supervisor sees it, over all its launches."""

    name: str
    index: int = 0
    plain: list[socket.socket] = field(default_factory=list)
    secure: list[socket.socket] = field(default_factory=list)
    admin_listeners: list[socket.socket] = field(default_factory=list)
    pid: int = 0
    launch: int = 0
    control: socket.socket | None = None
    started: float = 0.0
    heard: float = 0.0
    killed: float = 0.0
    """When it was last killed for its silence."""
    ready: bool = False
    reloads_plugins: bool = False
    """Whether it has plugins that must be asked in a reload."""
    loading: tuple[str, ...] = ()
    """The plugins that it is loading, except built-in ones."""
    hung_plugins: tuple[str, ...] = ()
    """The plugins that it skips, because the watchdog killed it while they were loaded."""
    quick_deaths: int = 0
    restart_at: float = 0.0
    stacks_due: float = 0.0
    """By when it has to answer SIGQUIT; 0: it was not asked, or has answered."""
    about: str = ""
    """What it does, in its own words."""
    status: dict[str, object] = field(default_factory=dict)

    @property
    def listeners(self) -> list[socket.socket]:
        """Its sockets for connections, which all its launches share."""
        return [*self.admin_listeners, *self.plain, *self.secure]

    def note_end(self) -> None:
        """Decide which plugins the next launch skips. After an end for another reason it tries all
        again, so a process that refuses to run without a plugin recovers when the plugin does."""
        has_hung = self.loading and self.killed > self.started
        self.hung_plugins = (*self.hung_plugins, *self.loading) if has_hung else ()

    @property
    def kind(self) -> str:
        return self.name.split(" ")[0]


def main_of(kind: str) -> Callable[[Child], None]:
    """The entry point of a process; imported in the child, after the fork."""
    if kind == "frontend":
        from zkd.server.frontend.process import main
    elif kind == "peer":
        from zkd.server.peer.process import main
    elif kind == "storage":
        from zkd.server.storage.process import main
    else:
        from zkd.server.admin.process import main
    return main


def preload() -> None:
    """Import what several children need; nothing of it starts a thread or opens a file for good."""
    import asyncio

    import zkd.base.bus.sockets
    import zkd.plugins.auth
    import zkd.storage.treefile.writer
    import zkd.storage.txnlog.log
    import zkd.telemetry.metrics.loop_stalls
    import zkd.telemetry.metrics.moments
    import zkd.telemetry.status.four_letter_words
    import zkd.tree.prepare
    import zkd.tree.watches
    import zkd.zab.sessions.tracker

    del asyncio, zkd


def title(process: str, name: str) -> None:
    """What ps shows."""
    import setproctitle

    setproctitle.setproctitle(f"zkd: {process} [{name}]")
