"""Compiles the modules that serve requests to machine code (mypyc), where that is possible.

As hatchling's build hook for the wheel, and as a program for a checkout: `python hatch_build.py`
puts the compiled modules beside their sources. `--no-wait` does so if they are ready, and otherwise
has them compiled in the background for the next call; `--stop` ends that. `--prune` only removes
them if they are outdated, `--list` prints the sources that they depend on.
It needs mypyc (which comes with mypy), setuptools, a C compiler and Python's headers. Where one of
them is missing, and where compiling fails for any other reason, the modules stay plain Python:
slower, otherwise the same. The wheel then carries the reason, which `zkd version` shows.
ZKD_COMPILE=0 asks for plain Python.

Python prefers a compiled module to its source, so a change has to be compiled again: `make
compile` does that, and until then tests/conftest.py has the tests run as plain Python.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import platform
import re
import shutil
import signal
import subprocess
import sys
import sysconfig
import tempfile
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import IO, Any

if sys.version_info < (3, 14):  # here pip says so before it fetches anything more
    sys.exit(f"zkd needs Python 3.14 or later; this is {platform.python_version()}")

try:
    from hatchling.builders.hooks.plugin.interface import BuildHookInterface
except ImportError:  # run as a program
    BuildHookInterface = object

ROOT = Path(__file__).resolve().parent
GROUP = "zkd"
"""Names the shared library of all compiled modules: zkd__mypyc."""
MODULES = """
zkd/base/checksums.py
zkd/base/failpoints.py
zkd/base/pieces.py
zkd/base/bus/messages.py
zkd/base/bus/shared.py
zkd/base/bus/sockets.py
zkd/base/bus/txns.py
zkd/base/jute/codec.py
zkd/base/jute/path_filter.py
zkd/base/jute/protocol.py
zkd/base/jute/quorum.py
zkd/base/jute/txn.py
zkd/telemetry/metrics/cost.py
zkd/telemetry/metrics/instruments.py
zkd/telemetry/metrics/loop_stalls.py
zkd/telemetry/metrics/moments.py
zkd/telemetry/metrics/namespace_writes.py
zkd/telemetry/metrics/registry.py
zkd/telemetry/metrics/shares.py
zkd/telemetry/metrics/top_keys.py
zkd/server/frontend/ports/acceptor.py
zkd/server/frontend/connections/client.py
zkd/server/frontend/connections/frames.py
zkd/server/frontend/serving/handshake.py
zkd/server/frontend/serving/pipeline.py
zkd/server/frontend/connections/replies.py
zkd/server/frontend/connections/states.py
zkd/server/frontend/ports/tls.py
zkd/server/frontend/flow/admission.py
zkd/server/frontend/flow/intake.py
zkd/server/frontend/flow/tenant_meter.py
zkd/server/frontend/flow/tenants.py
zkd/server/frontend/flow/throttle.py
zkd/server/frontend/flow/watch_limits.py
zkd/server/frontend/grant.py
zkd/server/frontend/other_frontends.py
zkd/server/frontend/process.py
zkd/server/frontend/replica/cache.py
zkd/server/frontend/reading/long_reads.py
zkd/server/frontend/reading/misses.py
zkd/server/frontend/replica/listings.py
zkd/server/frontend/replica/packed.py
zkd/server/frontend/reading/reads.py
zkd/server/frontend/replica/replica.py
zkd/server/frontend/replica/sorted_names.py
zkd/server/frontend/replica/tree_view.py
zkd/server/frontend/reporting/costs.py
zkd/server/frontend/counters.py
zkd/server/frontend/reporting/reporters.py
zkd/server/frontend/reporting/request_metrics.py
zkd/server/frontend/reporting/sightings.py
zkd/server/frontend/serving/commits.py
zkd/server/frontend/writing/from_peer.py
zkd/server/frontend/writing/renewals.py
zkd/server/frontend/writing/resumption.py
zkd/server/frontend/writing/to_peer.py
zkd/server/frontend/writing/write_queue.py
zkd/server/peer/backlog.py
zkd/server/peer/frontends.py
zkd/server/peer/gathering.py
zkd/server/peer/growth.py
zkd/server/peer/member/persistence/disk.py
zkd/server/peer/member/driver.py
zkd/server/peer/member/network/flow.py
zkd/server/peer/member/roles/leader.py
zkd/server/peer/member/roles/learner.py
zkd/server/peer/member/metrics.py
zkd/server/peer/member/network/links.py
zkd/server/peer/member/persistence/loading.py
zkd/server/peer/member/clients/pacing.py
zkd/server/peer/member/process.py
zkd/server/peer/member/roles/read_only.py
zkd/server/peer/member/clients/replayed.py
zkd/server/peer/member/clients/service.py
zkd/server/peer/member/clients/sessions.py
zkd/server/peer/metrics.py
zkd/server/peer/primary.py
zkd/server/peer/process.py
zkd/server/peer/role.py
zkd/server/peer/sessions.py
zkd/server/peer/standalone.py
zkd/server/peer/storage_link.py
zkd/server/peer/validator.py
zkd/server/peer/wire/lagging.py
zkd/server/peer/wire/link.py
zkd/server/peer/wire/link_writer.py
zkd/server/peer/wire/quorum_port.py
zkd/server/storage/metrics.py
zkd/server/storage/process.py
zkd/server/storage/subscribers.py
zkd/storage/treefile/btree.py
zkd/storage/treefile/changes.py
zkd/storage/treefile/counters.py
zkd/storage/treefile/descent.py
zkd/storage/treefile/page_format.py
zkd/storage/treefile/prefetch.py
zkd/storage/engine.py
zkd/storage/txnlog/log.py
zkd/storage/txnlog/keeper.py
zkd/storage/txnlog/mark.py
zkd/storage/treefile/noderows.py
zkd/storage/txnlog/replay.py
zkd/storage/treefile/schedule.py
zkd/storage/treefile/sums.py
zkd/storage/treefile/tallies.py
zkd/storage/treefile/writer.py
zkd/tree/acl.py
zkd/tree/state.py
zkd/tree/base.py
zkd/tree/digest.py
zkd/tree/effects.py
zkd/tree/ephemeral.py
zkd/tree/lookups.py
zkd/tree/multi.py
zkd/tree/nodes.py
zkd/tree/operations.py
zkd/tree/paths.py
zkd/tree/prepare.py
zkd/tree/quota.py
zkd/tree/room.py
zkd/tree/settings.py
zkd/tree/stat.py
zkd/tree/tenant_usage.py
zkd/tree/watches.py
zkd/zab/learning/catch_up.py
zkd/zab/electing/election.py
zkd/zab/electing/fast_leader_election.py
zkd/zab/leading/broadcast.py
zkd/zab/leading/handover.py
zkd/zab/heartbeats.py
zkd/zab/health.py
zkd/zab/history.py
zkd/zab/inputs.py
zkd/zab/invariants.py
zkd/zab/leading/leader.py
zkd/zab/learning/following.py
zkd/zab/learning/learner.py
zkd/zab/leading/learner_handler.py
zkd/zab/sessions/leases.py
zkd/zab/sessions/local_sessions.py
zkd/zab/leading/observer_master.py
zkd/zab/outputs.py
zkd/zab/peer.py
zkd/zab/quorum.py
zkd/zab/reconfiguration.py
zkd/zab/learning/reports.py
zkd/zab/sessions/resumption.py
zkd/zab/sessions/tracker.py
zkd/zab/settings.py
zkd/zab/leading/learners.py
zkd/zab/state.py
zkd/zab/leading/synchronize.py
zkd/zab/electing/votes.py
zkd/zab/waits.py
zkd/zab/zxid.py
""".split()  # noqa: SIM905

TYPES = [
    "--config-file=",
    "--no-site-packages",
    "--ignore-missing-imports",
    "--follow-imports=silent",
]
"""What mypyc knows of types depends on mypy and these sources alone: not on the packages that are
installed, nor on the user's configuration of mypy. Other modules' type errors do not matter."""

CALLS_WITHIN = ["-fvisibility=hidden", "-fno-semantic-interposition", "-fno-plt"]
"""Functions of the one library call each other directly, not as if another could replace them."""

OLDEST, NEWEST = (3, 14), (3, 15)
MACHINES = ("x86_64", "aarch64")
"""For these Python versions and machines the packages that compile need no compiler themselves."""

PLAIN = 3
"""The exit status of this program when the modules stay plain Python."""
REASON_FILE = "zkd/not_compiled.txt"
"""Where a wheel of plain Python keeps the reason."""
STAGE = ROOT / ".venv" / "compile"
"""Where a checkout's modules wait, compiled, until `make` puts them beside their sources."""
WHY_PLAIN = STAGE / "not_compiled.txt"
"""Where a checkout keeps the reason. A server logs it at its start."""
LOG = STAGE / "log"
SOURCES = "zkd/**/*.py"
IMPORT = re.compile(r"(?:from|import) (zkd[\w.]*)(?: import (\([^)]*\)|.*))?")
"""Matches an import from zkd: the module, and the names that may be modules in it."""
NOT_YET = "not compiled yet: that takes about 5 minutes in the background; a later make run uses it"
PRUNED = "the compiled modules were older than their sources; `make compile` builds them again"
PROGRESS = "zkd: "
"""Begins the lines of the compiling process that are shown at once."""


