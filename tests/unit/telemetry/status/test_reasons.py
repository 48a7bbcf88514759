"""The reasons in `srvr`, and their codes."""

import pytest

from zkd import config
from zkd.telemetry.status.answers import Gathered
from zkd.telemetry.status.four_letter_words import render
from zkd.telemetry.status.reasons import REASON, Complaint, complaints_in, kept_in, reasons_in


def test_the_code_counts_and_not_the_sentence():
    complaints = [
        Complaint("reload_refused", "the disk is full"),
        Complaint("name_lost", "server 7 is not meant", 0),
        Complaint("tree_full", "anything"),
    ]
    srvr = "\n".join(line for one in complaints for line in one.lines())
    assert complaints_in(srvr) == complaints
    assert reasons_in(srvr, REASON) == []


@pytest.mark.parametrize("kept", [0, 12])
def test_the_clients_that_still_read_are_counted(kept):
    peer = {"serving": False, "hindrance": "why", "hindrance_code": "no_leader"}
    state = Gathered([{"kept": kept}], peer, None, [])
    srvr = render("srvr", state, config.load(None)).decode()
    assert [reason.code for reason in reasons_in(srvr, REASON)] == ["no_leader"]
    without_sentence = "\n".join(line for line in srvr.split("\n") if not line.startswith(REASON))
    assert kept_in(without_sentence) == kept
