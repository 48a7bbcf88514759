"""The commands on a terminal of 80 columns, and as people type them from memory."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

import zkd.testing
from tests.harness.commands import on_terminal
from tests.harness.servers import free_port
from tests.harness.words import again
from tests.integration.conftest import RunZkd
from zkd import cli
from zkd.cli.commands import PLUMBING, TABLE
from zkd.testing import Server

PATH = "/shop/configuration/of-the-checkout-service"


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    limits = {f"tenant.shop.{name}": 1_000_000 for name in ("znodes", "bytes", "watches")}
    with zkd.testing.server(limits | {"tenant.shop.paths": "/shop"}) as server:
        server.client().create(PATH, b"x", makepath=True)
        yield server


@pytest.fixture(scope="module")
def config(server: Server, tmp_path_factory: pytest.TempPathFactory) -> Path:
    file = tmp_path_factory.mktemp("narrow") / "zoo.cfg"
    file.write_text(
        f"dataDir={server.data_dir}\nclientPort={server.port}\nbackup.to={file.parent}/backup\n"
    )
    (file.parent / "backup").mkdir()
    assert cli.main(["backup", str(file)]) == 0
    return file


@pytest.mark.parametrize(
    "command",
    [
        "history /shop {config} -R --since yesterday",
        "log dump {config}",
        "log stats {config}",
        "requests {config} --path /shop",
        "backup list {config}",
        "tenants {config}",
        "timeline {config}",
        "config check {config} --security",
        "history /shop {config} --since lately",
        "sessions --data /no/such/directory",
        "--help",
    ],
)
def test_lines_fit_and_no_word_is_divided(command: str, config: Path, run_zkd: RunZkd) -> None:
    arguments = command.format(config=config).split()
    piped_status, piped = run_zkd(*arguments)  # first, because the timeline may grow meanwhile
    status, lines = on_terminal(*arguments)
    assert max(map(len, lines)) <= 80, "\n".join(lines)
    assert status == piped_status
    if arguments[0] == "tenants":  # the rate changes by itself
        piped = piped.partition("\n")[0] + " 1,000,000 shop"
    if arguments[0] == "history" and not status:  # no titles, and no mark for what is absent
        piped = piped.partition("\n")[2].replace(" - ", " ")
    if arguments[:2] == ["log", "dump"]:  # Time, Zxid, Op and Path have no titles
        piped = piped.partition("\n")[2]
    shown = {word.removesuffix(":") for line in lines for word in line.split()}
    assert {word.removesuffix(":") for word in piped.split()} <= shown, "\n".join(lines)


def test_a_long_event_continues_below(config: Path, server: Server) -> None:
    first, second = on_terminal("timeline", config, "--kind", "server", columns=70)[1][:2]
    assert (first.split()[-2:], second) == (["started", "on"], f"    port {server.port}")


def test_a_pipe_gets_one_line_for_each_row(config: Path, run_zkd: RunZkd) -> None:
    title, row = run_zkd("history", PATH, config)[1].splitlines()[:2]
    assert row.index(PATH) >= title.index("Path") > 100


def test_the_status_of_three_fits(server: Server) -> None:
    status, lines = again(lambda: on_terminal("status", ",".join([server.hosts] * 3)))
    text = "\n".join(lines)
    assert (status, max(map(len, lines)) <= 80) == (0, True), text
    assert text.count("standalone") == 3
    assert len(lines) <= 24, text
    assert "built on" not in text


def test_the_status_of_one_has_all_rows(server: Server) -> None:
    _, lines = again(lambda: on_terminal("status", server.hosts))
    assert max(map(len, lines)) <= 80
    assert str(server.data_dir) in "\n".join(lines)


def test_the_help_lists_every_command_in_a_group(run_zkd: RunZkd) -> None:
    status, text = run_zkd("help")
    assert (status, text) == run_zkd("--help")
    assert "\nInspect the history:\n  history " in text
    assert {name for name in TABLE if text.count(f"\n  {name}  ") != 1} == PLUMBING
    assert run_zkd("help", "backup", "list") == run_zkd("backup", "list", "--help")


@pytest.mark.parametrize("before", [[], ["help"]])
def test_a_mistyped_command_gets_a_suggestion(run_zkd: RunZkd, before: list[str]) -> None:
    status, text = run_zkd(*before, "staus")
    assert (status, "mean 'status'" in text) == (2, True)


def test_a_file_does_not_hide_a_command(
    config: Path, run_zkd: RunZkd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("list").touch()  # as `zkd backup list > list` does
    assert run_zkd("backup", "list", config)[1].startswith("timeline ")


def test_requests_takes_a_session_as_history_does(
    server: Server, config: Path, run_zkd: RunZkd
) -> None:
    client = server.client()
    client.create("/mine")
    session = client.client_id[0] & (1 << 64) - 1
    status, text = run_zkd("requests", config, "--json", "--session", f"{session:X}")
    assert (status, "/mine" in [row["path"] for row in json.loads(text)["requests"]]) == (0, True)
    assert run_zkd("requests", config, "--session", "garbage")[0] == 2
    assert run_zkd("requests", config, "-n", 0)[0] == 2


def test_doctor_alone_examines_the_server(
    server: Server, config: Path, run_zkd: RunZkd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "profile").write_text(f"config={config}\n")
    monkeypatch.setenv("ZKD_PROFILE", str(tmp_path / "profile"))
    status, text = again(lambda: run_zkd("doctor"))
    assert (status, f"{server.data_dir}: " in text) == (0, True), text
    assert ": serving, standalone" in text
    status, text = run_zkd("doctor", f"127.0.0.1:{free_port()}")
    assert (status, "Connection refused" in text, "permissions" in text) == (1, True, False), text
