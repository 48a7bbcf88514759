"""What builds zkd is fixed, and a build that cannot compile ends with plain Python."""

from __future__ import annotations

import fcntl
import os
import re
import shutil
import signal
import subprocess
import sys
import sysconfig
import time
import tomllib
import venv
import zipfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests.harness.servers import free_port
from zkd import __version__

pytestmark = pytest.mark.system

ROOT = Path(__file__).parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
BUILT = ("LICENSE", "README.md", "pyproject.toml", "zkd", "plugins", "conf", "systemd", "docs")


def test_what_builds_zkd_is_fixed_to_the_versions_that_the_tests_run_with() -> None:
    lines = (ROOT / "constraints.txt").read_text().splitlines()
    tested = {re.sub(r"[-_.]+", "-", line).lower() for line in lines}
    compiles = PROJECT["tool"]["hatch"]["build"]["hooks"]["custom"]["compile-with"]
    for requirement in [*PROJECT["build-system"]["requires"], *compiles]:
        assert re.sub(r"[-_.]+", "-", requirement).lower() in tested, requirement


def test_the_login_plugins_have_the_version_by_which_make_dist_finds_them() -> None:
    projects = [tomllib.loads(file.read_text()) for file in ROOT.glob("plugins/*/pyproject.toml")]
    assert {project["project"]["version"] for project in projects} == {__version__}
    assert all(f"zkd-server>={__version__}" in one["project"]["dependencies"] for one in projects)


def test_a_plugin_is_in_the_wheel_unless_it_is_a_package_of_its_own() -> None:
    in_wheel = PROJECT["tool"]["hatch"]["build"]["targets"]["wheel"]["packages"]
    modules = {f"plugins/{one.parent.name}" for one in ROOT.glob("plugins/*/__init__.py")}
    assert set(in_wheel) == {"zkd", *modules}


def test_a_package_of_its_own_imports_only_the_public_interface() -> None:
    for source in ROOT.glob("plugins/zkd-*/zkd_*/**/*.py"):
        text = source.read_text().replace("from zkd.plugins import ", "import zkd.plugins.")
        names = re.findall(r"(?m)^\s*(?:from|import) (zkd\b[\w.]*)", text)
        assert set(names) <= {"zkd.plugins.api", "zkd.plugins.support"}, source


@pytest.fixture
def sources(tmp_path: Path) -> Path:
    """A copy of what a wheel is made of, in which a single small module is to be compiled."""
    copy = tmp_path / "sources"
    copy.mkdir()
    ignored = shutil.ignore_patterns("*.so", "__pycache__")
    for name in BUILT:
        if (ROOT / name).is_dir():
            shutil.copytree(ROOT / name, copy / name, ignore=ignored)
        else:
            shutil.copy(ROOT / name, copy)
    hook = (ROOT / "hatch_build.py").read_text()
    one = re.sub(r'(?s)MODULES = """.*?"""', 'MODULES = """zkd/zab/zxid.py"""', hook)
    (copy / "hatch_build.py").write_text(one)
    return copy


