"""The processes of an application and of its load, and Hadoop's configuration files."""

from __future__ import annotations

import os
import select
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any
from xml.sax.saxutils import escape

from tests.harness import process_tree

WITHIN_S = 300.0
"""The default limit of a wait. A dozen JVMs may share two cores."""
LOOK_AGAIN_S = 0.1
COMMANDS = Path(__file__).with_name("Commands.java")
"""The source that a Java program which `answers` is compiled with."""
HADOOP_JVM = "/usr/lib/jvm/default-java/bin/java"
HADOOP_JAVA = 17
"""Debian's JVM, and the release that it has at least. Hadoop's libraries, which HBase and Spark use
too, call `Subject.getSubject`. Java 24 and later refuse that."""


def java(
    classpath: str,
    main: str,
    *arguments: object,
    heap: str = "512m",
    flags: Sequence[str] = (),
    jvm: str = "java",
) -> list[str]:
    """The command of a JVM that starts quickly and uses one core."""
    return [
        jvm, f"-Xmx{heap}", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData",
        "-Djava.net.preferIPv4Stack=true", *flags, "-cp", classpath, main, *map(str, arguments),
    ]  # fmt: skip


class Program:
    """A process with a log, which can be killed and started again. It ends with the thread that
    has started it.

    A program that `answers` reads commands from its standard input and prints one line for each.
    Its log is then only its standard error.
    """

    def __init__(
        self,
        directory: Path,
        command: Sequence[str],
        environment: Mapping[str, str] | None = None,
        *,
        answers: bool = False,
    ) -> None:
        self.directory = directory
        self.name = directory.name
        self.log = directory / "log"
        self.command = command
        self._environment = os.environ | dict(environment or {})
        self._answers = answers
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start the process without waiting for it."""
        assert not self.alive, f"{self.name} runs already"
        self.kill()
        with self.log.open("ab") as log:
            self._process = subprocess.Popen(
                self.command,
                bufsize=0,
                cwd=self.directory,
                env=self._environment,
                stdin=subprocess.PIPE if self._answers else subprocess.DEVNULL,
                stdout=subprocess.PIPE if self._answers else log,
                stderr=log,
                start_new_session=True,
                preexec_fn=process_tree.die_with_parent,
            )

    @property
    def alive(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def kill(self) -> None:
        """Send SIGKILL to the process and its descendants, and wait for their end."""
        if self._process is not None:
            with self._process as process:  # closes the pipes and waits
                if self.alive:
                    process_tree.kill_tree(process.pid)
            self._process = None

    def ask(self, *words: object, within_s: float = WITHIN_S) -> str:
        """Send a command. The answer must begin with `ok`; the rest of its line is returned."""
        self.send(*words)
        return self.answer(" ".join(map(str, words)), within_s)

    def send(self, *words: object) -> None:
        """The first half of `ask`."""
        if self._process is None or self._process.stdin is None:
            raise AssertionError(f"{self.name} takes no commands")
        self._process.stdin.write(f"{' '.join(map(str, words))}\n".encode())

    def answer(self, command: str, within_s: float = WITHIN_S) -> str:
        """The second half of `ask`. A failure names `command`."""
        process = self._process
        assert process is not None
        assert process.stdout is not None
        ready = select.select([process.stdout], [], [], within_s)[0]
        assert ready, f"{command}: no answer within {within_s:g} s\n{self.tail()}"
        status, _, rest = process.stdout.readline().decode().strip().partition(" ")
        assert status == "ok", f"{command}: {status} {rest}\n{self.tail()}"
        return rest

    def wait(self, within_s: float = WITHIN_S) -> None:
        """Wait until a program that does one job has ended with success."""
        assert self._process is not None
        assert self._process.wait(within_s) == 0, self.tail()

    def until(self, condition: Callable[[], Any], what: str, within_s: float = WITHIN_S) -> Any:
        """Wait for `condition`, which is true once `what` has happened, and return its value.
        An OSError means "not yet". The wait fails at once if the process ends."""
        end = time.monotonic() + within_s
        while True:
            try:
                if found := condition():
                    return found
            except OSError as error:
                why = f": {error}"
            else:
                why = ""
            assert self.alive, f"{what}: {self.name} has ended\n{self.tail()}"
            assert time.monotonic() < end, f"{what}: not within {within_s:g} s{why}\n{self.tail()}"
            time.sleep(LOOK_AGAIN_S)

    def tail(self, characters: int = 3000) -> str:
        """The end of the log."""
        return f"log of {self.name}: {self.log.read_text(errors='replace')[-characters:]}"


LOG = """\
log4j.rootLogger=INFO,stderr
log4j.appender.stderr=org.apache.log4j.ConsoleAppender
log4j.appender.stderr.Target=System.err
log4j.appender.stderr.layout=org.apache.log4j.PatternLayout
log4j.appender.stderr.layout.ConversionPattern=%d %p %c{1}: %.2000m%n
log4j.logger.org.apache.hadoop.hdfs.server.namenode.FSNamesystem.audit=WARN
"""


def configure(site: Path, properties: Mapping[str, object]) -> None:
    """Write a *-site.xml file, and the settings of the log beside it. The directory must be the
    first entry of the class path."""
    lines = "".join(
        f"<property><name>{name}</name><value>{escape(str(value))}</value></property>\n"
        for name, value in properties.items()
    )
    site.write_text(f"<configuration>\n{lines}</configuration>\n")
    site.with_name("log4j.properties").write_text(LOG)
