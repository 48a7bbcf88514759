"""Targets fuzzed one after the other, each in a child of this process.

    python -m tests.fuzz.one TARGET[,TARGET...] RUNS SECONDS SEED CORPUS

Their imports under atheris take longer than a thousand inputs and are done once. CORPUS has a
folder for each target.

atheris (libFuzzer) chooses inputs by what code they reach, if it is installed and sees the code;
otherwise the examples are mutated at random. A finding, an input that takes over 20 s or a process
that grows beyond 1.5 GB ends with a status other than 0, and the input is written into CORPUS.
"""

from __future__ import annotations

import os
import random
import sys
import time
from collections.abc import Callable
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING

from tests.harness.sources import prefer_sources

if TYPE_CHECKING:
    from tests.fuzz.targets import Target

UNGUIDED = "FUZZ_UNGUIDED"
"""The environment variable that leaves out atheris, whose imports take half a minute."""
STALL_S = 20
MEMORY_MB = 1500
LENGTH_MAX = 8192


def guided(target: Target, runs: int, seconds: int, seed: int, corpus: Path) -> None:
    """With atheris; does not return."""
    import atheris

    for number, example in enumerate(target.examples()):
        (corpus / f"example-{number}").write_bytes(example)
    options = {
        "runs": runs, "max_total_time": seconds, "seed": seed, "max_len": LENGTH_MAX,
        "timeout": STALL_S, "rss_limit_mb": MEMORY_MB, "artifact_prefix": f"{corpus}/found-",
        "print_final_stats": 1,
    }  # fmt: skip
    told = [f"-{key}={value}" for key, value in options.items()]
    atheris.Setup([sys.argv[0], *told, str(corpus)], target.run)
    atheris.Fuzz()


def unguided(target: Target, runs: int, seconds: int, seed: int, corpus: Path) -> None:
    """The examples as they are, then random changes of them."""
    rng = random.Random(seed)
    examples = [*target.examples(), *(path.read_bytes() for path in corpus.iterdir())]
    end = time.monotonic() + (seconds or float("inf"))
    for example in examples:
        target.run(example)
    for _ in range(runs):
        if time.monotonic() > end:
            break
        data = bytearray(rng.choice(examples))
        for _ in range(rng.randrange(4)):
            at = rng.randrange(len(data) + 1)
            rng.choice(CHANGES)(data, at, rng)
        try:
            target.run(bytes(data))
        except BaseException:
            (corpus / "found").write_bytes(data)
            raise


LENGTHS = (b"\xff\xff\xff\xff", b"\x7f\xff\xff\xff", b"\x80\0\0\0", bytes(4), b"\0\0\0\1")
CHANGES: tuple[Callable[[bytearray, int, random.Random], None], ...] = (
    lambda data, at, rng: data.__setitem__(slice(at, at + 1), rng.randbytes(1)),
    lambda data, at, rng: data.__setitem__(slice(at, at + 4), rng.choice(LENGTHS)),
    lambda data, at, rng: data.__setitem__(slice(at, at), rng.randbytes(rng.randrange(9))),
    lambda data, at, rng: data.__delitem__(slice(at, at + rng.randrange(9))),
)


def in_a_child(what: Callable[[], None]) -> bool:
    """Whether it ended well; libFuzzer ends the process that it is in."""
    if child := os.fork():
        return os.waitpid(child, 0)[1] == 0
    what()
    sys.stdout.flush()
    os._exit(0)


if __name__ == "__main__":
    prefer_sources()
    if os.environ.get(UNGUIDED) or find_spec("atheris") is None:
        from tests.fuzz.targets import TARGETS

        engine = unguided
    else:
        import atheris

        with atheris.instrument_imports(include=["zkd", "zkd_auth_digest", "zkd_auth_ip"]):
            from tests.fuzz.targets import TARGETS
        engine = guided
    runs, seconds, seed = map(int, sys.argv[2:5])
    for name in sys.argv[1].split(","):
        target, corpus = TARGETS[name], Path(sys.argv[5]) / name
        fuzz = unguided if target.elsewhere else engine
        if not in_a_child(partial(fuzz, target, runs, seconds, seed, corpus)):
            sys.exit(1)  # what it has found stands last
