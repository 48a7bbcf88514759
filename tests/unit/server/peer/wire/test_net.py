"""What the ports between servers have in common."""

from __future__ import annotations

import socket

from zkd.server.peer.wire import sockets


def test_who_has_left_before_being_looked_at_is_no_error() -> None:
    with socket.socket() as never_connected:
        assert sockets.other_side(never_connected) == "gone"
