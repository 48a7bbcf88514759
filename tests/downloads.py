"""Downloads the jars that `make test-rest` needs, and builds its Java and Go programs.

A test that does not find them does the same by itself, while other tests wait for the processor.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

from tests.compatibility.applications.kafka import cluster as kafka
from tests.compatibility.clients import builds
from tests.faults.nemesis import linearizability
from tests.runner import CommandLine, run_program


def main(command: CommandLine) -> bool:
    """Go compiles while Maven waits for the network."""
    command.parse_args()
    with ThreadPoolExecutor(1) as beside:
        go = [beside.submit(build) for build in (builds.go_client, linearizability.program)]
        for version in builds.JAVA_CLIENTS:
            builds.java_client(version)
        builds.curator()
        kafka.install()
        for built in go:
            built.result()
    return True


if __name__ == "__main__":
    run_program(main)