class CannotCompile(Exception):
    """Its text is the reason, with what to do about it."""


def obstacle() -> str:
    """Why this machine cannot compile, whatever is installed for Python; empty if it can."""
    if os.environ.get("ZKD_COMPILE", "") == "0":
        return "ZKD_COMPILE=0 was set"
    if sys.implementation.name != "cpython" or sysconfig.get_config_var("Py_GIL_DISABLED"):
        return "only the ordinary CPython is compiled for"
    compiler = os.environ.get("CC") or (sysconfig.get_config_var("CC") or "cc").split()[0]
    if shutil.which(compiler.split()[0]) is None:
        return f"there was no C compiler ({compiler}); on Debian: apt-get install gcc"
    if not Path(sysconfig.get_paths()["include"], "Python.h").exists():
        return "there was no Python.h; install Python's headers"
    return ""


def missing() -> str:
    """Why nothing can be compiled here and now; empty if it can."""
    if reason := obstacle():
        return reason
    try:
        import mypyc.build
        import setuptools  # noqa: F401
    except ImportError as error:
        return f"{cause(str(error))}; with Python {platform.python_version()}, {platform.machine()}"
    del mypyc
    return ""


def cause(output: str) -> str:
    """The one line of a compiler's output that says what was wrong."""
    if "failed to map segment" in output:
        return "the temporary folder is mounted noexec; set TMPDIR to a folder that is not"
    lines = [" ".join(line.split()) for line in output.splitlines() if line.strip()]
    errors = [line for line in lines if re.search(r"\berror\b", line, re.IGNORECASE)]
    return (errors or lines[-1:] or ["it said nothing"])[0][:300]


