"""Requests that are sent before earlier ones are answered."""

from __future__ import annotations

from concurrent.futures import Future

from zkd.ops.client.session import LISTING_BATCH, MULTIS_IN_FLIGHT, Client, Sent, ahead


def test_a_request_is_sent_only_after_another_was_handled() -> None:
    sent = []
    sending = (sent.append(number) or number for number in range(5))
    assert [(one, len(sent)) for one in ahead(sending, 3)] == [
        (0, 3),
        (1, 4),
        (2, 5),
        (3, 5),
        (4, 5),
    ]


class Refusing(Client):
    """A client whose every request has one part, which fails."""

    sent = received = 0

    def send(self, request, then=None):
        self.sent += 1
        return Sent(request.type, Future())

    def receive(self, sent, path):
        self.received += 1
        return [-101]


def test_no_transaction_is_sent_after_one_has_failed() -> None:
    client = Refusing("127.0.0.1:1")
    assert not client.delete_many(["/a"] * 100, 1)
    assert client.sent == client.received == MULTIS_IN_FLIGHT


def test_every_batch_is_listed() -> None:
    assert Refusing("127.0.0.1:1").children_of_many(["/a"] * (4 * LISTING_BATCH + 1)) == [-101] * 5
