"""Has Porcupine judge whether writes, and reads after sync, are linearizable.

The program in porcupine/ gets values, versions and ticks, and no zxid. It shares no rule with the
project's checker.

The operations are sets, conditional sets, multis, and reads after `sync`, which begin when the
`sync` is sent. The three znodes of a multi count as one register. A register that is not judged
within 60 s is a violation too.

An unanswered write may take effect at any later time, so each one doubles the search. The program
therefore first assigns unanswered writes to the versions that no answered write has made, and drops
the rest. It also splits the history at moments without an open operation. Both steps only remove
choices, so a mistake in them can cause a false alarm but cannot hide a violation.
"""

from __future__ import annotations

import json
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.faults.chaos.checker import Violation, describe, told_at
from tests.faults.chaos.history import History, Kind, Op
from tests.harness.maven import go_program
from tests.harness.wire import BAD_VERSION

TIMEOUT_S = 60.0
"""For each register."""


def program() -> Path:
    """The executable of the program in porcupine/, which is built if need be."""
    return go_program("porcupine", Path(__file__).parent / "porcupine")


def violations(
    history: History, *, timeout_s: float = TIMEOUT_S, plain: bool = False
) -> list[Violation]:
    """One violation for each register that is not linearizable (`porcupine`), or on which Porcupine
    has run out of time (`porcupine timeout`). `plain` turns off the program's shortcuts."""
    registers = _registers(history)
    lines = (
        json.dumps([operation for op in ops for operation in _operations(op)])
        for ops in registers.values()
    )
    command = [str(program()), f"-timeout={timeout_s:f}s", f"-plain={plain}"]
    done = subprocess.run(
        command, input="\n".join(lines), stdout=subprocess.PIPE, text=True, check=True
    )
    found = []
    for (path, ops), line in zip(registers.items(), done.stdout.splitlines(), strict=True):
        answer = json.loads(line)
        if answer["result"] == "Illegal":
            op = next(op for op in ops if op.called == answer["id"])
            text = (
                f"{path} is not linearizable: no order gets beyond {answer['value']!r} of version "
                f"{answer['version']} to {describe(op)}, {op.err or op.states}"
            )
            found.append(Violation("porcupine", text, told_at(op)))
        elif answer["result"] != "Ok":
            text = f"{path} was not judged within {timeout_s:g} s"
            found.append(Violation("porcupine timeout", text, ops[-1].called))
    return found


def _registers(history: History) -> dict[str, list[Op]]:
    """The operations to judge, by register. The znodes that multis write together count as one
    register, so a multi that is applied in part is not linearizable."""
    first = {s.path: op.path for op in history.ops if op.kind is Kind.MULTI for s in op.states}
    found: dict[str, list[Op]] = defaultdict(list)
    for op in history.ops:
        is_write = op.kind in (Kind.SET, Kind.MULTI) and op.err in (0, BAD_VERSION)
        if op.states and (is_write or (op.synced and op.answered)):
            found[first.get(op.path, op.path)].append(op)
    return found


def _operations(op: Op) -> Iterator[dict[str, Any]]:
    """An operation as the program reads it. A read begins with its sync. A multi with different
    versions in its answer also reads each of them."""
    state = op.states[0]
    kind = "read" if not op.writes else "refused" if op.err else "write"
    operation = {
        "id": op.called,
        "kind": kind if op.returned else "unanswered",
        "call": op.synced or op.called,
        "return": op.returned or 0,
        "value": state.value,
        "version": state.version,
        "expected": op.expected,
    }
    yield operation
    for other in op.states[1:]:
        if other.version != state.version:
            yield operation | {"kind": "read", "version": other.version}
