"""Runs `zkd undo` as an operator does."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from tests.harness.commands import on_terminal
from zkd.testing import Server


def answering_on_terminal(
    monkeypatch: pytest.MonkeyPatch,
    server: Server,
    answers: str,
    *arguments: object,
    meanwhile: Callable[[], object] = lambda: None,
    command: str = "undo",
) -> tuple[int, str]:
    """Run the command on a terminal, and type the comma-separated answers. `meanwhile` is called
    while the command waits for each of them."""
    waiting = answers.split(",")

    def prompt(_: str) -> str:
        meanwhile()
        return waiting.pop(0)

    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("click.termui.visible_prompt_func", prompt)
    status, lines = on_terminal(command, *arguments, "--data", server.data_dir, columns=200)
    assert not waiting, lines
    return status, "\n".join(lines)


def report_of(result: tuple[int, str]) -> Any:
    """The JSON object on a command's standard output."""
    return json.loads(result[1].splitlines()[0])
