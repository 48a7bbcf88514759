"""Reads, validates and explains zoo.cfg: all keys of Apache ZooKeeper, and zkd's own keys.

`load` is what a server calls; `examine` also gives the findings of a configuration that cannot be
used. Commands call `running.load`. The table of keys is in `zkd.config.keys`, the attributes in
`zkd.config.model` and `zkd.config.sections`.
"""

from __future__ import annotations

from zkd.config.findings import ConfigError, Finding, Level
from zkd.config.loader import Examination, examine, load
from zkd.config.model import Config
from zkd.config.reloading import differences

__all__ = [
    "Config",
    "ConfigError",
    "Examination",
    "Finding",
    "Level",
    "differences",
    "examine",
    "load",
]
