"""Renders the table of metrics. `python -m zkd.telemetry.metrics.document` prints the text between
the two markers in docs/metrics.md."""

from __future__ import annotations

from collections.abc import Iterator

from zkd.telemetry.metrics.table import TABLE, Kind, Spec

BEGIN = "<!-- metrics: begin -->\n"
END = "<!-- metrics: end -->"
_PROCESSES = "fpsa"
_KINDS = {Kind.TALLY: "gauge", Kind.DERIVED: "gauge", Kind.BASIC: "summary",
          Kind.ADVANCED: "summary with quantiles", Kind.BASIC_SET: "summary",
          Kind.ADVANCED_SET: "summary with quantiles", Kind.GAUGE_SET: "gauge",
          Kind.COUNTER_SET: "counter", Kind.HISTOGRAM_SET: "histogram"}  # fmt: skip


def markdown() -> str:
    """All metrics by name; those that nothing feeds in one line below."""
    shown = sorted((spec for spec in TABLE if not spec.hidden), key=lambda spec: spec.name)
    fed = [spec for spec in shown if not _is_always_zero(spec)]
    zero = ", ".join(f"`{spec.name}`" for spec in shown if _is_always_zero(spec))
    return "\n".join(
        (
            "",
            *_table(fed),
            "",
            f"These metrics are always 0, because zkd has no corresponding component: {zero}.",
            "\n",
        )
    )


def _is_always_zero(spec: Spec) -> bool:
    return spec.kind is not Kind.DERIVED and not any(one in _PROCESSES for one in spec.feeds)


def _table(specs: list[Spec]) -> Iterator[str]:
    yield "| Metric | Type | Description |"
    yield "|---|---|---|"
    for spec in specs:
        kind = _KINDS.get(spec.kind, spec.kind.value)
        label = spec.label and f", label `{spec.label}`"
        yield f"| `{spec.name}` | {kind}{label} | {spec.help} |"


if __name__ == "__main__":
    print(markdown(), end="")
