"""A snapshot takes the place of the live tree of an ensemble, while clients go on.

What differs is written by transactions, through the front-end of whichever member was asked:

    until nothing differs:  a snapshot of the live tree -> what differs -> REWRITE requests

Runs in a short-lived process of its own. What has ended in the middle is finished by doing it
again.
"""

from __future__ import annotations

import contextlib
import shutil
import socket
import tempfile
import threading
from collections import deque
from collections.abc import Iterable, Iterator
from pathlib import Path
from struct import Struct
from typing import Any, Final

from zkd.base.errors import OperatorError
from zkd.bus.places import trusted_places
from zkd.config import Config
from zkd.config.derived import tree_settings
from zkd.jute.codec import int_, string
from zkd.jute.protocol import Err, Op
from zkd.jute.records import ConnectRequest, ConnectResponse
from zkd.snapshots.taking import DEFAULT_FORMAT, take
from zkd.storage.difference import Difference
from zkd.storage.snapshot import opened
from zkd.system import rights
from zkd.tree import rewrite

ROUNDS: Final = 8
"""The second finds nothing if no client writes and no node has changed its kind."""
BATCH_PARTS: Final = 100
BATCH_BYTES: Final = 128 << 10
HEADER_BYTES: Final = 8
"""Of a request: xid and opcode."""
IN_FLIGHT_PARTS: Final = 200
"""A leader prepares a batch in 2 to 4 ms; its clients wait for no more than two of them."""
SESSION_MS: Final = 40_000
PINGS_EACH_TIMEOUT: Final = 4
ANSWER_WITHIN_S: Final = 60.0
PING: Final = -2
AGAIN: Final = "repeat the command, or send the snapshot again; the finished part is kept"

_reply: Final = Struct(">iqi").unpack_from


def put_back(
    path: Path, live: Path, config: Config, runtime_dir: Path, *, delete_ephemerals: bool = False
) -> dict[str, Any]:
    """Make the ensemble's tree that of a snapshot of any form; `live`: a snapshot of the tree as it
    is now. What was done. Raises OperatorError."""
    settings = tree_settings(config)
    changed = 0
    with (
        rights.private(),
        scratch_folder(config.data_dir) as scratch,
        opened(path, scratch, settings) as wanted,
        contextlib.closing(Session(runtime_dir)) as session,
    ):
        for count in range(1, ROUNDS + 1):
            with opened(live, scratch) as reader:
                zxid = reader.zxid
                gone = scratch / f"gone-{count}"
                difference = Difference(
                    reader, wanted, settings, gone, delete_ephemerals=delete_ephemerals
                )
                write(session, difference.parts(), config.jute_maxbuffer)
            if not difference.found:
                kept = len(difference.ephemerals)
                return {"zxid": zxid, "nodes": changed, "rounds": count, "ephemerals_kept": kept}
            changed += difference.found
            if live.parent == scratch:
                live.unlink()
            live = scratch / f"live-{count}.zkd"
            # Of the moment of the last answer, if the tree on disk is not newer: so clients that
            # only change what is there need not be quiet for this to end.
            take(config, DEFAULT_FORMAT, live, committed=session.zxid)
    raise OperatorError(
        f"clients continued to write: the last pass had to change {difference.found} znodes back",
        "the ensemble",
        "stop the clients that create znodes all the time, then " + AGAIN,
    )


@contextlib.contextmanager
def scratch_folder(data_dir: Path) -> Iterator[Path]:
    """A folder that the admin process removes if whoever works in it is killed."""
    folder = Path(tempfile.mkdtemp(prefix="restore-", suffix=".tmp", dir=data_dir))
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def fitted(part: bytes, frame_max: int) -> list[bytes]:
    """A part, or shorter ones in its place. Raises OperatorError if those are too large for a
    request."""
    room = frame_max - HEADER_BYTES
    parts = [part] if len(part) <= room else rewrite.shortened(part)
    if (size := max(map(len, parts))) > room:
        raise OperatorError(
            f"{rewrite.path_of(part)} has more data than a request may have on this server",
            "jute.maxbuffer",
            f"set it to more than {size + HEADER_BYTES} on all servers, then {AGAIN}",
        )
    return parts


def write(session: Session, parts: Iterable[bytes], frame_max: int) -> None:
    """Write these parts of a `Difference`; what the server holds and applies then has them."""
    batch: list[bytes] = []
    size = 0
    room = min(BATCH_BYTES, frame_max - HEADER_BYTES)
    for part in (short for whole in parts for short in fitted(whole, frame_max)):
        alone = part[:1] in (rewrite.SET_ACL, rewrite.SET_FULL)
        if batch and (alone or len(batch) == BATCH_PARTS or size + len(part) > room):
            session.send(Op.REWRITE, b"".join(batch), len(batch))
            batch, size = [], 0
        if alone:
            session.send(Op.REWRITE, part)
        else:
            batch.append(part)
            size += len(part)
    if batch:
        session.send(Op.REWRITE, b"".join(batch), len(batch))
    session.settle()


