"""BookKeeper with three bookies and auto-recovery: docs/applications.md."""

from __future__ import annotations

from pathlib import Path

from tests.compatibility.applications.programs import COMMANDS, Program, java
from tests.compatibility.applications.stage import Run, Stage, shows_leader
from tests.harness.maven import Jars
from tests.harness.servers import free_port, write_config

VERSION = "4.18.2"
JARS = Jars("bookkeeper", (f"org.apache.bookkeeper:bookkeeper-server:{VERSION}",))
SESSION_S = 20
EMPTY_LEDGERS, OPEN_LEDGERS = 500, 50
FLAGS = (
    "--add-opens=java.base/java.io=ALL-UNNAMED",
    "--add-opens=java.base/java.nio=ALL-UNNAMED",
    f"-Dlog4j2.configurationFile={Path(__file__).with_name('log4j2.properties')}",
)
SETTINGS = {
    "advertisedAddress": "127.0.0.1",
    "listeningInterface": "lo",  # without it a bookie listens on all addresses
    "allowLoopback": "true",
    "journalDirectories": "journal",
    "ledgerDirectories": "ledgers",
    "journalSyncData": "false",  # a killed process loses nothing that it has written
    "journalPreAllocSizeMB": "1",
    "diskUsageThreshold": "0.999",
    "diskUsageWarnThreshold": "0.998",
    "zkTimeout": SESSION_S * 1000,
    "zkRetryBackoffStartMs": "500",
    "zkRetryBackoffMaxMs": "2000",
    "autoRecoveryDaemonEnabled": "true",
    "openLedgerRereplicationGracePeriod": "2000",
    "rwRereplicateBackoffMs": "500",
}


def install() -> str:
    """The class path of the client."""
    return JARS.compiled(COMMANDS, Path(__file__).with_name("Ledgers.java"))


def start_bookie(stage: Stage, name: str, uri: str) -> tuple[str, Program]:
    """The id and the process of a new bookie."""
    port = free_port()
    settings = SETTINGS | {"bookiePort": port, "metadataServiceUri": uri}
    file = stage.place(name) / "bk_server.conf"
    write_config(file, settings)
    main = "org.apache.bookkeeper.server.Main"
    command = java(JARS.classpath(), main, "--conf", file, heap="256m", flags=FLAGS)
    return f"127.0.0.1:{port}", stage.start(name, command)


def recover_from_killed_writer(stage: Stage, driver: Program, writer: Program) -> None:
    """Fence one ledger of a live writer; kill the writer, and recover its other ledgers."""
    writer.ask("connect")
    writer.ask("hold", OPEN_LEDGERS + 1)
    driver.ask("fence", writer.name)
    writer.until(lambda: writer.ask("fenced") == "1", "the writer is fenced")
    writer.kill()
    with stage.timed(f"recovering {OPEN_LEDGERS} open ledgers"):
        assert int(driver.ask("recover", writer.name)) == OPEN_LEDGERS


def play(stage: Stage) -> None:
    stage.warm_up()
    uri = f"zk+hierarchical://{stage.hosts.replace(',', ';')}/ledgers"
    command = java(install(), "Ledgers", uri, heap="256m", flags=FLAGS)
    driver, writer = (stage.start(name, command, answers=True) for name in ("driver", "writer"))
    journals = (driver.name, writer.name)
    assert driver.ask("format") == "true"
    bookies = dict(start_bookie(stage, f"bookie{number}", uri) for number in (1, 2, 3))
    driver.ask("connect")
    client = stage.client()

    def candidates() -> int:
        election = client.retry(client.exists, "/ledgers/underreplication/auditorelection")
        return election.numChildren if election else 0

    for bookie in bookies.values():
        bookie.until(lambda: driver.ask("bookies") == "3" and candidates() == 3, "three bookies")

    def progress() -> None:
        goal = int(driver.ask("closed")) + 6  # three of them may have been created earlier
        driver.until(lambda: int(driver.ask("closed")) >= goal, "new ledgers")

    driver.ask("load")
    progress()
    with stage.timed(f"creating and closing {EMPTY_LEDGERS} ledgers"):
        driver.ask("create", EMPTY_LEDGERS)
    recover_from_killed_writer(stage, driver, writer)

    stage.kill_leader(progress)
    stage.restart_members(progress)
    for bookie in bookies.values():
        assert bookie.alive, bookie.tail()
    assert driver.ask("bookies") == "3"

    auditor = driver.ask("auditor")
    with stage.timed(f"auditor failover (session timeout: {SESSION_S} s)"):
        bookies.pop(auditor).kill()
        driver.until(lambda: driver.ask("auditor") in bookies, "a new auditor")
    progress()
    driver.ask("stop")
    driver.ask("replaced", auditor, *journals)
    stage.checked["ledgers"] = int(driver.ask("ledgers", *journals))
    shows_leader(stage, "/ledgers/underreplication", "BookKeeper auditor", driver.ask("auditor"), 1)
    # The last bookie has every entry only if the copies were really made.
    bookies.popitem()[1].kill()
    stage.checked["entries"] = int(driver.ask("verify", *journals))


RUNS = [
    Run(
        "bookkeeper",
        "BookKeeper",
        VERSION,
        "three bookies with auto-recovery; ledgers written, fenced and recovered",
        "leader killed, members restarted, writer and auditor killed",
        play,
        install,
    )
]
