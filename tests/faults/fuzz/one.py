"""Targets fuzzed one after the other, each in a child of this process.

    python -m tests.faults.fuzz.one TARGET[,TARGET...] RUNS SECONDS SEED CORPUS

Their imports under atheris take longer than a thousand inputs and are done once. CORPUS has a
folder for each target.

atheris (libFuzzer) chooses inputs by what code they reach, if it is installed and sees the code;
otherwise the examples are mutated at random. A finding, an input that takes over 20 s or a process
that grows beyond 1.5 GB ends with a status other than 0, and the input is written into CORPUS.
A parser gets MemoryError if it reserves 256 MB, even if it does not touch them.
"""

from __future__ import annotations

import os
import random
import re
import resource
import signal
import sys
import time
from collections.abc import Callable
from functools import partial
from importlib.util import find_spec
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING

from tests.harness.sources import prefer_sources

if TYPE_CHECKING:
    from tests.faults.fuzz.targets import Target

UNGUIDED = "FUZZ_UNGUIDED"
"""The environment variable that leaves out atheris, whose imports take half a minute."""
STALL_S = 20
MEMORY_MB = 1500
PARSER_MB = 256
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

    def mutated(data: bytes, size_max: int, number: int) -> bytes:
        rng = random.Random(number)
        if rng.randrange(3):
            return bytes(atheris.Mutate(data, size_max))
        return changed(data, target, rng, 1)[:size_max]

    atheris.Setup([sys.argv[0], *told, str(corpus)], target.run, custom_mutator=mutated)
    atheris.Fuzz()


def unguided(target: Target, runs: int, seconds: int, seed: int, corpus: Path) -> None:
    """The examples as they are, then random changes of them."""
    rng = random.Random(seed)
    examples = [*target.examples(), *map(Path.read_bytes, sorted(corpus.iterdir()))]
    end = time.monotonic() + (seconds or float("inf"))
    changes = (changed(rng.choice(examples), target, rng, rng.randrange(1, 4)) for _ in range(runs))
    signal.signal(signal.SIGPROF, _stalled)
    done = 0
    for data in chain(examples, changes):
        if done >= len(examples) and time.monotonic() > end:
            break
        signal.setitimer(signal.ITIMER_PROF, STALL_S)
        try:
            target.run(data)
        except BaseException:
            (corpus / "found").write_bytes(data)
            raise
        done += 1
    print(f"stat::number_of_executed_units: {done}")  # as libFuzzer says it


def _stalled(*_: object) -> None:
    raise SystemExit(f"an input has taken {STALL_S} s of processor time")


def changed(example: bytes, target: Target, rng: random.Random, count: int) -> bytes:
    """An example after this many random changes."""
    data = bytearray(example)
    for _ in range(count):
        values = list(JSON_VALUE.finditer(bytes(data))) if target.is_json else []
        if values and rng.randrange(3):
            data[slice(*rng.choice(values).span(1))] = rng.choice(OTHER_VALUES)
        else:
            rng.choice(CHANGES)(data, rng.randrange(len(data) + 1), rng)
    return bytes(data)


JSON_VALUE = re.compile(rb'(?=(?<=[:,\[]) ?("[^"]*"|[-+.\w]+|\[[^][]*\]|\{[^{}]*\})[],}])')
OTHER_VALUES = (
    *b'null true 0 -1 1.5 1e999 NaN 4294967296 18446744073709551616 [] [[]] {} "" "x:" "/"'.split(),
    *(b'"\\ud800"', b'"\\u00e9\\u0000"', b"9" * 400, b"9" * 5000, b"[" * 2000 + b"]" * 2000),
)
LENGTHS = (
    b"\xff\xff\xff\xff",
    b"\x7f\xff\xff\xff",
    b"\x80\0\0\0",
    bytes(4),
    b"\0\0\0\1",
    b"\x1f\xff\xff\xff",
)
CHANGES: tuple[Callable[[bytearray, int, random.Random], None], ...] = (
    lambda data, at, rng: data.__setitem__(slice(at, at + 1), rng.randbytes(1)),
    lambda data, at, rng: data.__setitem__(slice(at, at + 4), rng.choice(LENGTHS)),
    lambda data, at, rng: data.__setitem__(slice(at, at), rng.randbytes(rng.randrange(9))),
    lambda data, at, rng: data.__delitem__(slice(at, at + rng.randrange(9))),
)


def limit_memory() -> None:
    """Let this process reserve PARSER_MB more than it has now."""
    has = int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()
    resource.setrlimit(resource.RLIMIT_AS, (has + (PARSER_MB << 20),) * 2)


def in_a_child(what: Callable[[], None], *, is_parser: bool) -> bool:
    """Whether it ended well; libFuzzer ends the process that it is in."""
    if child := os.fork():
        return os.waitpid(child, 0)[1] == 0
    if is_parser:
        limit_memory()
    what()
    sys.stdout.flush()
    os._exit(0)


if __name__ == "__main__":
    prefer_sources()
    if os.environ.get(UNGUIDED) or find_spec("atheris") is None:
        from tests.faults.fuzz.targets import TARGETS

        engine = unguided
    else:
        import atheris

        plugins = ["zkd_auth_digest", "zkd_auth_ip", "zkd_auth_oidc", "zkd_snapshot_apache"]
        with atheris.instrument_imports(include=["zkd", *plugins]):
            from tests.faults.fuzz.targets import TARGETS
        engine = guided
    runs, seconds, seed = map(int, sys.argv[2:5])
    for name in sys.argv[1].split(","):
        target, corpus = TARGETS[name], Path(sys.argv[5]) / name
        fuzz = unguided if target.elsewhere else engine
        job = partial(fuzz, target, -(-runs // target.cost), seconds, seed, corpus)
        if not in_a_child(job, is_parser=target.is_parser):
            sys.exit(1)  # what it has found stands last
