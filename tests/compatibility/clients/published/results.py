"""The events that java/Runner.java reports, compared with the exclusions."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field

from tests.compatibility.clients.published.suites import Exclusion

Results = dict[str, list["Result"]]
"""The results of each method that exists. The name "" stands for the class itself."""


@dataclass(frozen=True)
class Result:
    """One invocation of a test method."""

    event: str
    """passed, failed, or disabled by the test's authors."""
    servers: int
    """The number of zkd servers that the test has started."""
    message: str


@dataclass
class Verdict:
    """What the run of a class has shown."""

    counts: Counter[str] = field(default_factory=Counter)
    """Numbers of methods: passed, failed, excluded, disabled."""
    failed: dict[str, str] = field(default_factory=dict)
    """The methods that should have passed, each with its error."""
    outdated: dict[str, str] = field(default_factory=dict)
    """The methods whose exclusion is wrong, each with the reason."""


def parse(text: str) -> Results:
    """The results in a file of the runner."""
    results: Results = {}
    for line in text.split("\n")[:-1]:
        method, event, servers, message = line.split("\t")
        invocations = results.setdefault(method, [])
        if event != "found":
            invocations.append(Result(event, int(servers), message))
    return results


def judge(results: Results, excluded: Mapping[str, Exclusion], zkd: bool) -> Verdict:
    """The verdict on a class. With `zkd`, a test passes only if it has started zkd."""
    verdict = Verdict()
    missing = excluded.keys() - results.keys() if "" not in results else ()
    for method in missing:
        verdict.outdated[method] = "is excluded, but does not exist"
    for method, invocations in (results or {"": []}).items():
        error = _error(invocations, zkd)
        if method in excluded:
            outcome = "excluded"
            if error is None:
                verdict.outdated[method] = "is excluded, but passes"
        elif error is not None:
            outcome = "failed"
            verdict.failed[method] = error
        else:
            outcome = invocations[0].event
        verdict.counts[outcome] += 1
    return verdict


def _error(invocations: list[Result], zkd: bool) -> str | None:
    for one in invocations:
        if one.event == "failed":
            return one.message
        if zkd and one.event == "passed" and not one.servers:
            return "passed without starting zkd"
    return None if invocations else "has no result"