def compiled(root: Path) -> list[Path]:
    """The compiled modules that are there, their shared library first."""
    return [*root.glob(f"{GROUP}__mypyc.*.so"), *root.glob("zkd/**/*.so")]


def inputs(root: Path) -> list[str]:
    """The sources of the compiled code: MODULES, and all that they import, directly or not.

    mypyc copies the constants and the types of plain modules into the code that it compiles.
    """
    known = {str(path.relative_to(root)) for path in root.glob(SOURCES)}
    found = known.intersection(MODULES)
    unread = list(found)
    while unread:
        for package, names in IMPORT.findall((root / unread.pop()).read_text("utf-8")):
            folder = package.replace(".", "/")
            members = [f"{folder}/{name}" for name in re.findall(r"\w+", names)]
            files = {stem + end for stem in (folder, *members) for end in (".py", "/__init__.py")}
            unread += (files & known) - found
            found |= files & known
    return sorted(found)


def stale(root: Path) -> list[Path]:
    """Compiled modules that have no source, or that are older than one of the inputs."""
    libraries = [library for library in compiled(root) if library.parent != root]
    if not libraries:
        return []
    changed_at = max(((root / name).stat().st_mtime_ns for name in inputs(root)), default=0)
    return [
        library
        for library in libraries
        if not library.with_name(library.name.partition(".")[0] + ".py").exists()
        or changed_at > library.stat().st_mtime_ns
    ]


def usable() -> list[Path]:
    """The compiled modules of this checkout, if they are all there for this Python, and new."""
    suffix = sysconfig.get_config_var("EXT_SUFFIX")
    modules = [ROOT / f"{GROUP}__mypyc.py", *(ROOT / module for module in MODULES)]
    libraries = [module.with_suffix(suffix) for module in modules]
    there = all(library.exists() for library in libraries)
    return libraries if there and not stale(ROOT) else []


def compile_into(target: Path) -> list[Path]:
    """Compile all of MODULES; the files, below `target` as they belong below the root.

    Raises CannotCompile, and OSError where files cannot be written.
    """
    say("compiling the modules that serve requests: a few minutes (ZKD_COMPILE=0 skips this)")
    with tempfile.TemporaryDirectory(prefix="zkd-compile-") as folder:
        ignored = shutil.ignore_patterns("*.so", "__pycache__")
        shutil.copytree(ROOT / "zkd", Path(folder, "zkd"), ignore=ignored)
        run([str(Path(__file__).resolve()), "--in-this-folder"], folder)
        # Whether the library loads. pip's build environment lacks zkd's dependencies, as -S does.
        run(["-E", "-S", "-c", "import zkd.zab.zxid"], folder)
        for path in compiled(Path(folder)):
            place = target / path.relative_to(folder)
            place.parent.mkdir(parents=True, exist_ok=True)
            shutil.move(path, place)
    return compiled(target)