def build_wheel(sources: Path, **settings: str) -> tuple[Path, str]:
    """Build a wheel; its path and the messages of the build."""
    command = [sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", "."]
    done = subprocess.run(
        command, cwd=sources, env=os.environ | settings, capture_output=True, text=True, timeout=120
    )
    assert done.returncode == 0, done.stderr
    (wheel,) = sources.glob("*.whl")
    return wheel, " ".join(done.stderr.split())


def reason_of_plain_wheel(sources: Path, **settings: str) -> str:
    """Build a wheel of plain Python; the reason that it carries."""
    wheel, messages = build_wheel(sources, **settings)
    assert wheel.name.endswith("-py3-none-any.whl")
    with zipfile.ZipFile(wheel) as archive:
        reason = archive.read("zkd/not_compiled.txt").decode().strip()
    assert re.search(f"plain Python.*{re.escape(reason)}", messages)
    return reason


@pytest.mark.suite("packages")
def test_a_build_compiles_without_the_dependencies_of_zkd(sources: Path, tmp_path: Path) -> None:
    """pip builds in an environment that has only the requirements of the build."""
    for absent in ("apsw", "cryptography", "zlib_ng", "zmq"):
        (tmp_path / f"{absent}.py").write_text("raise ModuleNotFoundError(__name__)\n")
    settings = {"PYTHONPATH": str(tmp_path), "PYTHONSAFEPATH": "1", "ZKD_COMPILE": ""}
    wheel, messages = build_wheel(sources, **settings)
    with zipfile.ZipFile(wheel) as archive:
        assert any(re.fullmatch(r"zkd/zab/zxid.*\.so", one) for one in archive.namelist()), messages


@pytest.mark.system
def test_a_build_without_a_compiler_ends_with_plain_python(sources: Path) -> None:
    reason = reason_of_plain_wheel(sources, CC="no-such-compiler")
    assert "C compiler (no-such-compiler)" in reason
    assert "apt-get install gcc" in reason


@pytest.mark.system
@pytest.mark.suite("packages")
def test_the_scripts_of_an_installed_wheel_find_its_zkd(sources: Path, tmp_path: Path) -> None:
    """The environment borrows its libraries from the test's; its zkd is the wheel's."""
    wheel, _ = build_wheel(sources, ZKD_COMPILE="0")
    prefix = tmp_path / "an environment"
    venv.create(prefix, symlinks=True)
    pip = [sys.executable, "-m", "pip", "--python", str(prefix / "bin" / "python"), "install"]
    subprocess.run([*pip, "-q", "--no-index", "--no-deps", "--no-compile", wheel], check=True)
    (site,) = prefix.glob("lib/python*/site-packages")
    (site / "libraries.pth").write_text(sysconfig.get_path("purelib"))
    assert not list(prefix.glob("bin/*.sh"))
    for script, command, expected in (
        ("zkServer.sh", "print-cmd", f"{site}/zkd/conf/bin/zkServer.sh"),
        ("zkCli.sh", "help", "getAcl"),
    ):
        (tmp_path / script).symlink_to(site / "zkd" / "conf" / "bin" / script)
        options = ["-server", f"127.0.0.1:{free_port()}"] if script == "zkCli.sh" else []
        called = [str(tmp_path / script), "--config", str(tmp_path), *options, command]
        assert expected in subprocess.check_output(called, env={"PATH": ""}, text=True, timeout=60)


@pytest.mark.system
@pytest.mark.suite("packages")
def test_a_compiler_that_is_killed_ends_with_plain_python(sources: Path) -> None:
    compiler = sources / "compiler"
    compiler.write_text("#!/bin/sh\necho 'gcc: fatal error: Killed signal' >&2\nexit 1\n")
    compiler.chmod(0o755)
    reason = reason_of_plain_wheel(sources, CC=str(compiler))
    assert reason == "compiling failed: gcc: fatal error: Killed signal"


@pytest.mark.system
@pytest.mark.suite("packages")
def test_a_type_error_ends_with_plain_python(sources: Path) -> None:
    with (sources / "zkd" / "zab" / "zxid.py").open("a") as module:
        module.write("\nnumber: int = 'text'\n")
    assert "Incompatible types" in reason_of_plain_wheel(sources)


@pytest.mark.parametrize("program", ["hatch_build.py", "zkd/__main__.py"])
def test_an_older_python_is_refused_at_once(program: str) -> None:
    """`pip install` and `python -m zkd` in a checkout begin with these files."""
    older = f"import runpy, sys; sys.version_info = (3, 13, 5); runpy.run_path({program!r})"
    done = subprocess.run(
        [sys.executable, "-c", older], cwd=ROOT, capture_output=True, text=True, timeout=60
    )
    assert done.returncode == 1
    assert "Python 3.14" in done.stderr.splitlines()[0]


def test_make_names_the_python_that_it_needs() -> None:
    done = subprocess.run(
        ["make", "PYTHON=false", "run"], cwd=ROOT, capture_output=True, text=True, timeout=60
    )
    assert done.returncode == 2
    assert "Python 3.14" in done.stderr


@pytest.mark.parametrize(("argument", "status"), [("--help", 0), ("--chekc", 2)])
def test_another_argument_compiles_nothing(argument: str, status: int) -> None:
    command = [sys.executable, str(ROOT / "hatch_build.py"), argument]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
    assert done.returncode == status
    assert done.stderr.startswith("usage: python hatch_build.py")


def test_no_sqlite_with_the_wal_reset_bug_is_accepted() -> None:
    """SQLite up to 3.51.2 can lose commits. The version of apsw begins with its SQLite's."""
    required = map(Requirement, PROJECT["project"]["dependencies"])
    (apsw,) = (one for one in required if one.name == "apsw")
    assert "3.51.2.0" not in apsw.specifier


def test_after_an_edit_the_tests_run_at_once_as_plain_python(sources: Path) -> None:
    """pytest has imported zkd before it finds the outdated module."""
    shutil.copytree(ROOT / "tests", sources / "tests", ignore=shutil.ignore_patterns("vectors"))
    libraries = [sources / f"{name}{SUFFIX}" for name in ("zkd__mypyc", "zkd/edited")]
    for library in libraries:
        library.touch()
        os.utime(library, (0, 0))
    (sources / "zkd/edited.py").touch()
    test = sources / "tests/test_edit.py"
    test.write_text("import zkd\ndef test_plain(): assert not zkd.COMPILED\n")
    command = [sys.executable, "-m", "pytest", test]
    done = subprocess.run(command, cwd=sources, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "make compile" in done.stderr
    assert not any(library.exists() for library in libraries)


# ---- `make run` does not wait for the compiler

FAKE_COMPILER = """
MODULES = ["zkd/late.py"]
sysconfig.get_config_vars()
sysconfig.get_paths = lambda: {"include": ROOT}
missing = obstacle

def compile_into(target):
    import time
    source = (ROOT / MODULES[0]).read_text()
    with open("compiled", "a") as record:
        print(source, file=record)
    while os.path.exists("hold"):
        time.sleep(0.01)
    if source == "wrong":
        raise CannotCompile("compiling failed: wrong")
    (target / "zkd").mkdir(parents=True)
    for name in ("zkd/late", "zkd__mypyc"):
        (target / (name + sysconfig.get_config_var("EXT_SUFFIX"))).write_text(source)

if __name__ =="""
SERVER = "from zkd.base.installation import plain; print(plain().reason if plain() else 'compiled')"
SUFFIX = sysconfig.get_config_var("EXT_SUFFIX")


class Checkout:
    """The real Makefile and hatch_build.py, with a compiler that copies one module's text, and
    waits while the file `hold` exists. Its server only says whether it is compiled."""

    def __init__(self, root: Path) -> None:
        self.root, self.hold, self.source = root, root / "hold", root / "zkd" / "late.py"
        for folder in ("zkd/base", ".venv/bin"):
            (root / folder).mkdir(parents=True)
        modules = ("zkd/__init__.py", "zkd/base/installation.py", "zkd/base/on_disk.py")
        for name in ("Makefile", *modules):
            shutil.copy(ROOT / name, root / name)
        program = (ROOT / "hatch_build.py").read_text()
        (root / "hatch_build.py").write_text(program.replace("if __name__ ==", FAKE_COMPILER))
        for name in ("Python.h", "pyproject.toml", "constraints.txt", "compiled"):
            (root / name).touch()
        (root / ".venv/.run").touch()
        for name, arguments in (("python", '"$@"'), ("zkd", f'-c "{SERVER}"')):
            (root / ".venv/bin" / name).write_text(f"#!/bin/sh\n{sys.executable} -S {arguments}")
            (root / ".venv/bin" / name).chmod(0o755)
        self.source.write_text("1")

    def start(self, target: str, **settings: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            ["make", "-s", "PYTHON=.venv/bin/python", target],
            cwd=self.root,
            env={"PATH": os.environ["PATH"], "CC": "true", **settings},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            process_group=0,
        )

    def make(self, target: str, **settings: str) -> str:
        """What it prints. Then Ctrl-C goes to whatever it has left in its process group."""
        with self.start(target, **settings) as process:
            printed = process.communicate(timeout=60)[0]
        assert process.returncode == 0, printed
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGINT)
        return printed.strip()

    def compiled(self, at_least: int = 0) -> list[str]:
        """What the compiler has begun with."""
        deadline = time.monotonic() + 60
        while len(texts := (self.root / "compiled").read_text().split()) < at_least:
            assert time.monotonic() < deadline
            time.sleep(0.01)
        return texts

    def finish(self) -> None:
        self.hold.unlink(missing_ok=True)
        with (
            suppress(FileNotFoundError),
            (self.root / ".venv/compile/compiler.lock").open() as lock,
        ):
            fcntl.flock(lock, fcntl.LOCK_EX)

    def libraries(self) -> list[str]:
        return [path.read_text() for path in self.root.glob("zkd/*.so")]


@pytest.fixture
def checkout(tmp_path: Path) -> Iterator[Checkout]:
    made = Checkout(tmp_path)
    yield made
    made.finish()


def test_make_run_serves_at_once_and_is_compiled_later(checkout: Checkout) -> None:
    checkout.hold.touch()
    (line,) = checkout.make("run").splitlines()
    assert line.startswith("not compiled yet")
    checkout.compiled(1)
    worker = (checkout.root / ".venv/compile/compiler.lock").read_text()
    assert checkout.make("run") == line
    assert (checkout.root / ".venv/compile/compiler.lock").read_text() == worker
    checkout.source.write_text("2")
    checkout.finish()
    assert checkout.make("run") == "compiled"
    assert (checkout.compiled(), checkout.libraries()) == (["1", "2"], ["2"])


def test_outdated_modules_go_and_make_compile_waits_for_the_new_ones(checkout: Checkout) -> None:
    for name in ("zkd/late", "zkd__mypyc"):
        (checkout.root / (name + SUFFIX)).write_text("0")
    checkout.hold.touch()
    assert checkout.make("run").startswith("not compiled yet")
    assert checkout.libraries() == []
    with checkout.start("compile") as waiting:
        assert waiting.stdout is not None
        said = waiting.stdout.readline()
        checkout.finish()
    assert "waiting for the compiler" in said
    assert (checkout.compiled(), checkout.libraries()) == (["1"], ["1"])


def test_an_edit_that_is_undone_meanwhile_is_compiled_again(checkout: Checkout) -> None:
    """So is an edit of a plain module, because mypyc copies the constants of those."""
    checkout.hold.touch()
    checkout.make("run")
    checkout.compiled(1)
    (checkout.root / "zkd/base/installation.py").touch()
    checkout.finish()
    assert checkout.compiled() == ["1", "1"]


@pytest.mark.parametrize("changed", ["base/near.py", "base/far.py", "unused.py"])
def test_a_change_of_an_imported_module_is_compiled(checkout: Checkout, changed: str) -> None:
    """A constant reaches compiled code through any chain of imports."""
    package = checkout.root / "zkd"
    checkout.source.write_text("from zkd.base import (\n    near,\n)")
    (package / "base/near.py").write_text("from zkd.base.far import LIMIT")
    for name in ("base/far.py", "unused.py"):
        (package / name).touch()
    checkout.make("compile")
    once = checkout.compiled()
    (package / changed).write_text("LIMIT = 2")
    stamp = (checkout.root / ".venv/.compiled").stat().st_mtime_ns
    os.utime(package / changed, ns=(stamp + 1, stamp + 1))
    is_imported = changed != "unused.py"
    subprocess.run([sys.executable, "-S", "hatch_build.py", "--prune"], cwd=checkout.root)
    assert checkout.libraries() == ([] if is_imported else [checkout.source.read_text()])
    checkout.make("compile")
    assert checkout.compiled() == once * (2 if is_imported else 1)


def test_make_test_compiles_only_while_it_sets_up(checkout: Checkout) -> None:
    def compiles(*targets: str) -> bool:
        command = ["make", "-n", "PYTHON=.venv/bin/python", *targets]
        plan = subprocess.check_output(command, cwd=checkout.root, env={"PATH": os.environ["PATH"]})
        return b"touch .venv/.compiled" in plan

    assert compiles("test")
    checkout.make("compile")
    (checkout.root / ".venv/.ldap").touch()
    edited_at = (checkout.root / ".venv/.compiled").stat().st_mtime_ns + 1
    os.utime(checkout.source, ns=(edited_at, edited_at))
    assert not compiles("quick", "test", "suite", "NAME=faults")
    assert compiles("compile", "test")
    assert compiles("setup")


def test_zkd_compile_0_makes_a_compiled_checkout_plain(checkout: Checkout) -> None:
    checkout.make("compile")
    assert checkout.make("run", ZKD_COMPILE="0") == "ZKD_COMPILE=0 was set"
    assert checkout.make("run") == "compiled"
    checkout.make("compile", ZKD_COMPILE="0")
    assert (checkout.compiled(), checkout.libraries()) == (["1"], [])


def test_make_run_names_a_failure_and_does_not_repeat_it(checkout: Checkout) -> None:
    checkout.source.write_text("wrong")
    assert checkout.make("run", ZKD_COMPILE="0") == "ZKD_COMPILE=0 was set"
    checkout.make("run")
    checkout.finish()
    assert checkout.make("run") == "compiling failed: wrong"
    checkout.finish()
    assert checkout.compiled() == ["wrong"]


def test_make_clean_ends_the_compiler(checkout: Checkout) -> None:
    checkout.hold.touch()
    checkout.make("run")
    checkout.compiled(1)
    with (checkout.root / ".venv/compile/compiler.lock").open() as lock:
        checkout.make("clean")
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)


def test_a_plain_process_ignores_compiled_modules_that_appear(checkout: Checkout) -> None:
    program = f"""if True:
        import zkd
        for name in ("zkd/late", "zkd__mypyc"):
            open(name + {SUFFIX!r}, "w").close()
        import zkd.late
        {SERVER}"""
    command = [sys.executable, "-ES", "-c", program]
    assert "not compiled" in subprocess.check_output(command, cwd=checkout.root, text=True)


@pytest.mark.system
@pytest.mark.parametrize("plugin", ["zkd-auth-ldap", "zkd-auth-oidc"])
def test_a_plugin_ships_the_license(plugin: str, tmp_path: Path) -> None:
    command = [sys.executable, "-m", "hatchling", "build", "--directory", tmp_path]
    subprocess.run(command, cwd=ROOT / "plugins" / plugin, check=True, capture_output=True)
    for pattern, kind in (("*.whl", "zip"), ("*.tar.gz", "gztar")):
        shutil.unpack_archive(next(tmp_path.glob(pattern)), tmp_path / kind, kind)
        (shipped,) = (tmp_path / kind).rglob("LICENSE")
        assert shipped.read_bytes() == (ROOT / "LICENSE").read_bytes()
