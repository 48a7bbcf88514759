"""The threads of the admin process do not each keep the memory of their largest task."""

import subprocess
import sys

PROGRAM = """
import sys, threading
from pathlib import Path
from zkd.server.child import share_one_heap

def anonymous_mb():
    return int(Path("/proc/self/smaps_rollup").read_text().split("Anonymous:")[1].split()[0]) >> 10

def work():
    with turn:
        task = [b"x" * size for size in [4000] * 2000]
        kept.append(task[-1])
        del task
    all_done.wait()

if sys.argv[1] == "shared":
    share_one_heap()
before, kept, turn, all_done = anonymous_mb(), [], threading.Lock(), threading.Barrier(7)
for _ in range(6):
    threading.Thread(target=work).start()
all_done.wait()
print(anonymous_mb() - before)
"""


def growth_mb(heap: str) -> int:
    return int(subprocess.check_output([sys.executable, "-c", PROGRAM, heap]))


def test_threads_reuse_what_other_threads_have_freed() -> None:
    assert growth_mb("shared") < 16 < 32 < growth_mb("default")
