"""What the two processes of a snapshot do, here as threads of one."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from peer_support import configured

from tests.harness.errors import raises
from zkd.base.errors import OperatorError
from zkd.server.peer.wire import snapshot_child
from zkd.server.peer.wire.snapshot_child import Control, Descriptor, Job, receive, send
from zkd.storage.apache.snapshot_file import FormatError
from zkd.storage.errors import TreeDamaged
from zkd.storage.files import tree_path

LIMIT = 1 << 20


class Side:
    """One of the two, and the parent's end of the socket to it."""

    def __init__(self, work: Callable[[Job, Control], None], folder: Path, **more: Any) -> None:
        self.parent, child = socket.socketpair()
        self.parent.settimeout(10)
        data = str(folder)
        job = Job(
            send=work is send, control=0, parent=0, data_dir=data, log_dir=data, stall_s=2, **more
        )
        self._control = Control(child.detach())
        self._pool = ThreadPoolExecutor(1)
        self._done = self._pool.submit(work, job, self._control)

    def end(self) -> None:
        """Wait for the end of its work. Raises what that raises."""
        try:
            self._done.result(10)
        finally:
            self._pool.shutdown()
            self._control.sock.close()
            self.parent.close()

    def hand(self, sock: socket.socket, **message: Any) -> None:
        """A message with a descriptor."""
        socket.send_fds(self.parent, [json.dumps(message).encode() + b"\n"], [sock.fileno()])
        sock.close()

    def hears(self) -> dict[str, Any]:
        with self.parent.makefile("rb") as lines:
            found: dict[str, Any] = json.loads(lines.readline())
        return found


def test_a_tree_goes_from_one_server_to_the_other(tmp_path: Path) -> None:
    here, there = configured(tmp_path / "1"), configured(tmp_path / "2")
    sender = Side(send, here.data_dir)
    assert sender.hears() == {"zxid": 0, "generation": 1}
    receiver = Side(receive, there.data_dir, zxid=5, limit=LIMIT)
    out, into = socket.socketpair()
    receiver.hand(into, rest=0)
    sender.hand(out, go=True)
    sent, received = sender.hears(), receiver.hears()
    assert sent["nodes"] == received["nodes"] > 0
    assert sent["bytes"] == received["bytes"]
    sender.end()
    receiver.end()
    generations = [tree_path(there.data_dir, number).exists() for number in (1, 2)]
    assert generations == [True, True], "the new one waits beside the old one"


def test_a_stream_that_is_none_leaves_no_file(tmp_path: Path) -> None:
    config = configured(tmp_path)
    receiver = Side(receive, config.data_dir, zxid=5, limit=LIMIT)
    out, into = socket.socketpair()
    receiver.hand(into, rest=0)
    out.sendall(b"no snapshot at all, but long enough to be read as one")
    out.close()
    with pytest.raises((FormatError, OperatorError)):
        receiver.end()
    assert not tree_path(config.data_dir, 2).exists()


def test_a_connection_on_which_nothing_moves_is_given_up() -> None:
    one, other = os.pipe()
    with raises("timeout", "0.01 s"):
        Descriptor(one, 0.01).read(1)
    assert Descriptor(one, 0.01, b"before").read(1) == b"before"
    os.write(other, b"x")
    assert Descriptor(one, 0.01).read(1) == b"x"
    os.close(one)
    with raises("connection_lost"):
        Descriptor(other, 1).write(b"x")
    os.close(other)


def test_the_child_imports_neither_the_configuration_nor_the_plugins() -> None:
    """They would take most of the time of a small SNAP."""
    code = "import sys, zkd.server.peer.wire.snapshot_child; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert {"zkd.config", "zkd.plugins"}.isdisjoint(modules)


@pytest.mark.parametrize("kind", [OperatorError, TreeDamaged])
def test_a_peer_of_the_previous_release_can_read_the_error_of_a_child(
    kind: type[OperatorError], monkeypatch: pytest.MonkeyPatch
) -> None:
    """That peer starts the new child between an upgrade and its own restart."""
    control = Mock()
    monkeypatch.setattr(snapshot_child, "Control", lambda _: control)
    monkeypatch.setattr(snapshot_child, "die_with_parent", Mock())
    monkeypatch.setattr(snapshot_child, "send", Mock(side_effect=kind("a", "b", "c", code="d")))
    job = {"send": True, "control": 0, "parent": 0, "data_dir": "", "log_dir": "", "stall_s": 1}
    assert snapshot_child.main(json.dumps(job)) == 1
    control.send.assert_called_once_with(
        error=["a", "b", "c"], code="d", damaged=kind is TreeDamaged
    )
