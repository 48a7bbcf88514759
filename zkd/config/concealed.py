"""The secrets that this process knows and hides in its log and in the errors of plugins."""

from __future__ import annotations

from typing import Final

from zkd.config.redaction import Redactor

CONCEALED: Final = Redactor()
