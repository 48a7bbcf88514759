"""Loads the snapshot formats, for all that write or read a snapshot."""

from __future__ import annotations

import logging

from zkd.config import Config
from zkd.config.redaction import CONCEALED
from zkd.plugins import loader
from zkd.plugins.configuration import plugin_config


def formats_of(server: Config | None) -> loader.PluginSet:
    """Load the snapshot plugins with a server's settings, or without settings. Refusals are not
    printed: a caller that lacks a format names them in its error (`loader.unused`)."""
    logger = logging.getLogger("zkd.plugins")
    if not logger.handlers:
        logger.addHandler(logging.NullHandler())
    config = plugin_config(server, loader.KINDS_OF_ROLE["snapshot"]) if server else {}
    CONCEALED.learn_settings(config.items())
    return loader.load(config, "snapshot")
