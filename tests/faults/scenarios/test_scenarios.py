"""Each file beside this one is a sequence of the quorum protocol; the core must play it exactly."""

from __future__ import annotations

from concurrent.futures import Executor
from pathlib import Path

import pytest

from tests.faults.scenarios.play import Failed, has_same_facts, play, read
from tests.faults.simulation.mutations import MUTATIONS, mutated

HERE = Path(__file__).parent
FILES = sorted(HERE.glob("*.txt"))


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_the_core_does_what_the_file_says(path: Path) -> None:
    scenario = read(path)
    assert all((scenario.title, scenario.spec, scenario.shows)), "says what it is"
    try:
        play(path)
    except Failed as failure:
        pytest.fail(str(failure), pytrace=False)


BEGINNING = """\
Sequence: a follower joins
Spec: 7
Shows: nothing

voters: 1 2 3
server 1: log 1:1-2, epochs 1 1

1 elects 3
1 follows 3
1 connects to 3
1 -> 3  FOLLOWERINFO 1:0
3 -> 1  LEADERINFO 2:0
"""


@pytest.mark.parametrize(
    ("lines", "where", "why"),
    [
        ("1 -> 3  ACKEPOCH 1:2, epoch 1", 13, "1 sends nothing to 3"),
        ("1 saves currentEpoch 2", 13, "what goes to the disk of 1 is: saves acceptedEpoch 2"),
        (
            "1 saves acceptedEpoch 2\n1 -> 3  ACKEPOCH 1:2, epoch 2",
            14,
            "1 sends to 3: ACKEPOCH 1:2, epoch 1",
        ),
        (
            "1 saves acceptedEpoch 2\n\n3 -> 1  DIFF 1:2",
            15,
            "the file does not say before: 1 -> 3  ACKEPOCH 1:2, epoch 1",
        ),
        ("1 saves acceptedEpoch 2", 14, "the file does not say before: 1 -> 3  ACKEPOCH"),
        ("1 dances", 13, "what 1 does: nothing"),
        ("1 -> 3  HELLO 1:2", 13, "'HELLO' is no packet"),
    ],
)
def test_the_first_line_that_differs_is_named(
    tmp_path: Path, lines: str, where: int, why: str
) -> None:
    path = tmp_path / "wrong.txt"
    path.write_text(BEGINNING + lines + "\n")
    with pytest.raises(Failed, match=f"^wrong.txt:{where}: ") as failed:
        play(path)
    assert why in str(failed.value)


def test_every_sequence_is_told_once() -> None:
    titles = [read(path).title for path in FILES]
    assert len(set(titles)) == len(titles) > 40


FINDS = {
    "acknowledge before sync": "broadcast",
    "leader acknowledges before sync": "acks-count-in-order",
    "promise before sync": "rejoin-diff",
    "promise twice": "epoch-promised-before",
    "count an observer in a quorum": "observer-is-no-quorum",
    "skip trunc": "rejoin-trunc",
    "commit out of order": "forwarded-requests",
    "commit without a quorum": "broadcast",
    "count stale acks": "ack-of-an-ended-connection",
    "commit before uptodate": "leader-crash",
    "follow a leader that is behind": "follower-ahead-of-the-leader",
    "vote for what is not durable": "leader-crash",
    "serve before the quorum": "fresh-start",
    "answer a sync at once": "sync-follower",
    "forward out of order": "forwarded-requests",
    "lead by the edited list alone": "edited-list",
    "forget the old list when an epoch begins": "edited-list",
}
"""The file that shows it where the core is broken in this way."""
OF_THE_SIMULATION = {
    *("count old disks", "mark what is only sent"),
    *("forget the promised epoch", "install without the rows above"),
    *("commit a reconfiguration by the old quorum", "activate what is proposed"),
    *("admit strangers", "settle an id without a quorum", "count empty voters"),
    *("found by a quorum", "trust data without an id", "let empty voters choose an ensemble"),
    "take the id before the snapshot",
    *("put nothing aside", "ignore the floor", "overlook a stalled disk"),
    *("serve without a lease", "confirm without a quorum", "offer no side connection"),
    *("keep a second stream", "confirm at the relay"),
    *("agree with every suspicion", "never suspect the leader", "never stand aside"),
    *("assume that replies arrive", "attach without a sync", "confirm without resuming"),
    *("keep watches over a snapshot", "keep writes over a snapshot", "read from an older snapshot"),
    *("reply with sessionmoved", "resend everything", "resend nothing", "resend without a fence"),
    *("resume without a barrier", "resume without a presence check"),
    *("resume without a revalidation", "go on behind a lost request", "spare no session"),
    *("take any mark for delivered", "reply for the whole lease"),
    *("take an early commit for a real one", "send no commit point"),
    *("commit early before the leaders sync", "commit early without a quorum"),
    *("deliver an early commit before sync", "forget early commits"),
    "take an empty log for all that was delivered",
    *("check no quorum", "let any follower vouch", "let an observer vouch"),
    "vouch by the next configuration alone",
}
"""They break its disk, need members that change, or break what zkd adds to the protocol that the
files describe. tests/unit/zab has their tests."""


def plays_broken(fault: str, path: Path) -> bool:
    with mutated(fault):
        try:
            play(path)
        except Failed:
            return False
    return True


@pytest.mark.parametrize(("fault", "name"), FINDS.items())
def test_a_broken_core_does_not_play(fault: str, name: str, sources: Executor) -> None:
    assert not sources.submit(plays_broken, fault, HERE / f"{name}.txt").result()


def test_every_fault_of_the_core_has_a_file() -> None:
    assert set(FINDS) | OF_THE_SIMULATION == set(MUTATIONS)


@pytest.mark.parametrize(
    ("actual", "is_same"),
    [
        ("closes 3: having accepted 9, it refuses the epoch 2", True),
        ("closes 3: epoch 2 is below the accepted epoch 8", False),
        ("closes 1: epoch 2 is below the accepted epoch 9", False),
        ("closes 3: PING in epoch 2 instead of 9", False),
    ],
)
def test_a_reason_may_be_reworded_but_keeps_its_facts(actual: str, is_same: bool) -> None:
    assert has_same_facts("closes 3: epoch 2 is below the accepted epoch 9", actual) == is_same
