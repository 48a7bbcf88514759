"""zkd, a coordination server that every ZooKeeper client can use."""

import os
import sys
from importlib import machinery

__version__ = "1.4.0"

COMPILED = os.access(f"{__path__[0]}__mypyc{machinery.EXTENSION_SUFFIXES[0]}", os.F_OK)
"""Whether this process uses the compiled modules. hatch_build.py puts their library there last."""

PLUGIN_DIRECTORY = os.path.join(sys.prefix, "lib", "zkd-plugins")  # noqa: PTH118  pathlib is slow to import
"""Where `zkd install-plugins` installs. The path has no version of Python, so that it stays valid
after an upgrade. It is searched last, so that no library in it replaces one of zkd's."""


def _sources_only(folder: str) -> machinery.FileFinder:
    """A process that starts as plain Python stays so, and so do its forks.

    `make` may add compiled modules under a running server, whose children import late. Compiled
    modules do not work beside the plain ones that are loaded by then.
    """
    if not f"{folder}/".startswith(f"{__path__[0]}/"):
        raise ImportError("not a directory of zkd")
    return machinery.FileFinder(folder, (machinery.SourceFileLoader, machinery.SOURCE_SUFFIXES))


if not COMPILED:
    sys.path_hooks.insert(0, _sources_only)
if os.access(PLUGIN_DIRECTORY, os.F_OK):
    sys.path.append(PLUGIN_DIRECTORY)
