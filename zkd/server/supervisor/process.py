"""The supervisor, which forks the processes of a server, monitors them and restarts each singly.

It imports their common modules before it forks, so they start quickly and share pages. To be able
to fork at any time, it has no thread, event loop, ZeroMQ context or SQLite connection. It holds the
listening sockets, so that connections queue up while a process restarts.
"""

from __future__ import annotations

import contextlib
import gc
import json
import os
import select
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterable
from types import FrameType
from typing import Final

from zkd import config as configuration
from zkd.base import failpoints, installation, syscalls
from zkd.base.attempts import cause_of
from zkd.base.errors import OperatorError
from zkd.base.system import rights
from zkd.base.system.heap import keep_freed_memory, keep_no_large_blocks, share_one_heap
from zkd.base.system.network import SocketAddress
from zkd.base.system.ownership import give_to_owner
from zkd.base.system.parent import SupervisorGone, die_with_parent
from zkd.config import memory
from zkd.config.derived import fixed_at_start, own_line
from zkd.config.reloading import take_texts
from zkd.ops.local import data_folders
from zkd.plugins import loader
from zkd.server import stacks
from zkd.server.child import Board, Child, quiet_collector
from zkd.server.supervisor import client_ports
from zkd.server.supervisor.folders import SocketFolder, temporary_folder
from zkd.server.supervisor.reloading import Reloader, log_findings
from zkd.server.supervisor.systemd import Systemd
from zkd.server.supervisor.workers import (
    StackLogger,
    Worker,
    failing,
    main_of,
    preload,
    send_to_all,
    title,
)
from zkd.telemetry import logs
from zkd.telemetry.logs import event_file
from zkd.telemetry.logs.event_feed import Feed
from zkd.telemetry.logs.format import conceal
from zkd.telemetry.metrics import descriptors

STOP_LIMIT_S = 1.7
"""The seconds that each kind of child has to stop before it is killed. The sum for all kinds stays
below the 10 s that the systemd unit and Docker allow."""
AUDIT_STOP_S = 2.5
"""The further seconds in which front-ends may write their queued audit events. The sum with these
stays below 10 s too."""
STORAGE_PATIENCE = 3
"""The factor on the watchdog's heartbeat timeout for storage, which may wait for the disk."""
LONG_START_S = 2.0
"""The seconds after which storage's startup progress is sent to the other processes for display."""
QUICK_DEATH_S = 1.0
RESTART_DELAY_MAX_S = 5.0
SOCKETS_WITHIN_S = 3.0
"""The maximum seconds that a child's restart waits for the others to recreate removed sockets."""
RETRY_PAUSE_S = 0.01
DATA_ORDER = ("frontend", "peer", "storage")
STOP_ORDER = (*DATA_ORDER, "admin")
UNUSED_SIGNALS: Final = (
    signal.SIGUSR1,
    signal.SIGUSR2,
    signal.SIGALRM,
    signal.SIGVTALRM,
    signal.SIGPROF,
    signal.SIGIO,
)
"""The signals that mean nothing to zkd. By default each of them would end a process."""
_TERMINAL_SIGNALS: Final = (signal.SIGTTIN, signal.SIGTTOU)
"""The signals by which a terminal stops a background process. They are ignored, because after a
handler the interrupted write would be retried forever."""