def run(arguments: list[str], folder: str) -> None:
    """Run Python in `folder`, show its progress, and the rest of its output only if it fails."""
    settings = {name: text for name, text in os.environ.items() if not name.startswith("MYPY")}
    output = []
    with subprocess.Popen(
        [sys.executable, *arguments],
        cwd=folder,
        env=settings,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
    ) as process:
        assert process.stdout is not None
        for line in process.stdout:
            if line.startswith(PROGRESS):
                say(line.removeprefix(PROGRESS).strip())
            else:
                output.append(line)
    if process.returncode:
        said = "".join(output)
        sys.stderr.write(said)
        raise CannotCompile(f"compiling failed: {cause(said)}")


def say(text: str) -> None:
    """A line for who watches: `make`, or `pip -v`."""
    print(f"{PROGRESS}{text}", file=sys.stderr, flush=True)


def _compile_in_this_folder() -> None:
    from mypyc.build import mypycify
    from setuptools import setup
    from setuptools.command.build_ext import build_ext

    class BuildAtOnce(build_ext):  # type: ignore[misc]
        """Compiles as many files at once as there are cores."""

        def build_extensions(self) -> None:
            compiler = self.compiler
            compile_all, compile_one = compiler.compile, compiler._compile
            jobs: list[Future[None]] = []

            def compile_and_wait(*args: Any, **more: Any) -> Any:
                objects = compile_all(*args, **more)
                for done, job in enumerate(jobs, 1):
                    job.result()
                    if done % 10 == 0 and len(jobs) > 10:
                        print(f"{PROGRESS}{done} of {len(jobs)} C files", flush=True)
                jobs.clear()
                return objects

            with ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
                compiler._compile = lambda *args: jobs.append(pool.submit(compile_one, *args))
                compiler.compile = compile_and_wait
                super().build_extensions()

    extensions = mypycify(
        [*TYPES, "--cache-dir=mypy-cache", *MODULES],
        opt_level="3",
        debug_level="0",
        group_name=GROUP,
        multi_file=True,
    )
    for extension in extensions:
        extension.extra_compile_args = [*extension.extra_compile_args, *CALLS_WITHIN]
    setup(
        name="zkd-compiled",
        packages=[],
        ext_modules=extensions,
        cmdclass={"build_ext": BuildAtOnce},
        script_args=["build_ext", "--build-lib", ".", "--build-temp", "objects"],
    )


class CustomBuildHook(BuildHookInterface):  # type: ignore[misc]
    """Puts the compiled modules into the wheel, beside their sources."""

    def dependencies(self) -> list[str]:
        """What to install for this build: without a compiler nothing that could fail."""
        offered = OLDEST <= sys.version_info[:2] <= NEWEST and platform.machine() in MACHINES
        if self.target_name != "wheel" or not offered or obstacle() or usable():
            return []
        return list(self.config["compile-with"])

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if self.target_name != "wheel" or version == "editable":
            return
        self._folder = tempfile.TemporaryDirectory(prefix="zkd-compiled-")
        target = Path(self._folder.name)
        made, root = usable(), ROOT
        if not made:
            try:
                if reason := missing():
                    raise CannotCompile(reason)
                made, root = compile_into(target), target
            except Exception as error:  # noqa: BLE001  zkd is installed in any case
                self._stay_plain(cause(str(error)), target, build_data)
                return
        for path in made:
            build_data["force_include"][str(path)] = str(path.relative_to(root))
        build_data["pure_python"] = False
        build_data["infer_tag"] = True

    def _stay_plain(self, reason: str, folder: Path, build_data: dict[str, Any]) -> None:
        say(f"zkd stays plain Python, which is slower: {reason}")
        (folder / "reason").write_text(reason + "\n")
        build_data["force_include"][str(folder / "reason")] = REASON_FILE

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        if hasattr(self, "_folder"):
            self._folder.cleanup()


def staged() -> Path:
    """The folder for what the present sources compile to. It appears when it is complete.

    All of zkd counts, because mypyc copies the constants of plain modules. Times count instead of
    contents, because the compiler may have read an edit that was undone since.
    """
    digest = hashlib.sha256(sys.version.encode())
    for source in (ROOT / "hatch_build.py", ROOT / "constraints.txt", *sorted(ROOT.glob(SOURCES))):
        digest.update(f"{source.relative_to(ROOT)} {source.stat().st_mtime_ns}".encode())
    return STAGE / f"result-{digest.hexdigest()[:16]}"


