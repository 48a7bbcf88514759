"""The contract test for commit observers. docs/plugins.md has an example.

The tests give the observer the transactions that a real server has logged, in the orders that
crashes, elections and gaps cause. `current_tree` reads that server's files.
"""

from __future__ import annotations

import copy
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import batched
from pathlib import Path
from typing import Final

from zkd.plugins.api import Author, Commit, CommitObserver, Page
from zkd.plugins.guard import Limited
from zkd.plugins.provider_metrics import is_sound
from zkd.plugins.support import current_tree
from zkd.testing import contract
from zkd.testing.recording import recorded, write_every_kind

AUTHOR: Final = Author("digest:ann", "127.0.0.1:50000", 1)
BATCH: Final = 3
"""The commits in a batch: several, but few enough for many batches."""
METRICS_LIMIT_S: Final = 0.5
"""The server's limit for an observer's `metrics`."""


@dataclass(frozen=True)
class ObserverCase:
    """What `CommitObserverContract` needs to know about a plugin, from the fixture `observer_case`.

    - `plugin`: the name of the entry point, such as `observer.mirror`.
    - `settings`: the plugin's settings without their prefix. Each test needs an empty store.
    - `stored`: returns the contents of the store, as a value that a repeated batch must not change.
      If the store's readers tolerate duplicates, return a set.
    - `is_mirror`: whether `stored` returns the data of each znode by its path. It must then equal
      the tree at and below `root`.
    - `root`: the znode below which the tests write.
    """

    plugin: str
    settings: Mapping[str, object] = field(repr=False)
    stored: Callable[[], object] = field(repr=False)
    is_mirror: bool = False
    root: str = "/contract"


class CommitObserverContract:
    """The tests that every observer should pass. A subclass defines the fixture `observer_case`."""

    def test_loads_by_its_entry_point(self, observer_case: ObserverCase) -> None:
        with _stage(observer_case) as stage:
            contract.check_settings(observer_case, stage.directories)
            observer = stage.start().observer
            for name in ("from_oldest", "once_per_ensemble"):
                assert isinstance(getattr(observer, name), bool), f"{name} is not a bool"

    def test_stores_every_kind_of_change(self, observer_case: ObserverCase) -> None:
        with _stage(observer_case) as stage:
            running = stage.start()
            for batch in batched(stage.commits, BATCH, strict=False):
                running.deliver(batch)
                stage.compare("after a batch", batch[-1])
            assert stage.stored(), "the observer has stored nothing"

    def test_starts_on_a_tree_that_has_znodes(self, observer_case: ObserverCase) -> None:
        with _stage(observer_case) as stage:
            _, second, third = stage.thirds
            stage.start().deliver([*second, *third])
            stage.compare("after a start on an existing tree", third[-1])

    def test_bears_a_repeated_batch(self, observer_case: ObserverCase) -> None:
        """With `once_per_ensemble`, another member repeats the batch, and delivers the next."""
        with _stage(observer_case) as stage:
            one = stage.start()
            other = stage.start() if one.observer.once_per_ensemble else one
            for batch in batched(stage.commits, BATCH, strict=False):
                one.deliver(batch)
                with stage.unchanged("a repeated batch"):
                    other.deliver(batch, "a repeated batch")
                one, other = other, one
            stage.compare("after repeated batches", stage.commits[-1])

    def test_continues_after_a_crash(self, observer_case: ObserverCase) -> None:
        with _stage(observer_case) as stage:
            first, second, third = stage.thirds
            running = stage.start()
            running.deliver(first)
            running.deliver(second, size=len(second))
            with stage.unchanged("close, which a crash omits,"):
                running.close()
            running = stage.start()
            with stage.unchanged("a repetition after a restart"):
                running.deliver(second, "a repetition after a restart")
            mixed = [second[-1], *third]
            running.deliver(mixed, "a batch that begins with a repeat", len(mixed))
            with stage.unchanged("the new part of a batch that began with a repeat"):
                running.deliver(third, "a repeated batch")
            stage.compare("after a restart", third[-1])

    def test_continues_after_a_gap(self, observer_case: ObserverCase) -> None:
        """The server's tree is already past the gap's end."""
        with _stage(observer_case) as stage:
            first, second, third = stage.thirds
            running = stage.start()
            running.deliver(first)
            stage.flush()
            for _ in range(2):  # a crash repeats the call
                running.gap(first[-1], second[-1], "the log was purged")
            running.deliver(third, "a batch after a gap")
            stage.compare("after a gap", third[-1])

    def test_returns_to_an_earlier_zxid(self, observer_case: ObserverCase) -> None:
        with _stage(observer_case) as stage:
            first, second, third = stage.thirds
            running = stage.start()
            running.deliver([*first, *second])
            running.gap(second[-1], first[-1], "the server's history was replaced")
            stage.compare("after a gap to an earlier zxid", first[-1])
            if observer_case.is_mirror:  # other stores may keep what the old history has given them
                running.deliver([*second, *third], "a batch after a gap")
                stage.compare("after a gap to an earlier zxid", third[-1])

    def test_counts_and_closes(self, observer_case: ObserverCase) -> None:
        with _stage(observer_case) as stage, closing(Limited("other")) as other:
            running = stage.start()
            observer = running.observer
            for page in contract.call_in(other, "pages", lambda: list(observer.pages())):
                is_page = isinstance(page, Page) and page.path.startswith("/")
                assert is_page, f"pages: {page!r} is no Page with a path"
            for commits in ((), stage.commits):
                running.deliver(commits)
                families = contract.call_in(
                    other, "metrics", lambda: list(observer.metrics()), METRICS_LIMIT_S
                )
                for family in families:
                    assert is_sound(family), f"metrics: {family!r} is no valid family zkd_*"
            running.close()

    def test_a_server_delivers_to_it(self, observer_case: ObserverCase) -> None:
        with contract.serving(contract.own_keys(observer_case)) as server:
            client = write_every_kind(server, observer_case.root)
            znodes = contract.read_znodes(client, observer_case.root)

            def check() -> None:
                assert observer_case.stored(), "the observer has stored nothing"
                if observer_case.is_mirror:
                    tree = {path: data for path, (data, _) in znodes.items()}
                    _compare(observer_case, "on a server", tree)

            contract.eventually(check)


