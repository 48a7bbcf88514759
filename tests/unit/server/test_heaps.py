"""A process of a server does not keep the memory of tasks that are over."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.system

MEASURED = """
from pathlib import Path

def anonymous_mb():
    return int(Path("/proc/self/smaps_rollup").read_text().split("Anonymous:")[1].split()[0]) >> 10

def leave_a_hole(blocks):
    task = [b"x" * size for size in [4000] * blocks]
    kept.append(task[-1])

kept = []
"""
THREADS = """
import sys, threading
from zkd.base.system.heap import share_one_heap

def work():
    with turn:
        leave_a_hole(2000)
    all_done.wait()

if sys.argv[1] == "shared":
    share_one_heap()
before, turn, all_done = anonymous_mb(), threading.Lock(), threading.Barrier(7)
for _ in range(6):
    threading.Thread(target=work).start()
all_done.wait()
print(anonymous_mb() - before)
"""
CACHED_NAMES = """
import json, sys
from zkd.base.system.heap import free_scattered_objects

free_scattered_objects()
before = sys.getallocatedblocks()
for _ in range(5000):
    json.JSONDecoder()  # each looks up names that it has made
    cycle = []
    cycle.append(cycle)
free_scattered_objects()
print(sys.getallocatedblocks() - before)
"""
MAIN_LOOP = """
import socket, sys
from zkd.config import load
from zkd.server.child import TRIM_INTERVAL_S, Board, Child

control, supervisor = socket.socketpair()
child = Child("peer", 1, load(Path(sys.argv[1])), control, Path(), Board(1))
child.alive(1000.0)
before = anonymous_mb()
leave_a_hole(10_000)
for later in (1, TRIM_INTERVAL_S):
    child.alive(1000.0 + later)
    print(anonymous_mb() - before)
"""
FLOW = """
import socket, sys
from zkd.config import load
from zkd.server.child import FLOW_BYTES, FLOW_S, TRIM_INTERVAL_S, Board, Child

folder, (control, supervisor) = Path(sys.argv[1]), socket.socketpair()
child = Child(sys.argv[2], 1, load(folder / "zoo.cfg"), control, folder, Board(1))
inbox, now = child.join_bus().inbox, 1000.0
child.alive(now)
before = anonymous_mb()
for blocks, flows, seconds in ((6000, 1, TRIM_INTERVAL_S), (0, 0, FLOW_S), (12_000, 1, 99)):
    if blocks:
        leave_a_hole(blocks)
    inbox.long_bytes, now = flows * FLOW_BYTES, now + seconds
    child.alive(now)
    print(anonymous_mb() - before)
"""
LARGE_BLOCKS = """
import resource, sys
from zkd.base.system.heap import keep_no_large_blocks, return_free_memory, reuse_large_blocks

def print_faults():
    before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
    for _ in range(100):
        bytes([1]) * int(sys.argv[1])
    print(resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before)

keep_no_large_blocks()
reuse_large_blocks(16 << 20)
print_faults()
keep_no_large_blocks()
return_free_memory()
print_faults()
"""


def printed_by(program: str, *arguments: object) -> list[int]:
    command = [sys.executable, "-c", MEASURED + program, *map(str, arguments)]
    return list(map(int, subprocess.check_output(command).split()))


def test_threads_reuse_what_other_threads_have_freed() -> None:
    assert printed_by(THREADS, "shared")[0] < 16 < 32 < printed_by(THREADS, "default")[0]


def test_no_small_objects_of_finished_tasks_remain() -> None:
    assert printed_by(CACHED_NAMES)[0] < 50


def test_large_blocks_are_reused_only_within_a_task() -> None:
    """Each page of a block that comes from the kernel costs a page fault."""
    faults_within, faults_after = printed_by(LARGE_BLOCKS, 500_000)
    assert faults_within < 500 < 5000 < faults_after


def test_free_pages_are_returned_once_a_minute(tmp_path) -> None:
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}\nclientPort=2181\n")
    at_first, after_a_minute = printed_by(MAIN_LOOP, tmp_path / "zoo.cfg")
    assert after_a_minute < 4 < 32 < at_first


def test_freed_memory_is_kept_while_large_writes_flow_within_its_bound(tmp_path) -> None:
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}\nclientPort=2181\nmemory.budget=512MB\n")
    during_flow, after_flow, beyond_bound = printed_by(FLOW, tmp_path, "peer")
    assert max(after_flow, beyond_bound) < 4 < 20 < during_flow


def test_the_frontends_divide_the_bound_on_freed_memory(tmp_path) -> None:
    keys = "clientPort=2181\nmemory.budget=512MB\nfrontends=2\n"
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}\n{keys}")
    assert max(printed_by(FLOW, tmp_path, "frontend 1")) < 4
