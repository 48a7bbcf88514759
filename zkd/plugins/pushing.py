"""Plugins that were written for 0.1.0 import these names from this module."""

from zkd.plugins.api import PushingExporter
from zkd.plugins.support import INTERVAL_S, interval_s

__all__ = ["INTERVAL_S", "PushingExporter", "interval_s"]
