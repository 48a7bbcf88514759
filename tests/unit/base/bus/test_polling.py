"""Busy polling continues while it finds messages, and costs little when it does not."""

from __future__ import annotations

import itertools

import pytest

from zkd.base.bus.polling import TRIAL_EVERY, PollingReceiver
from zkd.base.system import cgroup
from zkd.base.system.cgroup import Resources


class Sender:
    """An inbox whose next message needs a number of polls, or one sleep."""

    def __init__(self):
        self.polls_left = self.sleeps = 0

    def recv(self, timeout_s):
        if timeout_s:
            self.sleeps += 1
            return b"message"
        self.polls_left -= 1
        return b"" if self.polls_left else b"message"

    def send(self, receiver, gaps, count):
        """Send `count` messages; return the share that found the receiver asleep."""
        self.sleeps = 0
        for self.polls_left in itertools.islice(itertools.cycle(gaps), count):
            assert receiver.recv(1.0) == b"message"
        return self.sleeps / count


SOON, NEVER = 1, -1


def test_close_messages_are_received_without_sleeping():
    sender = Sender()
    receiver = PollingReceiver(sender.recv)
    sender.send(receiver, [SOON], TRIAL_EVERY)
    assert sender.send(receiver, [SOON] * 9 + [NEVER], 200) == 0.1


@pytest.mark.parametrize("gaps", [[NEVER], [SOON, NEVER, NEVER]])
def test_polling_stops_when_most_polls_find_nothing(gaps):
    sender = Sender()
    receiver = PollingReceiver(sender.recv)
    sender.send(receiver, [SOON], 10 * TRIAL_EVERY)
    sender.send(receiver, gaps, TRIAL_EVERY)
    assert sender.send(receiver, gaps, 10 * TRIAL_EVERY) > 0.95


@pytest.mark.parametrize(
    ("affinity", "quota", "polls"), [(2, 2, True), (1, 1, False), (8, 2, False)]
)
def test_only_a_spare_core_without_a_quota_is_used(affinity, quota, polls, monkeypatch):
    monkeypatch.setattr(cgroup.os, "sched_getaffinity", lambda _: set(range(affinity)))
    monkeypatch.setattr(cgroup, "available", lambda: Resources(quota, 1 << 30))
    assert cgroup.has_spare_core() is polls
