"""Commands that act on the whole server: shed connections, take a snapshot, and restore one.

They require a role, or permissions on every znode (zkd/server/admin/whole_tree.py).
(`Commands.java`: ShedConnectionsCommand)
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
import os
import time
import uuid
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO, Final

from tornado.http1connection import HTTP1Connection
from tornado.iostream import StreamClosedError
from tornado.web import stream_request_body

from zkd.base.bus.queries import ShedConnections, Statistics
from zkd.base.errors import OperatorError
from zkd.server.admin import whole_tree
from zkd.server.admin.gate import Denied, Need
from zkd.server.admin.web import commands
from zkd.server.admin.web.answers import AnyCommandHandler
from zkd.server.admin.web.handlers import json_of
from zkd.storage.files import pending_restore
from zkd.storage.snapshots.recognition import HEAD_BYTES, NoSnapshot, recognize
from zkd.storage.treefile.generation import remove_tree

PERCENTAGE: Final = "percentage"


class Limiter:
    """Lets one request through per interval. (`RateLimiter.java`)"""

    def __init__(self, interval_s: Callable[[], float]) -> None:
        self._interval_s = interval_s
        self._last = -math.inf

    def wait_s(self) -> float:
        """Return the seconds until the next request is admitted; 0 if it is admitted now."""
        return max(0.0, self._last + self._interval_s() - time.monotonic())

    def take(self) -> None:
        """Admit a request, which begins a new interval."""
        self._last = time.monotonic()

    def give_back(self) -> None:
        """Undo the last admission, because that request has failed. The next request need not
        wait."""
        self._last = -math.inf


class ActionHandler(AnyCommandHandler):
    """The base of the commands that act on the server. `command` is the command's first name."""

    command = ""

    async def is_serving(self) -> bool:
        """Return whether the server serves clients. If it does not, the error has been sent."""
        gathered, _ = await self.site.gather(Statistics())
        if not (is_serving := commands.is_serving(gathered)):
            self.say(200, error=commands.NOT_SERVING)
        return is_serving

    async def passes(self, limiter: Limiter, counter: str) -> bool:
        """Whether the limiter and the ACLs admit the request. If not, the refusal has been sent.

        A request that comes too soon causes no scan. Only a request that the ACLs admit begins an
        interval, so a refused caller delays nobody.
        """
        assert self.caller is not None
        wait_s = limiter.wait_s()
        if not wait_s:
            try:
                await self.demand_tree(self.caller)
            except Denied as denied:
                self.refuse(denied)
                return False
            wait_s = limiter.wait_s()  # another request may have been admitted during the scan
        if not wait_s:
            limiter.take()
            return True
        self.site.metrics.count(counter)
        self.set_header("Retry-After", str(math.ceil(wait_s)))
        self.say(429, error=f"Too soon after the previous request: wait {math.ceil(wait_s)} s")
        return False

    def say(self, status: int, error: str | None = None, **fields: Any) -> None:
        """Send the command's answer, and write its result to the log and the audit log."""
        self.report(status, succeeded=error is None)
        self.reply(status, commands.answer(self.command, fields, error))


def _code_of(error: Exception) -> dict[str, Any]:
    """Return the field `code` of a failed command's answer; no field if the error has no code."""
    return {"code": error.code} if isinstance(error, OperatorError) and error.code else {}


class ShedHandler(ActionHandler):
    """Close about the given percentage of the client connections."""

    command = "shed_connections"

    async def post(self) -> None:
        if not await self.is_serving():
            return
        try:
            percent = _percentage(self.request.body)
        except ValueError as error:
            self.say(400, error=str(error))
            return
        gathered, _ = await self.site.gather(ShedConnections(percent))
        closed = sum(frontend.get("shed", 0) for frontend in gathered.answered)
        self.say(200, connections_shed=closed, percentage_requested=percent)


def _percentage(body: bytes) -> int:
    """Return the percentage in the body of a request. Raises ValueError with Apache ZooKeeper's
    text."""
    if not body:
        raise ValueError("Request body is required")
    try:
        parsed = json_of(body)
    except ValueError as error:
        raise ValueError(f"Invalid JSON or failed to read request body: {error}") from None
    if not isinstance(parsed, dict) or PERCENTAGE not in parsed:
        raise ValueError(f"Missing required field: {PERCENTAGE}")
    percent = parsed[PERCENTAGE]
    if not isinstance(percent, int | float) or not 0 <= percent <= 100:
        raise ValueError("Percentage must be between 0 and 100")
    return int(percent)


# -- download of a snapshot, and restore -----------------------------------------------------------
# Headers, fields and status codes are Apache ZooKeeper's.
# (`Commands.java`: SnapshotCommand, RestoreCommand; `StreamOutputter.java`)

