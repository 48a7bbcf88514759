"""Polls a server to confirm that it stops after its restart command.

A server that does not answer in time may only be stalled, with its restart still to come. If that
counted as a stop, the next member could be stopped together with this one.
"""

from __future__ import annotations

import threading
import time
from ssl import SSLEOFError
from typing import Final

from zkd.ops.client.access import Access
from zkd.ops.client.addresses import address_of
from zkd.ops.client.server_status import ServerStatus, inquire
from zkd.ops.client.words import NOT_SERVING, ask

_LOOK_AGAIN_S: Final = 0.1
_CLOSES: Final = 3
"""A proxy whose server is down closes each connection. A busy server may close one."""


class StopWatch:
    """A context in which a thread looks for proof that a server has stopped.

    The proof is one of these: its port refuses connections or closes several in a row; it says that
    it does not serve; or it answers after a silence, and has started in the meantime.
    """

    def __init__(self, before: ServerStatus, access: Access) -> None:
        self.silent = False
        """Whether the last question got no answer."""
        self._before, self._timeout_s, self._tls = before, access.timeout_s, access.context()
        self._began = time.monotonic()
        self._closes = 0
        self._stopped = threading.Event()
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._watch, daemon=True)

    def __enter__(self) -> StopWatch:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join()

    def stops(self, answering_s: float, silent_s: float) -> bool:
        """Wait for the proof: `answering_s` for a server that answers, and `silent_s` for one that
        does not, such as a machine that reboots."""
        began = time.monotonic()
        while not self._stopped.wait(_LOOK_AGAIN_S):
            if time.monotonic() - began >= (silent_s if self.silent else answering_s):
                return False
        return True

    def _watch(self) -> None:
        while not self._ended.wait(_LOOK_AGAIN_S):
            if self.has_stopped():
                self._stopped.set()
                return

    def has_stopped(self) -> bool:
        """Ask the server once."""
        try:
            srvr = ask(*address_of(self._before.server), "srvr", self._timeout_s, self._tls)
        except ConnectionRefusedError:
            return True
        except (ConnectionError, SSLEOFError):
            srvr = ""
        except OSError:
            self.silent = True
            return False
        if not srvr:
            self.silent = True
            self._closes += 1
            return self._closes >= _CLOSES
        self._closes = 0
        if NOT_SERVING in srvr:
            return True
        return self.silent and self._has_started_again()

    def _has_started_again(self) -> bool:
        now = inquire(self._before.server, self._timeout_s, self._tls)
        self.silent = not now.serving
        if "uptime_ms" in now.facts:
            return bool(now.facts["uptime_ms"] < (time.monotonic() - self._began) * 1000)
        received = self._before.facts.get("packets_received", 0)
        return bool(now.facts.get("packets_received", received) < received)