class Session:
    """A session at a front-end of this server, by its socket for the admin process.

    Raises OperatorError for whatever goes wrong, and cannot be used then; from the beginning if the
    leader does not know REWRITE.
    """

    def __init__(self, runtime_dir: Path) -> None:
        self.zxid = 0
        """The zxid of the last answer: the server has applied everything up to it."""
        self._sent: deque[int] = deque()
        """Parts of each request that is not answered."""
        self._xid = 0
        self._ended = threading.Event()
        self._sending = threading.Lock()
        self._socket = connect_trusted(runtime_dir)
        self._socket.settimeout(ANSWER_WITHIN_S)
        self._read = self._socket.makefile("rb")
        self._send_frame(ConnectRequest(0, 0, SESSION_MS, 0, bytes(16), False).encode())
        timeout_ms = ConnectResponse.from_bytes(self._frame()).timeOut
        pause_s = timeout_ms / 1000 / PINGS_EACH_TIMEOUT
        threading.Thread(target=self._ping, args=(pause_s,), daemon=True).start()
        try:
            self._prove()
        except OperatorError:
            self.close()
            raise

    def _prove(self) -> None:
        """Ask the leader. Apache ZooKeeper's says nothing to what it does not know, so another
        request follows, which it refuses: to delete the root."""
        with self._sending:
            self._send(0, Op.REWRITE, b"")
            self._send(0, Op.DELETE, string("/") + int_(-1))
        first, _ = self._answer(), self._answer()
        if first:
            raise OperatorError(
                "the leader does not run this version of zkd, so it cannot restore a live ensemble",
                "the ensemble",
                "make a server that runs it the leader (`zkd leader move N`), then " + AGAIN,
            )

    def send(self, op: int, body: bytes, parts: int = 1) -> None:
        """Send a request, once there is room for it."""
        while self._sent and sum(self._sent) + parts > IN_FLIGHT_PARTS:
            self._take()
        with self._sending:
            self._send(parts, op, body)

    def settle(self) -> None:
        """Wait until all is answered."""
        while self._sent:
            self._take()

    def close(self) -> None:
        """End the session, if it can be done."""
        self._ended.set()
        with contextlib.suppress(OperatorError), self._sending:
            self._send(0, Op.CLOSE_SESSION, b"")
        with contextlib.suppress(OperatorError):
            while self._sent:
                self._answer()
        self._read.close()
        self._socket.close()

    def _ping(self, pause_s: float) -> None:
        """Comparing two large trees may take longer than a session lives."""
        while not self._ended.wait(pause_s):
            with contextlib.suppress(OperatorError), self._sending:
                self._send_frame(int_(PING) + int_(Op.PING))

    def _take(self) -> None:
        err = self._answer()
        if err not in (Err.OK, Err.NO_NODE):  # a client has deleted it: the next round sees it
            raise OperatorError(f"a write was refused: error {err}", "the ensemble", AGAIN)

    def _answer(self) -> int:
        """The error code of the oldest request."""
        while True:
            xid, zxid, err = _reply(self._frame())
            if xid != PING:
                self._sent.popleft()
                self.zxid = max(self.zxid, zxid)
                return int(err)

    def _send(self, parts: int, op: int, body: bytes) -> None:
        self._sent.append(parts)
        self._xid += 1  # a follower tells the answers apart by it
        self._send_frame(int_(self._xid) + int_(op) + body)

    def _send_frame(self, frame: bytes) -> None:
        try:
            self._socket.sendall(int_(len(frame)) + frame)
        except OSError as error:
            raise _lost(error) from error

    def _frame(self) -> bytes:
        try:
            head = self._read.read(4)
            frame = self._read.read(int.from_bytes(head, "big"))
        except OSError as error:
            raise _lost(error) from error
        if len(head) < 4 or len(frame) < int.from_bytes(head, "big"):
            raise _lost("the connection was closed")
        return frame


def _lost(why: object) -> OperatorError:
    return OperatorError(
        f"the connection to the ensemble was lost during the restore: {why}", "this server", AGAIN
    )


def connect_trusted(runtime_dir: Path) -> socket.socket:
    """Connect to the first front-end that answers."""
    for place in trusted_places(runtime_dir):
        found = socket.socket(socket.AF_UNIX)
        try:
            found.connect(str(place))
        except OSError:
            found.close()
        else:
            return found
    raise OperatorError("no front-end of this server answers", str(runtime_dir), AGAIN)
