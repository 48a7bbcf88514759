"""A child process's side of its connection to the supervisor.

The control channel is a SOCK_SEQPACKET pair with one JSON object per packet. The supervisor sends
the launches of all processes, changes of the configuration, and the order to stop. The child
reports that it is ready and, once a second, that it is alive. It exits when the supervisor is gone.
"""

from __future__ import annotations

import base64
import contextlib
import errno
import gc
import json
import mmap
import pickle
import select
import socket
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from types import FrameType
from typing import TYPE_CHECKING, Any

from zkd.base.budget import FREED_HEAP
from zkd.base.errors import OperatorError
from zkd.base.system.heap import has_less_free, keep_freed_memory, return_free_memory
from zkd.base.system.parent import SupervisorGone as SupervisorGone
from zkd.config.servers import parse_membership
from zkd.plugins.guard import Imports
from zkd.plugins.running import RunningPlugins
from zkd.server import stacks
from zkd.telemetry import logs

if TYPE_CHECKING:
    from zkd.base.bus.bus import Bus
    from zkd.config import Config
    from zkd.telemetry.logs.event_file import Queue

DESCRIPTORS_MAX = 253
"""The most file descriptors that Linux passes with one packet (SCM_MAX_FD)."""
ALIVE_INTERVAL_S = 1.0
STACKS_INTERVAL_S = 0.5
TRIM_INTERVAL_S = 15.0
"""The seconds between returns of free heap pages to the system. Short-lived buffers, as of TLS
reads, leave holes too small for the next buffer, so the heap would grow for hours."""
FLOW_BYTES = 2 << 20
FLOW_S = 5.0
"""Large writes count as flowing for FLOW_S after a second with FLOW_BYTES of long messages."""


def quiet_collector() -> None:
    """Disable the garbage collector: requests create no cycles, and it would visit every znode."""
    gc.collect()
    gc.freeze()
    gc.disable()


def collect_cycles() -> None:
    """Run the garbage collector on the objects created since the last call. Survivors are never
    examined again, so a long-lived object must break its own reference cycles when it is closed."""
    gc.collect()
    gc.freeze()


class Board:
    """Shared memory with a slot for each front-end: the last zxid that its clients may have seen. A
    front-end writes its slot before it sends a reply or event that reflects the zxid. A slot is 8
    aligned bytes, written by one store, so it is never seen half written. The clients' sockets
    order the accesses (docs/development/architecture.md, "Shared memory")."""

    def __init__(self, slots: int) -> None:
        self.memory = mmap.mmap(-1, max(8 * slots, mmap.PAGESIZE))
        self.view = memoryview(self.memory).cast("Q")[:slots]


