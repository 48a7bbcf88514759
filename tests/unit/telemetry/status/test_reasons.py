"""The reasons in `srvr`: a command gets their codes from this release and from earlier ones."""

import pytest

from zkd import config
from zkd.base.errors import Reason
from zkd.telemetry.status.answers import Gathered
from zkd.telemetry.status.four_letter_words import render
from zkd.telemetry.status.reasons import PROBLEM, REASON, WRITES_WAIT, as_lines, kept_in, reasons_in

KEPT_1_1 = "; new connections are refused; clients that still read: 12"


def test_the_code_counts_and_not_the_sentence():
    reasons = [Reason("reload_refused", "the disk is full"), Reason("tree_full", "anything")]
    srvr = "\n".join(line for reason in reasons for line in as_lines(PROBLEM, reason))
    assert reasons_in(srvr, PROBLEM) == reasons
    assert reasons_in(srvr, REASON) == []


@pytest.mark.parametrize(
    ("label", "text", "code"),
    [
        (REASON, "no leader: a quorum of the voting servers must be running", "no_leader"),
        (REASON, "it takes over the leader's data (following - discovery)", "synchronizing"),
        (REASON, "its data is older than observer.maxStaleness", "data_too_old"),
        (REASON, "it is applying the transactions that it has missed", ""),
        (WRITES_WAIT, "the disk is full", "disk_full"),
        (PROBLEM, "the tree has no room to grow on the disk of server 2", "tree_full"),
        (PROBLEM, "the last reload was refused: see reload.refused in the log", "reload_refused"),
    ],
)
def test_the_sentences_of_release_1_1_get_their_codes(label, text, code):
    assert reasons_in(f"Mode: x\n{label}{text}\nRegion: a\n", label) == [Reason(code, text)]
    assert Gathered([], {"hindrance": text}, None, []).hindrance == Reason(code, text)


@pytest.mark.parametrize("kept", [0, 12])
def test_the_clients_that_still_read_are_counted(kept):
    peer = {"serving": False, "hindrance": "why", "hindrance_code": "no_leader"}
    state = Gathered([{"kept": kept}], peer, None, [])
    srvr = render("srvr", state, config.load(None)).decode()
    assert [reason.code for reason in reasons_in(srvr, REASON)] == ["no_leader"]
    without_sentence = "\n".join(line for line in srvr.split("\n") if not line.startswith(REASON))
    assert kept_in(without_sentence) == kept
    assert kept_in(f"{REASON}no leader{KEPT_1_1 if kept else ''}\n") == kept
