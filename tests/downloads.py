"""Downloads the jars that `make test` needs, and builds its Java and Go programs: `make setup`.

A test that does not find them does the same by itself, while other tests wait for the processor.
"""

from __future__ import annotations

import sys
from concurrent.futures import ThreadPoolExecutor

from tests.compatibility.applications.kafka import cluster as kafka
from tests.compatibility.clients import builds
from tests.faults.nemesis import linearizability
from tests.harness.maven import BuildFailed


def main() -> None:
    """Go compiles while Maven waits for the network."""
    with ThreadPoolExecutor(1) as beside:
        go = [beside.submit(build) for build in (builds.go_client, linearizability.program)]
        for version in builds.JAVA_CLIENTS:
            builds.java_client(version)
        builds.curator()
        kafka.install()
        for built in go:
            built.result()


if __name__ == "__main__":
    try:
        main()
    except BuildFailed as error:
        sys.exit(str(error))
