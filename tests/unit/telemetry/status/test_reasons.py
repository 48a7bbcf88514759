"""The reasons in `srvr`, and their codes."""

import pytest

from zkd import config
from zkd.base.errors import Reason
from zkd.telemetry.status.answers import Gathered
from zkd.telemetry.status.four_letter_words import render
from zkd.telemetry.status.reasons import PROBLEM, REASON, as_lines, kept_in, reasons_in


def test_the_code_counts_and_not_the_sentence():
    reasons = [Reason("reload_refused", "the disk is full"), Reason("tree_full", "anything")]
    srvr = "\n".join(line for reason in reasons for line in as_lines(PROBLEM, reason))
    assert reasons_in(srvr, PROBLEM) == reasons
    assert reasons_in(srvr, REASON) == []


@pytest.mark.parametrize("kept", [0, 12])
def test_the_clients_that_still_read_are_counted(kept):
    peer = {"serving": False, "hindrance": "why", "hindrance_code": "no_leader"}
    state = Gathered([{"kept": kept}], peer, None, [])
    srvr = render("srvr", state, config.load(None)).decode()
    assert [reason.code for reason in reasons_in(srvr, REASON)] == ["no_leader"]
    without_sentence = "\n".join(line for line in srvr.split("\n") if not line.startswith(REASON))
    assert kept_in(without_sentence) == kept
