"""The errors, warnings and notes that result from reading a configuration."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum

from zkd.base.errors import OperatorError


class Level(StrEnum):
    """How bad a finding is. DANGER: it works, and risks data or access."""

    ERROR = "error"
    DANGER = "danger"
    WARNING = "warning"
    NOTE = "note"


@dataclass(frozen=True, slots=True)
class Finding:
    """One finding; `key` is the key's name as the table has it, or as written if unknown.
    `code` names the kind of problem, as in an OperatorError."""

    level: Level
    key: str
    what: str
    where: str = ""
    mend: str = ""
    code: str = ""

    def fields(self) -> dict[str, str]:
        """Return the finding as the fields of the log event `config.finding`."""
        fields = {"key": self.key, "what": self.what, "mend": self.mend}
        return {**fields, "code": self.code} if self.code else fields

    def __str__(self) -> str:
        return f"{self.level}: {_line(self)}"


class ConfigError(OperatorError):
    """All errors of a configuration at once; `findings` holds them. A single error gives its code
    to the exception."""

    code = "invalid_config"

    def __init__(self, findings: Sequence[Finding], source: str) -> None:
        self.findings = tuple(findings)
        if len(findings) == 1:
            only = findings[0]
            self._lines = [only.what]
            super().__init__(only.what, only.where or source, only.mend, code=only.code)
        else:
            listed = (f"  {_line(finding)}" for finding in findings)
            self._lines = [f"{len(findings)} problems in the configuration:", *listed]
            super().__init__("\n".join(self._lines), source)

    def lines(self) -> list[str]:
        """A heading and one line for each error, if there are several."""
        return self._lines


def _line(finding: Finding) -> str:
    place = f"{finding.where}: " if finding.where else ""
    mend = f" ({finding.mend})" if finding.mend else ""
    return f"{place}{finding.what}{mend}"