FORMAT: Final = "apache"
PIECE_BYTES: Final = 256 << 10
PIECE_WITHIN_S: Final = 60.0
"""The time within which a client must read each piece of a snapshot, or is disconnected."""

SNAPSHOT_MAX: Final = 1 << 40
UPLOAD_WITHIN_S: Final = 3600.0
RESTORED_WITHIN_S: Final = 3600.0
LOOK_EVERY_S: Final = 0.1
BODY: Final = "the request body"


class SnapshotHandler(ActionHandler):
    """Take a snapshot in Apache ZooKeeper's format, and send it (`?streaming=false`: do not)."""

    command = "snapshot"
    defers_scan = True

    def initialize(self, limiter: Limiter, **common: Any) -> None:  # type: ignore[override]
        super().initialize(**common)
        self.limiter = limiter

    async def get(self) -> None:
        if not await self.is_serving():
            return
        site = self.site
        config = site.config
        if not config.admin_snapshot_enabled:
            self.say(503, error="Snapshots over HTTP are disabled by admin.snapshot.enabled")
            return
        if not config.serialize_last_processed_zxid_enabled:
            self.say(500, error="This command requires serializeLastProcessedZxid.enabled=true")
            return
        if not await self.passes(self.limiter, "snapshot_rate_limited_count"):
            return
        streaming = self.get_query_argument("streaming", "true").lower() == "true"
        try:
            take = partial(site.snapshots.take, FORMAT, by_hand=not streaming)
            taken = await asyncio.to_thread(take)
        except OperatorError as error:
            self.say(500, error=str(error), **_code_of(error))
            return
        path = Path(taken["path"])
        assert self.caller is not None
        try:
            await asyncio.to_thread(whole_tree.demand_snapshot, path, self.caller)
        except Denied as denied:
            self.limiter.give_back()
            self.refuse(denied)
            return
        self.set_header("last_zxid", taken["zxid"])
        self.set_header("snapshot_size", str(taken["bytes"]))
        if streaming:
            await self.send_file(path, taken["bytes"])
        else:
            self.say(200)

    async def send_file(self, path: Path, size: int) -> None:
        """Send a snapshot file as the body, at the pace at which the client reads."""
        self.report(200, succeeded=True)
        self.set_header("Content-Type", "application/octet-stream")
        self.set_header("Content-Length", str(size))
        self.set_header("Content-Disposition", f'attachment; filename="{path.name}"')
        try:
            with path.open("rb") as file:
                while piece := await asyncio.to_thread(file.read, PIECE_BYTES):
                    self.write(piece)
                    async with asyncio.timeout(PIECE_WITHIN_S):
                        await self.flush()
            self.finish()
        except (StreamClosedError, TimeoutError) as error:
            why = str(error) or "too slow"
            self.site.log.warning("snapshot.not_sent", client=self.origin.address, reason=why)
            self.detach().close()


