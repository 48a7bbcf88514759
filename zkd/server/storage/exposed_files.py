"""Files of a running server that every user of the machine may read or write.

Somebody changes modes while the server runs, and it would refuse its next start. The log says it
at once, with the command that ends it; `zkd status` shows it by the metric `zkd_exposed_files`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from zkd.config import exposures

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.telemetry.logs import Log

LOOK_EVERY_S: Final = 10.0


class ExposedFiles:
    """Looks for such files. `look` may be called often; `counts` by any thread."""

    def __init__(self, log: Log, config: Config) -> None:
        self._log = log
        self._config = config
        self._known: dict[str, exposures.Exposure] = {}
        """By the command that ends it: of a directory's files one stands for all."""
        self._next = 0.0

    def counts(self) -> dict[str, int]:
        """How many were found, by what everybody may do; nothing where there is none."""
        kinds = ["write" if one.starts else "read" for one in self._known.values()]
        return {kind: kinds.count(kind) for kind in kinds}

    def look(self, now: float) -> None:
        """`now`: monotonic."""
        if now < self._next:
            return
        self._next = now + LOOK_EVERY_S
        exposed = (*exposures.readable(self._config), *exposures.writable(self._config))
        found = {one.command: one for one in exposed}
        for one in [one for command, one in found.items() if command not in self._known]:
            self._log.warning(
                "files.exposed", path=str(one.path), what=one.what, mend=one.command,
                next_start="possible" if one.starts else "refused",
            )  # fmt: skip
        if self._known and not found:
            self._log.info("files.private")
        self._known = found
