"""One test class in a Java VM of its own, as the builds of both projects run their tests.

The VM gets a network namespace with only a loopback interface, because the tests choose their
ports themselves. It also gets a PID namespace, so that no server outlives it.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from collections.abc import Iterable
from pathlib import Path

from tests.compatibility.clients.published import resources
from tests.compatibility.clients.published.results import Result, Results, parse
from tests.compatibility.clients.published.suites import TestClass

CLASS_LIMIT_S = 1800
_ISOLATED = (
    "unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child",
    "sh", "-c", 'PATH=$PATH:/usr/sbin:/sbin; ip link set lo up && "$@"', "sh",
)  # fmt: skip
_JAVA = (
    "java", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData",
    "-Djunit.jupiter.execution.timeout.default=180s",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
)  # fmt: skip


def run(test: TestClass, left_out: Iterable[str], zkd: bool, log: Path) -> Results:
    """Run the class without these methods. The output of Java and zkd is appended to `log`."""
    suite = test.suite
    with tempfile.TemporaryDirectory(prefix="zkd-") as scratch, log.open("ab") as output:
        results = Path(scratch, "results")
        results.touch()
        resources.provide(Path(scratch))
        command = [
            *_ISOLATED, *_JAVA, *suite.options, *test.options,
            f"-Dzkd.python={sys.executable}",
            f"-Djava.io.tmpdir={scratch}", f"-Dbuild.test.dir={scratch}",
            "-cp", suite.classpath(zkd),
            "zkd.Runner", str(results), f"{test.package}.{test.name}", *left_out,
        ]  # fmt: skip
        try:
            subprocess.run(
                command,
                cwd=scratch,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                umask=0o077,  # zkd refuses a JAAS file that everyone can read
                timeout=CLASS_LIMIT_S,
                check=True,
            )
        except subprocess.TimeoutExpired:
            error = f"has not finished in {CLASS_LIMIT_S} s"
        except subprocess.CalledProcessError as failure:
            error = f"has exited with status {failure.returncode}"
        else:
            return parse(results.read_text())
        return parse(results.read_text()) | {"": [Result("failed", 0, error)]}
