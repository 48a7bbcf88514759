"""Folders in memory where there are any: these tests kill processes, not machines, so nothing in
them depends on a disk, and thousands of fsyncs would only slow them down. An example of Hypothesis
that takes long tells of the machine, so it has no time limit. Each run draws the same examples."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

settings.register_profile(
    "patient", derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("patient")
# Hypothesis also draws the constants of each module that the process has imported so far. Examples
# would then depend on the tests that ran before, and no setting turns that off.
providers.is_local_module_file = lambda _: False

MEMORY = Path("/dev/shm")


@pytest.fixture
def tmp_path() -> Iterator[Path]:
    usable = MEMORY.is_dir() and os.access(MEMORY, os.W_OK)
    folder = Path(tempfile.mkdtemp(prefix="zkd-test-", dir=MEMORY if usable else None))
    yield folder
    shutil.rmtree(folder)