class Supervisor:
    """Runs one server until a signal stops it."""

    def __init__(
        self,
        config: configuration.Config,
        read_again: Callable[[], configuration.Config],
        ready: Callable[[], None] | None = None,
    ) -> None:
        """`read_again` rereads the configuration; `ready` is called once all children are up."""
        self._ready = ready
        self.config = config
        self._read_again = read_again
        self.log = logs.get("supervisor")
        self.sockets = SocketFolder(config, self.log)
        self.board = Board(config.frontends)
        self.systemd = Systemd(os.environ)
        self.workers: list[Worker] = []
        self._restart_wanted = ""
        """The reason for a pending restart of front-ends, peer and storage; otherwise ""."""
        self._members_changed = False
        """Whether the peer has reported a new configuration of the ensemble."""
        self._reloader = Reloader(
            config, read_again, self.workers, self.systemd, self.log, self.sockets.write_holder
        )
        self._stacks = StackLogger(self.workers, self.log)
        self.announced = False
        self._started = time.time()
        self._started_zxid: int | None = None
        self.next_launch = int(time.time() * 1000)
        self.deaths = 0
        self.began = time.monotonic()
        self._wake_r, self._wake_w = socket.socketpair()
        self._signals: list[int] = []
        self._ports: dict[str, list[SocketAddress]] = {}
        self._events = event_file.Queue()

    # -- starting ------------------------------------------------------------------------------

    def run(self) -> int:
        """Start and monitor the children until a signal stops the server; return that signal."""
        self._ports = client_ports.resolve(self.config)
        for i, (plain, secure) in enumerate(client_ports.listen(self.config, self._ports)):
            self.workers.append(Worker(f"frontend {i + 1}", index=i, plain=plain, secure=secure))
        self.sockets.make()  # not before: a server that is refused a port leaves none
        if self.config.distributed:
            from zkd.server.admin.callers import end_callers_of_last_run

            end_callers_of_last_run(self.config.data_dir, self.config.data_log_dir)
        admin = Worker("admin", admin_listeners=client_ports.listen_for_admin(self.config))
        self.workers += [Worker("storage"), Worker("peer"), admin]
        self._catch_signals()
        self._feed_events("supervisor")
        preload()
        gc.collect()
        gc.freeze()
        try:
            for worker in self.workers:
                self._start(worker)
            self._send_launches()
            return self._watch()
        finally:
            for worker in self.workers:
                if worker.pid:
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(worker.pid, signal.SIGKILL)
                    with contextlib.suppress(ChildProcessError):
                        os.waitpid(worker.pid, 0)
            self.sockets.remove()
            self._end_events()

    def _feed_events(self, process: str) -> None:
        """Send this process's notable log events to the server's event file."""
        config = self.config
        server = config.name if config.standalone else f"server {config.my_id}"
        logs.feed_events(Feed(self._events.put, server, process))

    def _end_events(self) -> None:
        """Write the last events to the event file, since its writer, the admin process, is gone."""
        logs.tick_events(ending=True)
        logs.feed_events(None)
        config = self.config
        writer = event_file.EventFileWriter(
            config.data_dir, sync=config.force_sync, started=self.announced
        )
        writer.add([line for line in self._events.take() if line])
        self._events.close()

    def _catch_signals(self) -> None:
        for end in (self._wake_r, self._wake_w):
            end.setblocking(False)
        signal.set_wakeup_fd(self._wake_w.fileno(), warn_on_full_buffer=False)
        _catch(
            (
                signal.SIGTERM,
                signal.SIGINT,
                signal.SIGHUP,
                signal.SIGCHLD,
                signal.SIGQUIT,
                stacks.SILENT,
            ),
            lambda n, _frame: self._signals.append(n),
        )

    def _start(self, worker: Worker) -> None:
        """Fork a process for `worker`, with a new launch number."""
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        ours.setblocking(False)
        theirs.setblocking(False)
        self.next_launch += 1
        worker.launch = self.next_launch
        direct = self.sockets.listen(worker.name, worker.launch)
        worker.control = ours
        worker.started = worker.heard = time.monotonic()
        worker.ready = worker.reloads_plugins = False
        worker.loading = ()
        worker.restart_at = 0.0
        parent = os.getpid()
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(OSError):  # its reader is gone, or its disk is full
                stream.flush()
        pid = os.fork()
        if pid == 0:
            status = 1
            try:
                die_with_parent(parent)
                status = self._child(worker, theirs, direct)
            except SupervisorGone:
                status = 0
            finally:
                os._exit(status)
        theirs.close()
        direct.close()
        worker.pid = pid
        self.log.debug("process.started", name=worker.name, pid=pid, life=worker.launch)

    def _child(self, worker: Worker, control: socket.socket, direct: socket.socket) -> int:
        """In a newly forked child, set up the process, run it, and return its exit status."""
        signal.set_wakeup_fd(-1)
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        _catch((signal.SIGTSTP, stacks.SILENT))
        for other in self.workers:
            if other.control is not None:
                other.control.close()
            if other is not worker:
                for listener in other.listeners:
                    listener.close()
        self._wake_r.close()
        self._wake_w.close()
        title(worker.name, self.config.name)
        failpoints.arm(process=worker.name)
        logs.setup(self.config.log_config, worker.name, server=self.config.name)
        self._feed_events(worker.name)
        child = Child(
            name=worker.name,
            launch=worker.launch,
            config=self.config,
            control=control,
            runtime_dir=self.sockets.path,
            board=self.board,
            listeners=worker.plain,
            secure_listeners=worker.secure,
            admin_listeners=worker.admin_listeners,
            direct=direct,
            events=self._events,
            index=worker.index,
            served=self.announced,
            server_started=self._started,
            started_zxid=self._started_zxid,
            hung_plugins=worker.hung_plugins,
        )
        child.reload_refused = self._reloader.refused
        signal.signal(signal.SIGQUIT, child.report_stacks)
        self._stacks.silent.register()
        log = logs.get(worker.name)
        if worker.kind == "admin":
            share_one_heap()
            keep_no_large_blocks()
        else:
            quiet_collector()
            keep_freed_memory()
        try:
            main_of(worker.kind)(child)
        except SupervisorGone:
            return 0
        except OperatorError as e:
            log.error("process.refused", **e.fields())
            with contextlib.suppress(SupervisorGone):
                child.say(refused=e.fields())
            return 2
        except Exception as error:
            log.exception("process.failed")
            with contextlib.suppress(SupervisorGone):
                child.say(crash=cause_of(error))
            return 1
        finally:
            child.plugins.close()
            logs.tick_events(ending=True)
        return 0

    # -- watching ------------------------------------------------------------------------------

    def _watch(self) -> int:
        """Run the main loop until a signal has stopped the server, and return its number."""
        while True:
            self._poll(self._timeout_s())
            while self._signals:
                number = self._signals.pop(0)
                if number in (signal.SIGTERM, signal.SIGINT):
                    self._stop_all()
                    return number
                if number == signal.SIGHUP:
                    self._reloader.wanted = True
                elif number == signal.SIGQUIT:
                    self._stacks.ask_all()
                elif number in UNUSED_SIGNALS:
                    self._explain_signals(number)
            refusal = self._reap()
            if refusal is not None:
                self._stop_all()
                raise refusal
            self._reloader.advance()
            if self._members_changed:
                self._take_members()
            if self._restart_wanted:
                self._restart_data()
            self._restart_due()
            self._stacks.log_overdue()
            if self.sockets.check(time.monotonic()):
                self._send_launches()
            self._kill_silent()
            self._report()
            logs.tick_events()

    def _take_members(self) -> None:
        """Read the ensemble's changed membership, and send it to all children. Schedule a restart
        if this server's own entry has changed in a way that running children cannot apply."""
        self._members_changed = False
        old = self.config
        try:
            new = self._read_again()
        except OperatorError as e:
            self.log.error("reload.refused", **e.fields())
            return
        if new.membership == old.membership:
            return
        before = fixed_at_start(old)
        old.take({"listed": new.listed, "membership": new.membership})
        send_to_all(self.workers, members=new.membership.text())
        if fixed_at_start(old) != before:
            self._restart_wanted = f"the ensemble has changed this server's line to {own_line(old)}"
        if client_ports.places(old) != client_ports.places(new):
            self._listen_elsewhere(new)
        if client_ports.places(old) == client_ports.places(new):
            take_texts(old, new, client_ports.KEYS)
            self.sockets.write_holder()

    def _listen_elsewhere(self, new: configuration.Config) -> None:
        """Give the running front-ends the client ports of `new`; keep the old ports if binding
        fails. Established connections stay in both cases."""
        frontends = [worker for worker in self.workers if worker.kind == "frontend"]
        held = [(worker.plain, worker.secure) for worker in frontends]
        try:
            ports = client_ports.resolve(new)
            sockets = client_ports.listen_instead(self.config, ports, self._ports, held)
        except OperatorError as e:
            self.log.error("client_port.unchanged", **e.fields())
            return
        self._ports = ports
        places = {name: getattr(new, name) for name in client_ports.PLACES}
        self.config.take(places)
        others = [worker for worker in self.workers if worker.kind != "frontend"]
        send_to_all(others, client_ports=places)
        for worker, (plain, secure) in zip(frontends, sockets, strict=True):
            worker.replace_listeners(plain, secure, places)
        self.log.info("client_port.changed", address=new.listen_address, port=new.listen_port)

    def _timeout_s(self) -> float:
        due = [worker.restart_at - time.monotonic() for worker in self.workers if worker.restart_at]
        return max(0.0, min([1.0, *due]))

    def _poll(self, timeout_s: float) -> None:
        """Wait for a signal or a child's message, and handle the messages."""
        poller = select.poll()
        by_fd: dict[int, Worker] = {}
        poller.register(self._wake_r, select.POLLIN)
        for worker in self.workers:
            if worker.control is not None:
                by_fd[worker.control.fileno()] = worker
                poller.register(worker.control, select.POLLIN)
        before = time.monotonic()
        ready = poller.poll(timeout_s * 1000)
        late = time.monotonic() - before - timeout_s
        if (
            late > 1.0
        ):  # we were stopped or starved ourselves: that time does not count as silence of a child
            for worker in self.workers:
                worker.heard += late
        for fd, _events in ready:
            if fd in by_fd:
                self._hear(by_fd[fd])
            else:
                with contextlib.suppress(BlockingIOError):
                    while self._wake_r.recv(256):
                        pass

    def _hear(self, worker: Worker) -> None:
        """Handle all messages that wait on a child's control channel."""
        assert worker.control is not None
        while True:
            try:
                packet = worker.control.recv(65536)
            except BlockingIOError:
                return
            except ConnectionResetError:
                packet = b""
            if not packet:
                worker.control.close()
                worker.control = None
                return
            worker.heard = time.monotonic()
            message = json.loads(packet)
            if message.get("ready"):
                if self.announced and not worker.ready:
                    logs.note("info", "process.restarted", name=worker.name)
                worker.ready = True
                if worker.name == "storage":
                    if self._started_zxid is None:
                        self._started_zxid = message["zxid"]
                    send_to_all(self.workers, progress="", started_zxid=self._started_zxid)
            if not self.announced:
                self.systemd.starting(self.workers)
            if "retrying" in message:
                worker.attempts.failed(message["retrying"])
            if worker.attempts.count and ("retrying" in message or "ready" in message):
                send_to_all(self.workers, failing=failing(self.workers))
            worker.crash = message.get("crash", worker.crash)
            if "loading" in message:
                worker.loading = tuple(message["loading"])
            if "about" in message:
                worker.serves, worker.about = message["serves"], message["about"]
            if "status" in message:
                self.systemd.status(message["status"])
                self.log.info("process.status", name=worker.name, status=message["status"])
                if time.monotonic() - worker.started > LONG_START_S:
                    send_to_all(self.workers, progress=message["status"])
            if "stack" in message:
                worker.stacks_due = 0.0
                self._stacks.log(worker.name, worker.pid, *message["stack"])
            self._reloader.schemes = message.get("schemes", self._reloader.schemes)
            if message.get("reloads_plugins"):
                worker.reloads_plugins = True
            if "plugins_answer" in message:
                self._reloader.hear(worker, message)
            if message.get("members"):
                self._members_changed = True
            if message.get("restart"):
                self._restart_wanted = message["restart"]
            if "refused" in message:
                worker.refusal = message["refused"]
            if not self.announced and all(worker.ready for worker in self.workers):
                self._announce()

    def _announce(self) -> None:
        """Report to the log, to systemd and to the `ready` callback that the server has started."""
        self.announced = True
        self._give_to_owner()
        first = self.workers[0]
        port, secure_port = (
            sockets[0].getsockname()[1] if sockets else -1
            for sockets in (first.plain, first.secure)
        )
        self.log.info(
            "server.ready",
            address=self.config.listen_address or "*",
            port=port,
            secure_port=secure_port,
            frontends=self.config.frontends,
            data=str(self.config.data_dir),
            seconds=round(time.monotonic() - self.began, 3),
        )
        for number in (port, secure_port):
            if number > 0:  # tests wait for these words of Apache ZooKeeper's log
                self.log.info("server.bound", text=f"binding to port {number}")
        self.sockets.record()
        if plain := installation.plain():
            self.log.info("server.not_compiled", reason=plain.reason, mend=plain.mend)
        self.systemd.notify("READY=1")
        if self._ready is not None:
            self._ready()

    def _reap(self) -> OperatorError | None:
        """Reap the children that have ended, and schedule their restarts. Return a child's error if
        it prevents the server's initial start; otherwise None."""
        refusal = None
        changed = False
        for worker in self.workers:
            if not worker.pid:
                continue
            pid, status = os.waitpid(worker.pid, os.WNOHANG)
            if not pid:
                continue
            if worker.control is not None:
                self._hear(worker)
            lived = time.monotonic() - worker.started
            changed = True
            worker.pid = 0
            worker.note_end()
            worker.count_failure(os.waitstatus_to_exitcode(status), lived)
            refused, worker.refusal = worker.refusal, None
            if refused is not None and not self.announced:
                refusal = OperatorError(**refused)
                continue
            if refused is not None:
                self.systemd.status(f"{worker.name} failed to start: {refused['what']}")
            quick = lived < QUICK_DEATH_S or not worker.ready
            worker.quick_deaths = worker.quick_deaths + 1 if quick else 0
            delay = 0.0
            if worker.quick_deaths:
                delay = min(0.02 * 2.0 ** (worker.quick_deaths - 1), RESTART_DELAY_MAX_S)
            self.log.error(
                "process.died",
                name=worker.name,
                status=os.waitstatus_to_exitcode(status),
                lived_s=round(lived, 3),
                again_in_s=round(delay, 3),
            )
            worker.restart_at = time.monotonic() + delay
            worker.launch = 0
            self.deaths += 1
        if changed and refusal is None and not self._restart_due():
            self._send_launches()  # the others must not wait for one that is not there
        return refusal

    def _restart_due(self) -> bool:
        """Restart the dead children whose restart delay is over. Return whether there were any."""
        now = time.monotonic()
        due = [
            worker
            for worker in self.workers
            if not worker.pid and worker.restart_at and worker.restart_at <= now
        ]
        if not due or not self._can_be_reached(due, now):
            return False
        for worker in due:
            if worker.control is not None:
                worker.control.close()
                worker.control = None
            self._start_again(worker)
        self._send_launches()
        return True

    def _can_be_reached(self, due: list[Worker], now: float) -> bool:
        """Return whether the children `due` for a restart could connect to the running ones, whose
        socket files may have been removed. After waiting SOCKETS_WITHIN_S, return True anyway."""
        living = {worker.name: worker.launch for worker in self.workers if worker.pid}
        if self.sockets.has_sockets_of(living) or now - due[0].restart_at > SOCKETS_WITHIN_S:
            return True
        self._send_launches()
        time.sleep(RETRY_PAUSE_S)
        return False

    def _start_again(self, worker: Worker) -> None:
        """Restart a child that has ended; after an OSError, schedule another attempt."""
        try:
            self._start(worker)
        except OSError as error:
            self.log.error("process.not_started", name=worker.name, reason=str(error))
            worker.attempts.failed(cause_of(error))
            worker.launch = 0
            worker.restart_at = time.monotonic() + RESTART_DELAY_MAX_S

    def _patience_s(self) -> dict[str, float]:
        """Return the seconds without a heartbeat after which each kind of child is killed."""
        limit_s = self.config.watchdog_timeout / 1000
        return dict.fromkeys(STOP_ORDER, limit_s) | {"storage": limit_s * STORAGE_PATIENCE}

    def _kill_silent(self) -> None:
        now = time.monotonic()
        patience_s = self._patience_s()
        for worker in self.workers:
            limit_s = patience_s[worker.kind]
            if worker.pid and now - max(worker.heard, worker.killed) > limit_s:
                self.log.error("process.silent", name=worker.name, pid=worker.pid, limit_s=limit_s)
                for plugin in worker.loading:
                    mend = "repair the plugin, or list it in plugins.disabled"
                    self.log.error("plugin.hung", plugin=plugin, name=worker.name, mend=mend)
                self._stacks.log_silent(worker)
                os.kill(worker.pid, signal.SIGKILL)
                worker.killed = now  # `heard` stays, so systemd's watchdog is not fed

    def _report(self) -> None:
        """Feed systemd's watchdog, and show the port, the role and the zxid in its status line."""
        now = time.monotonic()
        self.systemd.feed_watchdog(now, self.workers, self._patience_s())
        if self.announced and all(worker.ready for worker in self.workers):
            text = "".join(worker.about for worker in self.workers)
            if text and any(worker.serves for worker in self.workers):
                ports = (self.config.listen_port, self.config.secure_listen_port)
                text = f"Serving on port {next((port for port in ports if port > 0), 0)}, {text}"
            if self._reloader.refused:
                text += "; the last reload was refused"
            if text:
                self.systemd.serving(now, text)

    def _explain_signals(self, number: int) -> None:
        self.log.warning(
            "signal.unused",
            signal=signal.Signals(number).name,
            mend="SIGHUP reloads the configuration, SIGQUIT logs stack traces, SIGTERM stops the "
            "server",
        )

    def _send_launches(self) -> None:
        launches = {worker.name: worker.launch for worker in self.workers if worker.launch}
        send_to_all(
            self.workers,
            launches=launches,
            deaths=self.deaths,
            failing=failing(self.workers),
            runtime_dir=str(self.sockets.path),
        )

    # -- stopping ------------------------------------------------------------------------------

    def _stop_all(self) -> None:
        """Stop front-ends, peer, storage and admin, in that order."""
        began = time.monotonic()
        self.systemd.notify("STOPPING=1")
        self.log.info("server.stopping")
        self._stop(STOP_ORDER)
        self._give_to_owner()
        self.log.info("server.stopped", seconds=round(time.monotonic() - began, 3))

    def _give_to_owner(self) -> None:
        """If running as root, give root's files in each data directory to the directory's owner."""
        for folder in {self.config.data_dir, self.config.data_log_dir}:
            give_to_owner(folder)

    def _stop(self, kinds: Iterable[str]) -> None:
        for kind in kinds:
            audits = kind == "frontend" and self.config.audit_enable
            deadline = time.monotonic() + STOP_LIMIT_S + (AUDIT_STOP_S if audits else 0.0)
            group = [worker for worker in self.workers if worker.kind == kind and worker.pid]
            for worker in group:
                worker.send(stop=True)
            for worker in group:
                self._wait_gone(worker, deadline)

    def _restart_data(self) -> None:
        """Restart the front-ends, peer and storage, for example when a restore replaces files."""
        reason, self._restart_wanted = self._restart_wanted, ""
        self.log.warning("server.begins_anew", reason=reason)
        self._stop(DATA_ORDER)
        for worker in self.workers:
            if worker.kind in DATA_ORDER:
                worker.restart_at = time.monotonic()

    def _wait_gone(self, worker: Worker, deadline: float) -> None:
        if not syscalls.reap_child(worker.pid, deadline):
            self.log.warning("process.killed", name=worker.name, reason="did not stop in time")
            os.kill(worker.pid, signal.SIGKILL)
            os.waitpid(worker.pid, 0)
        worker.pid = 0