@dataclass
class Child:
    """A process's own identity, sockets and configuration, and its channel to the supervisor."""

    name: str
    """The process's name: `peer`, `storage`, `admin`, or `frontend N`."""
    launch: int
    """The number of this launch. Each start of a process gets a higher one."""
    config: Config
    control: socket.socket
    runtime_dir: Path
    board: Board
    listeners: list[socket.socket] = field(default_factory=list)
    """The listening sockets of the client port without TLS."""
    secure_listeners: list[socket.socket] = field(default_factory=list)
    """The listening sockets of the client port with TLS."""
    admin_listeners: list[socket.socket] = field(default_factory=list)
    """The listening sockets of the admin server; empty if its port could not be bound."""
    direct: socket.socket | None = None
    """The Unix socket on which other processes connect to send this one bus messages."""
    events: Queue | None = None
    """The queue of notable log events, which the admin process writes to the event file."""
    index: int = 0
    """The index of this front-end, from 0."""
    launches: dict[str, int] = field(default_factory=dict)
    """The present launch of every process, by name."""
    on_launches: Callable[[dict[str, int]], None] | None = None
    """Called with the current launches of all processes when one of them has ended or restarted."""
    on_reload: Callable[[], None] | None = None
    """Called when values of `config` have changed."""
    on_listeners: Callable[[], None] | None = None
    """Called when `listeners` and `secure_listeners` have been replaced."""
    stopping: bool = False
    """Whether the supervisor has ordered a stop. The main loop must then end."""
    served: bool = False
    """Whether this process was restarted after the server had begun serving."""
    server_started: float = 0.0
    """The Unix time at which the supervisor started."""
    started_zxid: int | None = None
    """The end of the log when the server started; None until storage knows."""
    hung_plugins: tuple[str, ...] = ()
    """The plugins to skip, because earlier launches of this process hung while loading them."""
    deaths: int = 0
    """How many processes of this server have ended unexpectedly since it was started."""
    reload_refused: bool = False
    """Whether the supervisor has refused the configuration at the last SIGHUP."""
    progress: str = ""
    """Storage's progress message while it is slow to start; otherwise empty."""
    failing: str = ""
    """Why the peer or storage keeps failing to start; otherwise empty."""
    trim_interval_s: float = TRIM_INTERVAL_S
    """The seconds between returns of free heap pages to the system."""
    _last_alive: float = 0.0
    _last_stacks: float = 0.0
    _last_trim: float = 0.0
    _flows_until: float = 0.0
    """The time until which large writes count as flowing; 0 if they do not flow."""
    _bus: Bus | None = None

    def __post_init__(self) -> None:
        self._orders = select.poll()
        self._orders.register(self.control, select.POLLIN)
        imports = Imports(self._report, self.hung_plugins)
        self.plugins = RunningPlugins(
            self.config, self._report, is_restart=self.served, imports=imports
        )

    def _report(self, **message: Any) -> None:
        with contextlib.suppress(SupervisorGone):  # the main loop finds that out
            self.say(**message)

    def join_bus(self) -> Bus:
        """Create this process's end of the bus; only after the fork, as ZeroMQ starts threads."""
        from zkd.base.bus.bus import Bus

        transport = self.config.bus_transport
        self._bus = Bus(self.name, self.launch, self.runtime_dir, self.direct, transport)
        self._bus.launches = self.launches
        return self._bus

    def stay_reachable(self) -> None:
        """Recreate this process's bus sockets if their files have been removed."""
        if self._bus is not None:
            self._bus.stay_reachable(self.runtime_dir)

    def say(self, **message: Any) -> None:
        """Send a message to the supervisor. Raises SupervisorGone."""
        try:
            self.control.send(json.dumps(message).encode())
        except BrokenPipeError, ConnectionResetError:
            raise SupervisorGone from None
        except BlockingIOError:
            pass  # the supervisor is stopped, or this process is to end: the next one will do

    def ready(self, **more: Any) -> None:
        """Report to the supervisor that this process has started and does its work."""
        self.say(ready=True, **more)

    def retrying(self, error: str) -> None:
        """Report to the supervisor that a step of the start has failed, and will be repeated."""
        self.say(retrying=error)

    def alive(
        self, now: float | None = None, about: Callable[[], tuple[bool, str]] | None = None
    ) -> None:
        """At most once a second, send the supervisor a heartbeat, recreate removed bus sockets and
        trim the heap if due. The main loop must call this often. `about` returns whether the
        server serves clients, and the text for systemd's status line."""
        now = time.monotonic() if now is None else now
        if now - self._last_alive >= ALIVE_INTERVAL_S:
            self._last_alive = now
            self.stay_reachable()
            logs.tick_events()
            self._trim(now)
            if about is None:
                self.say(alive=True)
            else:
                serves, text = about()
                self.say(alive=True, serves=serves, about=text)

    def alive_at(self) -> float:
        """Return the monotonic time at which `alive` has the next heartbeat to send."""
        return self._last_alive + ALIVE_INTERVAL_S

    def _trim(self, now: float) -> None:
        """Return the heap's free pages if that is due. While large writes flow, keep FREED_HEAP for
        the next values, because the kernel would have to clear each page again."""
        kept = FREED_HEAP.of(self.config.memory_budget)
        if self.name.startswith("frontend"):
            kept //= self.config.frontends
        is_due = now - self._last_trim >= self.trim_interval_s
        bus = None if self.name == "admin" else self._bus  # that process has its own rules
        if bus is not None and bus.inbox.take_long_bytes() >= FLOW_BYTES:
            self._flows_until = now + FLOW_S
            keep_freed_memory(kept)
        elif 0 < self._flows_until <= now:
            self._flows_until, is_due = 0.0, True
            keep_freed_memory()
        if is_due:
            self._last_trim = now
            if not (self._flows_until and has_less_free(kept)):
                return_free_memory()

    def report_stacks(self, number: int, frame: FrameType | None) -> None:
        """Handle SIGQUIT: send all threads' stacks to the supervisor, which logs them. Ignore a
        repeat within STACKS_INTERVAL_S, since the terminal and the supervisor may both signal."""
        now = time.monotonic()
        if now - self._last_stacks < STACKS_INTERVAL_S:
            return
        self._last_stacks = now
        with contextlib.suppress(SupervisorGone):  # the main loop finds that out
            for stack in stacks.of_threads(frame).items():
                self.say(stack=stack)

    def read_control(self) -> None:
        """Handle the waiting messages from the supervisor. Raises SupervisorGone."""
        while self._orders.poll(0):  # several times cheaper than a read that finds nothing
            try:
                packet, descriptors, _, _ = socket.recv_fds(self.control, 65536, DESCRIPTORS_MAX)
            except BlockingIOError:
                return
            except ConnectionResetError:
                raise SupervisorGone from None
            if not packet:
                raise SupervisorGone
            message = json.loads(packet)
            if "launches" in message:
                self.launches = message["launches"]
                self.deaths = message.get("deaths", self.deaths)
                self.runtime_dir = Path(message.get("runtime_dir", self.runtime_dir))
                if self._bus is not None:
                    self._bus.launches = self.launches
                self.stay_reachable()  # before the others are asked to answer there
                if self.on_launches is not None:
                    self.on_launches(self.launches)
            self.progress = message.get("progress", self.progress)
            self.started_zxid = message.get("started_zxid", self.started_zxid)
            self.failing = message.get("failing", self.failing)
            self.reload_refused = message.get("reload_refused", self.reload_refused)
            if message.get("stop"):
                self.stopping = True
            if "members" in message:
                self.config.take({"membership": parse_membership(message["members"])})
            if "client_ports" in message:
                self.config.take(message["client_ports"])
            if "listeners" in message:
                self._take_listeners(descriptors, *message["listeners"])
            if "plugins_offer" in message:
                self.plugins.offer(message["plugins_offer"], message["keys"])
            if "plugins_in_force" in message:
                self.plugins.follow(message["plugins_in_force"])
            if "reload" in message:
                self._reload(message["reload"])

    def _take_listeners(self, descriptors: list[int], plain: int, secure: int) -> None:
        """Take the sockets of new client ports. Raises OSError if some have not arrived: the
        process must then end, and its next launch inherits them."""
        if len(descriptors) != plain + secure:
            raise OSError(errno.EMFILE, "no file descriptor is free for the new client port")
        sockets = [socket.socket(fileno=descriptor) for descriptor in descriptors]
        for listener in sockets:
            listener.set_inheritable(False)
        self.listeners, self.secure_listeners = sockets[:plain], sockets[plain:]
        if self.on_listeners is not None:
            self.on_listeners()

    def _reload(self, changed: str) -> None:
        """Apply reloaded settings from the supervisor. `changed` has them pickled, in base64."""
        self.config.take(pickle.loads(base64.b64decode(changed)))
        with contextlib.suppress(OperatorError):  # the supervisor has said why
            logs.setup(self.config.log_config, self.name, server=self.config.name)
        if self.on_reload is not None:
            self.on_reload()