@stream_request_body
class RestoreHandler(ActionHandler):
    """Replace the tree with the snapshot in the request. A standalone server restarts its
    processes, and storage makes its files from the snapshot (zkd/server/storage/maintenance.py).
    An ensemble keeps serving while zkd/ops/restore/live.py writes the differences. The leader
    makes ordinary transactions of them (zkd/tree/rewrite.py). Their opcode is accepted only from
    a socket in the runtime directory."""

    command = "restore"
    defers_scan = True

    def initialize(self, limiter: Limiter, **common: Any) -> None:  # type: ignore[override]
        super().initialize(**common)
        self.limiter = limiter
        self.file: BinaryIO | None = None
        self.beginning = b""
        """The first bytes of the body, until they have been looked at."""
        self.looked = False
        self.ident = uuid.uuid4().hex
        self.path = self.site.config.data_dir / f"restore-{self.ident}.tmp"

    async def prepare(self) -> None:
        """Check that the restore is allowed, before the body is read."""
        await super().prepare()
        if self.caller is None or not await self.is_serving():
            return
        config = self.site.config
        if not config.admin_restore_enabled:
            self.say(503, error="Restores over HTTP are disabled by admin.restore.enabled")
        elif self.request.headers.get("Content-Length", "chunked") == "0":
            self.say(400, error="Request body is required")
        elif await self.passes(self.limiter, "restore_rate_limited_count"):
            assert isinstance(self.request.connection, HTTP1Connection)
            self.request.connection.set_max_body_size(SNAPSHOT_MAX)
            self.request.connection.set_body_timeout(UPLOAD_WITHIN_S)
            flags = os.O_CREAT | os.O_EXCL | os.O_WRONLY
            self.file = os.fdopen(os.open(self.path, flags, 0o600), "wb")

    async def data_received(self, chunk: bytes) -> None:
        if self.file is None:
            return
        if not self.looked:
            self.beginning += chunk
            if len(self.beginning) >= HEAD_BYTES and not self._begins_well():
                with contextlib.suppress(StreamClosedError):
                    await self.flush()  # a client that listens does not send the rest
                return
        with contextlib.suppress(ValueError):  # closed: the client has gone meanwhile
            await asyncio.to_thread(self.file.write, chunk)

    def _begins_well(self) -> bool:
        """Return whether the body begins like a snapshot. If it does not, the error is written, and
        the rest of the body is discarded."""
        self.looked = True
        try:
            recognize(self.beginning[:HEAD_BYTES], BODY)
        except NoSnapshot as refusal:
            self._clear()
            self._refuse_body(refusal)
            return False
        finally:
            self.beginning = b""
        return True

    def _refuse_body(self, refusal: NoSnapshot) -> None:
        """Write the answer without ending it: the connection has to stay open until the client has
        read it, and Tornado ends it when the method returns."""
        self.limiter.give_back()
        self.site.metrics.count("restore_error_count")
        self.site.log.warning("restore.refused", client=self.origin.address, **refusal.fields())
        error = f"{refusal.what}; {refusal.mend}"
        text = json.dumps(commands.answer(self.command, _code_of(refusal), error), indent=2) + "\n"
        self.set_status(400)
        self.set_header("Content-Type", "application/json")
        self.set_header("Content-Length", len(text))
        self.write(text)

    async def post(self) -> None:
        if self.file is not None and not self.looked:
            self._begins_well()
        file, self.file = self.file, None  # whether the client waits for it or not
        if file is None:
            return
        began = time.monotonic()
        before: str | None
        try:
            await asyncio.to_thread(self._keep, file)
            await self.admit_again()
            if self.site.config.distributed:
                zxid, before = await asyncio.to_thread(
                    self.site.snapshots.put_back,
                    self.path,
                    self._confirm,
                    delete_ephemerals=self._allows("delete_ephemerals"),
                )
            else:
                await asyncio.to_thread(self._confirm)
                self.path.rename(pending_restore(self.site.config.data_dir, self.ident))
                zxid, before = await self._restored()
        except NoSnapshot as refusal:
            self._refuse_body(refusal)
            return
        except Denied as denied:
            self.limiter.give_back()
            self.refuse(denied)
            return
        except (OperatorError, OSError, TimeoutError) as error:
            self.limiter.give_back()
            self.site.metrics.count("restore_error_count")
            text = str(error).replace(str(self.path), BODY)
            self.say(500, error=text or "it timed out; see the server's log", **_code_of(error))
            return
        finally:
            file.close()
            remove_tree(self.path)
        seconds = time.monotonic() - began
        self.site.metrics.took("restore_time", seconds)
        self.site.log.info("restore.by_http", client=self.address(), seconds=round(seconds, 3))
        self.say(200, last_zxid=zxid, before=before)

    def _keep(self, file: BinaryIO) -> None:
        """Sync the received file and verify the snapshot in it."""
        file.flush()
        os.fsync(file.fileno())
        file.close()
        self.site.snapshots.verify(self.path, other_ensemble=self._allows("other_ensemble"))

    def _confirm(self) -> None:
        """Raise Denied if a znode has been protected from the caller since the request began."""
        assert self.caller is not None
        whole_tree.demand_tree(self.site.config, Need.ALL, self.caller)

    def _allows(self, parameter: str) -> bool:
        return self.get_query_argument(parameter, "false").lower() == "true"

    async def _restored(self) -> tuple[int, str | None]:
        """Restart the server's processes and wait for the restored tree. Return its zxid, and the
        directory with the previous files."""
        self.site.restart()
        async with asyncio.timeout(RESTORED_WITHIN_S):
            while True:
                try:
                    gathered, _ = await self.site.gather(Statistics())
                except TimeoutError:  # of this one round
                    continue
                restored = (gathered.storage or {}).get("restored", {})
                if restored.get("ident") == self.ident and commands.is_serving(gathered):
                    if "error" in restored:
                        raise OperatorError(restored["error"], code=restored["code"])
                    return int(restored["zxid"]), restored["before"]
                await asyncio.sleep(LOOK_EVERY_S)

    def _clear(self) -> None:
        if self.file is not None:  # the body has not come to its end
            self.limiter.give_back()
            self.file.close()
            self.file = None
            remove_tree(self.path)

    on_finish = on_connection_close = _clear
