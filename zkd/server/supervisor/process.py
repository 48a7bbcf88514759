"""The supervisor, which forks the processes of a server, monitors them and restarts each singly.

It imports once what they share and then forks, so they start quickly and share pages. To be able to
fork again at any time it has no thread, no event loop, no ZeroMQ context and no SQLite connection:
it lives on poll, signals, one control channel a child (see server/child.py) and, where systemd asks
for it, a datagram.

It holds the listening sockets, one a front-end with SO_REUSEPORT, and the admin server's, so
that connections queue up while a process is being started again.
"""

from __future__ import annotations

import base64
import contextlib
import gc
import json
import os
import pickle
import select
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterable

from zkd import config as configuration
from zkd.base import failpoints, installation
from zkd.base.errors import OperatorError
from zkd.base.system import rights, syscalls
from zkd.base.system.cgroup import ControlGroup
from zkd.base.system.heap import (
    keep_freed_memory,
    keep_no_large_blocks,
    keep_objects_in_heap,
    share_one_heap,
)
from zkd.base.system.network import Place
from zkd.base.system.ownership import give_to_owner
from zkd.base.system.parent import SupervisorGone, die_with_parent
from zkd.config import memory
from zkd.config.derived import fixed_at_start, own_line
from zkd.config.reloading import take_plugin_keys
from zkd.ops.local import data_folders
from zkd.plugins import loader
from zkd.server import stacks
from zkd.server.child import ALIVE_INTERVAL_S, NOT_SERVING, Board, Child, quiet_collector
from zkd.server.supervisor import client_ports, signals
from zkd.server.supervisor.reload_round import ReloadRound
from zkd.server.supervisor.socket_folder import SocketFolder
from zkd.server.supervisor.systemd import Systemd
from zkd.server.supervisor.temporary_files import temporary_folder
from zkd.server.supervisor.workers import Worker, main_of, preload, title
from zkd.telemetry import logs
from zkd.telemetry.logs import event_file
from zkd.telemetry.logs.event_feed import Feed
from zkd.telemetry.logs.format import conceal
from zkd.telemetry.metrics import descriptors

STOP_LIMIT_S = 1.7
"""Each kind of child has this long to stop, so that a late kind takes no time from storage. The
sum stays below the 10 s that the systemd unit and Docker allow."""
STORAGE_PATIENCE = 3
"""Storage may be waiting for the disk: it has this many times the watchdog's limit."""
LONG_START_S = 2.0
"""After so long the others hear how far the start of storage is, and tell it to whoever asks."""
QUICK_DEATH_S = 1.0
RESTART_DELAY_MAX_S = 5.0
STACKS_WITHIN_S = 1.0
"""A process that has not sent its stacks by then does not run Python at the moment."""
SOCKETS_WITHIN_S = 3.0
"""How long a restart waits for other processes to make their sockets again."""
LOOK_AGAIN_S = 0.01
DATA_ORDER = ("frontend", "peer", "storage")
STOP_ORDER = (*DATA_ORDER, "admin")