def lock(name: str, flags: int = 0) -> IO[str]:
    """Wait for a lock. It is held until the file is closed."""
    file = (STAGE / f"{name}.lock").open("a")
    fcntl.flock(file, fcntl.LOCK_EX | flags)
    file.truncate(0)
    return file


def try_lock(name: str) -> IO[str] | None:
    try:
        return lock(name, fcntl.LOCK_NB)
    except BlockingIOError:
        return None


def stage() -> None:
    """Compile until the result matches the sources. The caller holds the compiler's lock."""
    while not (result := staged()).exists():
        for old in STAGE.glob("result-*"):
            shutil.rmtree(old) if old.is_dir() else old.unlink()
        try:
            if reason := missing():
                raise CannotCompile(reason)
            compile_into(result.with_suffix(".part"))
        except (CannotCompile, OSError) as error:
            result.with_suffix(".failed").write_text(str(error))
            raise
        result.with_suffix(".part").rename(result)


def adopt() -> bool:
    """Put the staged modules beside their sources. If none are current, leave plain Python.

    The shared library goes first and comes last: zkd/__init__.py takes it for the sign of all.
    """
    with lock("checkout"):
        result = staged()
        made = [] if obstacle() else [path.relative_to(result) for path in compiled(result)]
        for path in compiled(ROOT):
            if path.relative_to(ROOT) not in made:
                path.unlink()
        for path in reversed(made):  # by renaming, because a process may have the old file mapped
            Path(shutil.copy(result / path, ROOT / "zkd" / "copied.so")).replace(ROOT / path)
    return bool(made)


def prune() -> bool:
    """Remove the compiled modules if they are outdated. Return whether they were."""
    if not stale(ROOT):
        return False
    STAGE.mkdir(parents=True, exist_ok=True)
    with lock("checkout"):
        for path in compiled(ROOT):
            path.unlink()
    WHY_PLAIN.write_text(PRUNED)
    say(f"this checkout is plain Python now: {PRUNED}")
    return True


def compile_in_background() -> None:
    """Unless a compiler runs. It outlives Ctrl-C, and holds the lock as its standard input."""
    if held := try_lock("compiler"):
        command = ["nice", "-n", "19", sys.executable, __file__, "--stage"]
        with held, LOG.open("w") as log:
            # Not a session of its own: Linux shares the CPU equally between those, nice or not.
            worker = subprocess.Popen(command, stdin=held, stdout=log, stderr=log, process_group=0)
            held.write(str(worker.pid))


def stop() -> None:
    """End the compiler in the background, and wait until no compiler runs."""
    if STAGE.exists() and not try_lock("compiler"):
        if group := (STAGE / "compiler.lock").read_text():
            os.killpg(int(group), signal.SIGTERM)
        lock("compiler")


def compile_checkout(*, wait: bool) -> bool:
    """Whether the checkout is compiled now. Only who waits tries again after a failure."""
    STAGE.mkdir(parents=True, exist_ok=True)
    try:
        while not adopt():
            if reason := obstacle():
                raise CannotCompile(reason)
            if not wait:
                if (failed := staged().with_suffix(".failed")).exists():
                    raise CannotCompile(failed.read_text())
                WHY_PLAIN.write_text(NOT_YET)
                compile_in_background()
                return False
            if not (held := try_lock("compiler")):
                say(f"waiting for the compiler that is already running; its progress: {LOG}")
            with held or lock("compiler"):
                stage()
    except (CannotCompile, OSError) as error:
        for path in compiled(ROOT):
            path.unlink()
        if wait:
            say(f"this checkout stays plain Python, which is slower: {error}")
        WHY_PLAIN.write_text(str(error))
        return False
    WHY_PLAIN.unlink(missing_ok=True)
    return True


def main(arguments: list[str]) -> int:
    """Compile this checkout in place; 0, or PLAIN if it stays plain Python."""
    if arguments == ["--in-this-folder"]:
        _compile_in_this_folder()
        return 0
    if arguments == ["--list"]:
        print(*inputs(ROOT))
        return 0
    if arguments == ["--prune"]:
        return PLAIN if prune() else 0
    if arguments == ["--stage"]:
        signal.signal(signal.SIGTERM, signal.default_int_handler)  # removes the temporary folder
        try:
            stage()
        except (CannotCompile, OSError) as error:
            WHY_PLAIN.write_text(str(error))
            return PLAIN
        return 0
    if arguments == ["--stop"]:
        stop()
        return 0
    if arguments in ([], ["--no-wait"]):
        return 0 if compile_checkout(wait=not arguments) else PLAIN
    print("usage: python hatch_build.py [--no-wait | --stop | --list | --prune]", file=sys.stderr)
    return 0 if arguments[0] in ("-h", "--help") else 2


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
