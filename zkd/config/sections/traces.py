"""Keys of traces (docs/traces.md)."""

from __future__ import annotations

from dataclasses import dataclass

from zkd.config.key import own
from zkd.config.kinds import INT, REAL, TEXT


@dataclass(frozen=True, init=False, repr=False, eq=False)
class TraceSettings:
    """How many requests are traced, and where their spans go."""

    trace_rate: float = own(
        "trace.rate",
        REAL,
        0.0,
        "Requests that are traced in a second, at most; above 0, slow ones are traced besides.",
        minimum=0,
        maximum=1000,
        reloadable=True,
    )
    trace_exporter: str = own("trace.exporter", TEXT, "otlp", "Name of the plugin that gets spans.")
    trace_id_prefix: int = own(
        "trace.id.prefix",
        INT,
        1,
        "Upper half of the trace id of a write, whose lower half is the zxid. Give each ensemble "
        "its own number.",
        minimum=1,
    )