class _Running:
    """An observer in its own thread, which is not the thread of its hook."""

    def __init__(self, observer: CommitObserver) -> None:
        self.observer = observer
        self._thread = Limited(observer.name)
        self._is_closed = False

    def deliver(self, commits: Sequence[Commit], what: str = "a batch", size: int = BATCH) -> None:
        if self.observer.once_per_ensemble:  # the history may lack an author
            commits = [replace(one, author=AUTHOR) if one.zxid % 2 else one for one in commits]
        for batch in batched(commits, size, strict=False):
            call = partial(self.observer.on_commit, batch)
            contract.call_in(self._thread, f"for {what}, on_commit", call)

    def gap(self, after: Commit, upto: Commit, reason: str) -> None:
        call = partial(self.observer.on_gap, after.zxid, upto.zxid, reason)
        contract.call_in(self._thread, "on_gap", call)

    def close(self) -> None:
        if not self._is_closed:
            self._is_closed = True
            with closing(self._thread):
                contract.call_in(self._thread, "close", self.observer.close, contract.STOP_LIMIT_S)


class _Stage:
    """A copy of the recorded server's files, and the observers that a test has started on it."""

    def __init__(self, case: ObserverCase, data_dir: Path, stack: ExitStack) -> None:
        self._case, self._data_dir, self._stack = case, data_dir, stack
        self._recording = recorded(case.root)
        self._recording.copy_to(data_dir, is_flushed=False)
        self.directories = {"dataDir": str(data_dir), "dataLogDir": str(data_dir)}
        self.commits = self._recording.commits
        third = len(self.commits) // 3
        self.thirds = self.commits[:third], self.commits[third:-third], self.commits[-third:]

    def start(self) -> _Running:
        config = self.directories | contract.own_keys(self._case)
        running = _Running(contract.first_of(self._case, config, "observer"))
        return self._stack.enter_context(closing(running))

    def flush(self) -> None:
        """From now on, `current_tree` returns the tree after the last commit."""
        self._recording.copy_to(self._data_dir, is_flushed=True)

    def stored(self) -> object:
        return copy.deepcopy(self._case.stored())

    @contextmanager
    def unchanged(self, what: str) -> Iterator[None]:
        before = self.stored()
        yield
        assert self.stored() == before, f"{what} changes the store"

    def compare(self, when: str, last: Commit) -> None:
        """Check that a mirror equals the tree after a commit."""
        if self._case.is_mirror:
            with current_tree(self.directories, last.zxid) as tree:
                _compare(self._case, when, {node.path: node.data for node in tree.nodes()})


@contextmanager
def _stage(case: ObserverCase) -> Iterator[_Stage]:
    with tempfile.TemporaryDirectory(prefix="zkd-") as folder, ExitStack() as stack:
        yield _Stage(case, Path(folder), stack)


def _compare(case: ObserverCase, when: str, tree: Mapping[str, bytes | None]) -> None:
    stored = case.stored()
    assert isinstance(stored, Mapping), "with is_mirror, stored must return the data by path"
    found, wanted = (
        {path: data for path, data in one.items() if f"{path}/".startswith(f"{case.root}/")}
        for one in (stored, tree)
    )
    contract.require_equal(f"{when}, the store", found, wanted)
