"""When certificates end: in the log in time, and as a metric."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any, cast

from tests.harness.certificates import Authority
from zkd.config import load
from zkd.server.admin.certificates import DAY_S, LOOK_EVERY_S, Certificates
from zkd.telemetry.logs import Log


class Told:
    def __init__(self) -> None:
        self.events: list[tuple[str, Any]] = []

    def warning(self, event: str, /, **fields: Any) -> None:
        self.events.append((event, fields.get("days")))

    error = warning


def test_ends_are_told_in_time_and_new_files_are_seen(tmp_path: Path) -> None:
    ca = Authority(tmp_path)
    path = ca.issue("server", days=12)
    stores = {"ssl.keyStore.location": str(path), "ssl.trustStore.location": str(ca.trusted)}
    config = load(None, {"dataDir": str(tmp_path), "secureClientPort": "2281", **stores})
    told = Told()
    certificates = Certificates(cast(Log, told), config)
    certificates.look(1.0)
    certificates.look(1.0 + LOOK_EVERY_S)
    assert told.events == [("certificate.ends_soon", 11), ("certificate.ends_soon", 29)]
    assert 11 * DAY_S < certificates.left()[str(path)] <= 12 * DAY_S

    ca.issue("server", days=-1)
    os.utime(path, ns=(1, 1))  # its time is another in any case
    certificates.look(1.0 + 2 * LOOK_EVERY_S)
    assert told.events[-1][0] == "certificate.ended"
    assert certificates.left()[str(path)] < 0


def test_without_tls_nothing_is_read(tmp_path: Path) -> None:
    config = load(None, {"dataDir": str(tmp_path)})
    certificates = Certificates(cast(Log, Told()), config)
    certificates.look(1.0)
    assert certificates.left() == {}