def _nothing(number: int, frame: FrameType | None) -> None:
    """Ignore a signal."""


def _catch(
    more: Iterable[signal.Signals] = (),
    handler: Callable[[int, FrameType | None], object] = _nothing,
) -> None:
    """Install `handler` for UNUSED_SIGNALS and `more`; ignore SIGTTIN and SIGTTOU. An empty handler
    is used instead of SIG_IGN, which the programs that zkd executes would inherit."""
    for number in (*UNUSED_SIGNALS, *more):
        signal.signal(number, handler)
    for number in _TERMINAL_SIGNALS:
        signal.signal(number, signal.SIG_IGN)


def run(
    config_path: str | None,
    overrides: dict[str, str],
    ready: Callable[[], None] | None = None,
    *,
    title_suffix: str = "",
) -> int:
    """Run a server until SIGTERM or SIGINT, and return that signal. Raises OperatorError."""
    _catch((signal.SIGHUP, signal.SIGQUIT))
    descriptors.raise_limit()
    config = configuration.load(config_path, overrides)
    conceal(config.raw)
    threading.excepthook = logs.report_thread_failure  # the children inherit both
    logs.setup(config.log_config, "supervisor", server=config.name)
    log = logs.get("supervisor")
    log_findings(log, (*config.warnings, *memory.findings(config)))
    log_findings(log, loader.unclaimed(config.raw))
    title("supervisor", config.name, title_suffix)
    with rights.private():
        data_folders.prepare(config)
        data_folders.close_files(config, log)
        data_folders.warn_not_emptied(config, log)
        data_folders.warn_root(config, log)
        with temporary_folder(config.data_dir):
            return Supervisor(
                config, lambda: configuration.load(config_path, overrides), ready
            ).run()