class Supervisor:
    """Runs one server until it is to stop; `run` is its whole life."""

    def __init__(
        self,
        config: configuration.Config,
        read_again: Callable[[], configuration.Config],
        ready: Callable[[], None] | None = None,
    ) -> None:
        """`read_again`: reads the configuration once more, for SIGHUP. `ready`: is called when all
        processes have started."""
        self._ready = ready
        self.config = config
        self._read_again = read_again
        self.log = logs.get("supervisor")
        self.sockets = SocketFolder(config, self.log)
        self.board = Board(config.frontends)
        self.systemd = Systemd(os.environ)
        self.workers: list[Worker] = []
        self._restart_wanted = ""
        """Why all processes that hold data should be started again."""
        self._members_changed = False
        """The ensemble uses another configuration."""
        self._reload_refused = False
        self._reload_wanted = False
        self._reloads = 0
        self._round: ReloadRound | None = None
        """The reload that waits for plugins."""
        self.announced = False
        self.next_launch = int(time.time() * 1000)
        self.deaths = 0
        self.began = time.monotonic()
        self._wake_r, self._wake_w = socket.socketpair()
        self._signals: list[int] = []
        self._ports: dict[str, list[Place]] = {}
        self._silent_stacks = stacks.SilentStacks()
        self._events = event_file.Queue()

    # -- starting ------------------------------------------------------------------------------

    def run(self) -> int:
        """Start everything, watch until a signal says stop; the exit status."""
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
            self._tell_launches()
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
        """Send the notable events of this process to the event file."""
        config = self.config
        server = config.name if config.standalone else f"server {config.my_id}"
        logs.feed_events(Feed(self._events.put, server, process))

    def _end_events(self) -> None:
        """Write the entries that came after the admin process had stopped."""
        logs.tick_events(ending=True)
        logs.feed_events(None)
        config = self.config
        writer = event_file.Writer(config.data_dir, sync=config.force_sync, started=self.announced)
        writer.add([line for line in self._events.take() if line])
        self._events.close()

    def _catch_signals(self) -> None:
        for end in (self._wake_r, self._wake_w):
            end.setblocking(False)
        signal.set_wakeup_fd(self._wake_w.fileno(), warn_on_full_buffer=False)
        signals.disarm(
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
        """Fork one child into a new launch."""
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
        """Run a child, from the fork to its exit status."""
        signal.set_wakeup_fd(-1)
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        signals.disarm((signal.SIGTSTP, stacks.SILENT))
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
            hung_plugins=worker.hung_plugins,
        )
        child.reload_refused = self._reload_refused
        signal.signal(signal.SIGQUIT, child.tell_stacks)
        self._silent_stacks.register()
        log = logs.get(worker.name)
        if worker.kind == "admin":
            share_one_heap()
            keep_no_large_blocks()
            keep_objects_in_heap()
            child.trim_interval_s = ALIVE_INTERVAL_S  # its tasks are large, short and rare
        else:
            quiet_collector()
            keep_freed_memory()
        try:
            main_of(worker.kind)(child)
        except SupervisorGone:
            return 0
        except OperatorError as e:
            log.error("process.refused", what=e.what, where=e.where, mend=e.mend)
            with contextlib.suppress(SupervisorGone):
                child.say(refused={"what": e.what, "where": e.where, "mend": e.mend})
            return 2
        except Exception:
            log.exception("process.failed")
            return 1
        finally:
            child.plugins.close()
            logs.tick_events(ending=True)
        return 0

    # -- watching ------------------------------------------------------------------------------

    def _watch(self) -> int:
        """Go round until everything has stopped; the exit status."""
        while True:
            self._poll(self._timeout_s())
            while self._signals:
                number = self._signals.pop(0)
                if number in (signal.SIGTERM, signal.SIGINT):
                    return self._stop_all()
                if number == signal.SIGHUP:
                    self._reload_wanted = True
                elif number == signal.SIGQUIT:
                    self._ask_for_stacks()
                elif number in signals.UNUSED:
                    self._explain_signals(number)
            refusal = self._reap()
            if refusal is not None:
                self._stop_all()
                raise refusal
            self._continue_reloads()
            if self._members_changed:
                self._take_members()
            if self._restart_wanted:
                self._restart_data()
            self._restart_due()
            self._look_for_stacks()
            if self.sockets.look(time.monotonic()):
                self._tell_launches()
            self._kill_silent()
            self._report()
            logs.tick_events()

    def _reload(self) -> None:
        """Read the configuration and the logging file again, and offer the plugins their keys."""
        self._reload_wanted = False
        self._reloads += 1
        try:
            new = self._read_again()
            conceal(new.raw)
            started = ReloadRound(self._reloads, self.config, new, self.workers, time.monotonic())
            logs.setup(new.log_config, "supervisor", server=self.config.name)
        except OperatorError as e:
            self._refuse_reload(e)
            return
        _log_findings(self.log, loader.unclaimed(new.raw))
        self._round = started
        for worker in started.asked:
            self._tell(worker, plugins_offer=started.number, keys=started.offered)

    def _continue_reloads(self) -> None:
        """Begin a reload that is wanted, and end the reload whose outcome is known."""
        self._end_reload()
        if self._reload_wanted and self._round is None:
            self._reload()
            self._end_reload()

    def _end_reload(self) -> None:
        """Put the new configuration in force here and in every child, unless a plugin refuses."""
        ended = self._round
        if ended is None or not ended.is_over(time.monotonic()):
            return
        self._round = None
        if ended.asked:
            take_plugin_keys(self.config, ended.in_force)
            self._tell_all(plugins_in_force=ended.in_force)
        if ended.refusal is not None:
            with contextlib.suppress(OperatorError):
                logs.setup(self.config.log_config, "supervisor", server=self.config.name)
            self._refuse_reload(ended.refusal)
            return
        self.config.take(ended.changed.values)
        self._tell_all(reload=base64.b64encode(pickle.dumps(ended.changed.values)).decode())
        self.log.info("reload.done", changed=ended.changed_keys)
        if ended.needs_restart:
            self.log.warning("reload.needs_restart", keys=ended.needs_restart)
        self._set_reload_refused(False)
        self._answer_reload(changed=ended.changed_keys, needs_restart=ended.needs_restart)

    def _refuse_reload(self, e: OperatorError) -> None:
        self.log.error("reload.refused", what=e.what, where=e.where, mend=e.mend)
        self._set_reload_refused(True)
        self._answer_reload(refused={"what": e.what, "where": e.where, "mend": e.mend})

    def _answer_reload(self, **result: object) -> None:
        if not self._reload_wanted:  # otherwise `zkd reload` waits for the next outcome
            self.systemd.reloaded(**result)

    def _set_reload_refused(self, refused: bool) -> None:
        self._reload_refused = refused
        self._tell_all(reload_refused=refused)

    def _take_members(self) -> None:
        """Use the ensemble's new configuration here and in every child. The processes restart only
        if they cannot follow it while they run, for example to listen on other ports."""
        self._members_changed = False
        old = self.config
        try:
            new = self._read_again()
        except OperatorError as e:
            self.log.error("reload.refused", what=e.what, where=e.where, mend=e.mend)
            return
        if new.membership == old.membership:
            return
        before = fixed_at_start(old)
        old.take({"listed": new.listed, "membership": new.membership})
        self._tell_all(members=new.membership.text())
        if fixed_at_start(old) != before:
            self._restart_wanted = f"the ensemble has changed this server's line to {own_line(old)}"
        if client_ports.places(old) != client_ports.places(new):
            self._listen_elsewhere(new)

    def _listen_elsewhere(self, new: configuration.Config) -> None:
        """Serve clients on other ports from now on, or on the old ones if those cannot be had."""
        try:
            ports = client_ports.resolve(new)
        except OperatorError as e:
            self.log.error("client_port.unchanged", what=e.what, where=e.where, mend=e.mend)
            return
        frontends = [worker for worker in self.workers if worker.kind == "frontend"]
        self._stop(("frontend",))
        for worker in frontends:
            for listener in worker.listeners:
                listener.close()
        try:
            sockets = client_ports.listen(new, ports)
        except OperatorError as e:
            self.log.error("client_port.unchanged", what=e.what, where=e.where, mend=e.mend)
            sockets = client_ports.listen(self.config, self._ports)
        else:
            self._ports = ports
            self.config.take({name: getattr(new, name) for name in client_ports.PLACES})
            self.log.info("client_port.changed", address=new.listen_address, port=new.listen_port)
        for worker, (plain, secure) in zip(frontends, sockets, strict=True):
            worker.plain, worker.secure = plain, secure
            worker.restart_at = time.monotonic()

    def _timeout_s(self) -> float:
        due = [w.restart_at - time.monotonic() for w in self.workers if w.restart_at]
        return max(0.0, min([1.0, *due]))

    def _poll(self, timeout_s: float) -> None:
        """Wait for something to happen and read what the children say."""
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
        if late > 1.0:  # we were stopped or starved ourselves: that is nobody's silence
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
        """Read everything one child has said."""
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
                    self._tell_all(progress="")
            if not self.announced:
                self.systemd.starting(self.workers)
            if "loading" in message:
                worker.loading = tuple(message["loading"])
            if "about" in message:
                worker.about = message["about"]
            if "status" in message:
                self.systemd.status(message["status"])
                self.log.info("process.status", name=worker.name, status=message["status"])
                if time.monotonic() - worker.started > LONG_START_S:
                    self._tell_all(progress=message["status"])
            if "stack" in message:
                worker.stacks_due = 0.0
                self._log_stack(worker.name, worker.pid, *message["stack"])
            if message.get("reloads_plugins"):
                worker.reloads_plugins = True
            if "plugins_answer" in message and self._round is not None:
                self._round.hear(worker, message)
            if message.get("members"):
                self._members_changed = True
            if message.get("restart"):
                self._restart_wanted = message["restart"]
            if "refused" in message:
                worker.status["refused"] = message["refused"]
            if not self.announced and all(w.ready for w in self.workers):
                self._announce()

    def _announce(self) -> None:
        """Everything serves: say so to the log and to systemd."""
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
        self.sockets.record()
        if plain := installation.plain():
            self.log.info("server.not_compiled", reason=plain.reason, mend=plain.mend)
        self.systemd.tell("READY=1")
        if self._ready is not None:
            self._ready()

    def _reap(self) -> OperatorError | None:
        """Notice children that have ended; an error if one refuses to start at all."""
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
            refused = worker.status.pop("refused", None)
            if isinstance(refused, dict) and not self.announced:
                refusal = OperatorError(**refused)
                continue
            if isinstance(refused, dict):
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
            self._tell_launches()  # the others must not wait for one that is not there
        return refusal

    def _restart_due(self) -> bool:
        """Start the processes whose pause is over. True if there were any: then launches are
        new."""
        now = time.monotonic()
        due = [w for w in self.workers if not w.pid and w.restart_at and w.restart_at <= now]
        if not due or not self._can_be_reached(due, now):
            return False
        for worker in due:
            if worker.control is not None:
                worker.control.close()
                worker.control = None
            self._start_again(worker)
        self._tell_launches()
        return True

    def _can_be_reached(self, due: list[Worker], now: float) -> bool:
        """Whether the processes that live listen where the new ones will look for them.

        If sockets have been removed, the new processes wait until they have been made again."""
        living = {worker.name: worker.launch for worker in self.workers if worker.pid}
        if self.sockets.is_whole(living) or now - due[0].restart_at > SOCKETS_WITHIN_S:
            return True
        self._tell_launches()
        time.sleep(LOOK_AGAIN_S)
        return False

    def _start_again(self, worker: Worker) -> None:
        """Start a process that has ended; if the machine cannot do it now, try again later."""
        try:
            self._start(worker)
        except OSError as error:
            self.log.error("process.not_started", name=worker.name, reason=str(error))
            worker.launch = 0
            worker.restart_at = time.monotonic() + RESTART_DELAY_MAX_S

    def _patience_s(self) -> dict[str, float]:
        """How long each kind of process may be silent."""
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
                self._log_silent_stack(worker)
                os.kill(worker.pid, signal.SIGKILL)
                worker.killed = now  # it is not heard of by that: the watchdog must not be fed

    def _report(self) -> None:
        """Feed systemd's watchdog; its status line: port, role and zxid."""
        now = time.monotonic()
        self.systemd.look(now, self.workers, self._patience_s())
        if self.announced and all(w.ready for w in self.workers):
            text = "".join(w.about for w in self.workers)
            if text and not text.startswith(NOT_SERVING):
                ports = (self.config.listen_port, self.config.secure_listen_port)
                text = f"Serving on port {next((port for port in ports if port > 0), 0)}, {text}"
            if self._reload_refused:
                text += "; the last reload was refused"
            if text:
                self.systemd.serving(now, text)

    # -- stacks --------------------------------------------------------------------------------

    def _ask_for_stacks(self) -> None:
        """SIGQUIT: log what each thread of each process is doing."""
        for thread, stack in stacks.of_threads(None).items():
            self._log_stack("supervisor", os.getpid(), thread, stack)
        for worker in self.workers:
            if worker.pid:
                os.kill(worker.pid, signal.SIGQUIT)
                worker.stacks_due = time.monotonic() + STACKS_WITHIN_S

    def _look_for_stacks(self) -> None:
        """Get the stacks of processes that have not answered."""
        for worker in self.workers:
            if worker.stacks_due and time.monotonic() >= worker.stacks_due:
                worker.stacks_due = 0.0
                if worker.pid:
                    self._log_silent_stack(worker)

    def _log_silent_stack(self, worker: Worker) -> None:
        stack = self._silent_stacks.of(worker.pid)
        self._log_stack(worker.name, worker.pid, "MainThread", stack)

    def _log_stack(self, name: str, pid: int, thread: str, stack: str) -> None:
        per = (name, thread)
        self.log.warning("process.stack", per=per, name=name, pid=pid, thread=thread, stack=stack)

    def _explain_signals(self, number: int) -> None:
        self.log.warning(
            "signal.unused",
            signal=signal.Signals(number).name,
            mend="SIGHUP reloads the configuration, SIGQUIT logs stack traces, SIGTERM stops the "
            "server",
        )

    # -- telling -------------------------------------------------------------------------------

    def _tell(self, worker: Worker, **message: object) -> None:
        if worker.control is not None and worker.pid:
            with contextlib.suppress(BlockingIOError, BrokenPipeError, ConnectionResetError):
                worker.control.send(json.dumps(message).encode())

    def _tell_all(self, **message: object) -> None:
        for worker in self.workers:
            self._tell(worker, **message)

    def _tell_launches(self) -> None:
        launches = {w.name: w.launch for w in self.workers if w.launch}
        self._tell_all(launches=launches, deaths=self.deaths, runtime_dir=str(self.sockets.path))

    # -- stopping ------------------------------------------------------------------------------

    def _stop_all(self) -> int:
        """Stop the children in order; whoever is late is killed (nothing is lost by that)."""
        began = time.monotonic()
        self.systemd.tell("STOPPING=1")
        self.log.info("server.stopping")
        self._stop(STOP_ORDER)
        self._give_to_owner()
        self.log.info("server.stopped", seconds=round(time.monotonic() - began, 3))
        return 0

    def _give_to_owner(self) -> None:
        """Give what root has made to the server's own user, who may run it next time."""
        for folder in {self.config.data_dir, self.config.data_log_dir}:
            give_to_owner(folder)

    def _stop(self, kinds: Iterable[str]) -> None:
        for kind in kinds:
            deadline = time.monotonic() + STOP_LIMIT_S
            group = [w for w in self.workers if w.kind == kind and w.pid]
            for worker in group:
                self._tell(worker, stop=True)
            for worker in group:
                self._wait_gone(worker, deadline)

    def _restart_data(self) -> None:
        """Start all processes again that hold the tree: other files take its place."""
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


def _log_findings(log: logs.Log, findings: Iterable[configuration.Finding]) -> None:
    for finding in findings:
        tell = log.warning if finding.level == "warning" else log.info
        tell("config.finding", key=finding.key, what=finding.what, mend=finding.mend)


def run(
    config_path: str | None, overrides: dict[str, str], ready: Callable[[], None] | None = None
) -> int:
    """Run a server until SIGTERM or SIGINT; the exit status. Raises OperatorError."""
    signals.disarm((signal.SIGHUP, signal.SIGQUIT))
    descriptors.raise_limit()
    config = configuration.load(config_path, overrides)
    conceal(config.raw)
    threading.excepthook = logs.report_thread_failure  # the children inherit both
    logs.setup(config.log_config, "supervisor", server=config.name)
    log = logs.get("supervisor")
    _log_findings(log, (*config.warnings, *memory.findings(config, ControlGroup().memory())))
    _log_findings(log, loader.unclaimed(config.raw))
    title("supervisor", config.name)
    with rights.private():
        data_folders.prepare(config)
        data_folders.warn_root(config, log)
        with temporary_folder(config.data_dir):
            return Supervisor(
                config, lambda: configuration.load(config_path, overrides), ready
            ).run()
