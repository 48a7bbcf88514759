"""Runs `zkd undo` as an operator does."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import islice
from typing import Any

import pytest

from tests.harness.commands import on_terminal
from zkd.ops.local import rewriting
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


@contextmanager
def interrupted_after(writes: int) -> Iterator[None]:
    """Press Ctrl-C when a command has sent this many writes of its plan, or else all of them."""
    write = rewriting.write

    def some(session, parts, limit):
        if isinstance(parts, list):  # a mark
            return write(session, parts, limit)
        write(session, islice(parts, writes), limit)
        raise KeyboardInterrupt

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(rewriting, "write", some)
        yield


def report_of(result: tuple[int, str]) -> Any:
    """The JSON object on a command's standard output."""
    return json.loads(result[1].splitlines()[0])
