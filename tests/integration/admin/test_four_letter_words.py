"""Four-letter words over a socket: zkd's answers have the form of Apache ZooKeeper's.

Both servers get the same clients, watches and ephemerals; then every answer is compared, numbers,
dates and what differs between two machines aside.
"""

from __future__ import annotations

import re
import socket
import struct
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from kazoo.client import KazooClient

from tests.harness import wire, words
from tests.harness.apache import Apache
from tests.harness.apache import apache_zookeeper as apache_zookeeper
from tests.harness.process_tree import still
from tests.harness.waiting import until
from tests.harness.words import four_letters
from zkd.testing import server as zkd_server
from zkd.testing.throwaway import Server

_FORM = [
    (re.compile(r"\w{3} \w{3} +\d+ \d\d:\d\d:\d\d \w+ \d{4}"), "DATE"),
    (re.compile(r"0x[0-9a-f]+"), "0xN"),
    (re.compile(r"-?\d+(\.\d+)?(E-?\d+)?"), "N"),
    (re.compile(r"(?m)^(zk_version\t|Zookeeper version: ).*"), r"\1VERSION"),
    (re.compile(r"(?m)^(dataDir|dataLogDir)=.*"), r"\1=FOLDER"),
    (re.compile(r"lop=\w+"), "lop=OP"),
]


def form(text: str) -> str:
    for pattern, name in _FORM:
        text = pattern.sub(name, text)
    return text


@dataclass
class Pair:
    """The two servers, each with one client that watches and owns an ephemeral."""

    apache: int
    zkd: int

    def forms(self, word: str) -> tuple[str, str]:
        return form(words.complete(self.zkd, word)), form(words.complete(self.apache, word))


def prepared(hosts: str) -> Any:
    client = KazooClient(hosts)
    client.start()
    client.create("/watched", b"x")
    client.create("/watched/e", b"", ephemeral=True)
    client.get("/watched", watch=lambda event: None)
    client.get_children("/watched", watch=lambda event: None)
    return client


@pytest.fixture(scope="module")
def zkd() -> Iterator[Server]:
    with zkd_server(tickTime=2000, extendedTypesEnabled="true") as server:
        yield server


@pytest.fixture(scope="module")
def pair(apache_zookeeper: Apache, zkd: Server) -> Iterator[Pair]:
    clients = [prepared(apache_zookeeper.hosts), prepared(zkd.hosts)]
    yield Pair(apache_zookeeper.port, zkd.port)
    clients[0].delete("/watched", recursive=True)
    for client in clients:
        client.stop()
        client.close()


@pytest.mark.needs("apache")
@pytest.mark.parametrize(
    "word", ["srvr", "conf", "dirs", "wchs", "wchc", "wchp", "isro", "ruok", "gtmk"]
)
def test_the_answer_has_apaches_form(word: str, pair: Pair) -> None:
    ours, theirs = pair.forms(word)
    assert ours == theirs


@pytest.mark.needs("apache")
@pytest.mark.parametrize("word", ["stat", "cons"])
def test_connections_have_apaches_form(word: str, pair: Pair) -> None:
    """The line of the asking connection is among them; the order is not defined."""
    ours, theirs = pair.forms(word)
    assert sorted(ours.splitlines()) == sorted(theirs.splitlines())


@pytest.mark.needs("apache")
def test_dump_has_apaches_form(pair: Pair) -> None:
    """One session, one ephemeral, two connections: the buckets of the two may be one or two."""
    ours, theirs = (_without_buckets(text) for text in pair.forms("dump"))
    assert ours == theirs


def _without_buckets(text: str) -> list[str]:
    counted = re.sub(r"Sets \(N\)/\(N\)", "Sets", text)
    return [line for line in counted.splitlines() if not line.startswith("N expire at")]


@pytest.mark.needs("apache")
def test_mntr_has_all_names_of_apache(pair: Pair) -> None:
    ours, theirs = (
        {line.partition("\t")[0] for line in words.complete(port, "mntr").splitlines()}
        for port in (pair.zkd, pair.apache)
    )
    by_path = re.compile(r"zk_\w*(watched|zookeeper)_(read|write)_per_namespace")
    gone_since = {"zk_jvm_pause_time_ms"}
    missing = {name for name in theirs - ours if not by_path.fullmatch(name)} - gone_since
    assert missing == set()


@pytest.mark.needs("apache")
def test_envi_has_all_names_of_apache(pair: Pair) -> None:
    ours, theirs = (
        {line.partition("=")[0] for line in words.complete(port, "envi").splitlines()}
        for port in (pair.zkd, pair.apache)
    )
    assert theirs <= ours


@pytest.mark.needs("apache")
def test_stmk_takes_its_mask_from_the_bytes_behind_it(pair: Pair) -> None:
    for port in (pair.zkd, pair.apache):
        with socket.create_connection(("127.0.0.1", port), 5.0) as connection:
            connection.sendall(b"stmk" + struct.pack(">q", 34))
            assert connection.recv(100) == b"34"
        assert words.complete(port, "gtmk") == "34"
        with socket.create_connection(("127.0.0.1", port), 5.0) as connection:
            connection.sendall(b"stmk" + struct.pack(">q", 306))
            assert connection.recv(100) == b"306"


@pytest.mark.needs("apache")
def test_sizes_are_those_of_the_folders(pair: Pair) -> None:
    def agree() -> bool:
        """A file may grow between the two answers."""
        sizes = dict(line.split(": ") for line in words.complete(pair.zkd, "dirs").splitlines())
        assert set(sizes) == {"datadir_size", "logdir_size"}
        assert all(int(size) > 0 for size in sizes.values())
        return f"dataDirSize={sizes['datadir_size']}\n" in words.complete(pair.zkd, "conf")

    until(agree)


WATCH = wire.text("/last") + wire.int_(0)
STEPS: list[tuple[int, bytes]] = [
    (wire.CREATE, wire.create("/last", b"x", wire.OPEN, 0)),
    (wire.CREATE, wire.create("/last", b"x", wire.OPEN, 0)),  # which fails
    (wire.CREATE2, wire.create("/last/2", b"", wire.OPEN, 0)),
    (wire.CREATE_CONTAINER, wire.create("/last/c", b"", wire.OPEN, 4)),
    (wire.CREATE_TTL, wire.create_ttl("/last/t", b"", wire.OPEN, 5, 60_000)),
    (wire.GET_DATA, wire.watched("/last")),
    (wire.EXISTS, wire.watched("/last")),
    (wire.EXISTS, wire.watched("/last")),  # from prepared bytes
    (wire.EXISTS, wire.watched("/nothing")),
    (wire.PING, b""),
    (wire.GET_CHILDREN, wire.watched("/last")),
    (wire.AUTH, wire.auth("digest", b"a:b")),
    (wire.SYNC, wire.text("/last")),
    (wire.SET_DATA, wire.set_data("/last", b"y", -1)),
    (wire.SET_WATCHES, wire.set_watches(0, [[], [], []])),
    (wire.MULTI, wire.multi([(wire.CHECK, wire.versioned("/last", 7))])),
    (wire.ADD_WATCH, WATCH),
]


@pytest.mark.needs("apache")
def test_cons_shows_the_last_reply_of_a_client(pair: Pair) -> None:
    """What it was for, its xid, and a zxid: after reads as after writes."""
    shown: list[list[tuple[str, ...]]] = []
    for port in (pair.apache, pair.zkd):
        client = wire.Client(port)
        mine = rf"recved=(\d+),sent=\1,sid=0x{client.session.session:x},lop=(\w+),.*"
        seen = []
        for step in ((), *STEPS):
            if step:
                client.call(*step)
            # Apache ZooKeeper counts a reply after the client has it.
            found = until(lambda port=port, mine=mine: re.search(mine, four_letters(port, "cons")))
            last = dict(part.split("=") for part in found[0].rstrip(")").split(","))
            assert 0 < int(last["lzxid"], 16) < 1 << 63, found[0]
            assert int(last["minlat"]) <= int(last["llat"]) <= int(last["maxlat"]), found[0]
            seen.append((*found.groups(), last["lcxid"]))
        for path in ("/last/2", "/last/c", "/last/t", "/last"):
            client.call(wire.DELETE, wire.versioned(path, -1))
        client.close()
        shown.append(seen)
    assert shown[1] == shown[0]


def test_a_client_that_waits_for_its_reads_has_latency() -> None:
    """A read behind a write takes as long as the write."""
    with zkd_server(frontends=1) as server:
        client = wire.Client(server.port)
        client.call(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
        four_letters(server.port, "crst")
        with still(server, "storage"):
            client.send(
                wire.request(7, wire.SET_DATA, wire.set_data("/a", b"z", -1)),
                wire.request(8, wire.GET_DATA, wire.watched("/a")),
            )
            until(client.is_read)
            time.sleep(0.1)  # the latency itself
        client.receive()
        client.receive()
        cons = words.complete(server.port, "cons")
        [(last, least, average)] = re.findall(r"llat=(\d+),minlat=(\d+),avglat=(\d+)", cons)
        assert "lop=GETD" in cons
        assert "lcxid=0x8," in cons
        assert min(int(last), int(least), int(average)) >= 90
        client.close()


@pytest.mark.needs("apache")
def test_words_are_packets(pair: Pair) -> None:
    """...of which a long answer takes several; crst leaves the server's numbers alone."""

    def counted(port: int) -> list[int]:
        four_letters(port, "srst")
        for word in ("ruok", "ruok", "ruok", "crst"):
            four_letters(port, word)
        srvr = four_letters(port, "srvr")
        four_letters(port, "mntr")
        found = re.findall(r"(?:Received|Sent): (.+)", srvr + four_letters(port, "srvr"))
        return [int(number) for number in found]

    # A ping of the client is a packet, too. The round with the fewest packets has had none.
    theirs, ours = (min(counted(port) for _ in range(3)) for port in (pair.apache, pair.zkd))
    assert theirs[:2] == [5, 5]
    assert ours[:3] == [5, 5, 7]
    assert ours[3] > 7


@pytest.mark.needs("apache")
@pytest.mark.parametrize("word", ["crst", "srst"])
def test_resets_have_apaches_form_and_effect(word: str, pair: Pair) -> None:
    """crst forgets each connection's last xid, srst the server's counters."""
    ours, theirs = pair.forms(word)
    assert ours == theirs
    ours, theirs = pair.forms("cons" if word == "crst" else "srvr")
    assert sorted(ours.splitlines()) == sorted(theirs.splitlines())


def test_words_are_asked_of_all_front_ends() -> None:
    """Three clients, two front-ends: every word counts all of them, wherever they are."""
    with zkd_server(frontends=2) as server:
        clients = [server.client() for _ in range(3)]
        for number, client in enumerate(clients):
            client.create(f"/n{number}", ephemeral=True)
            client.get(f"/n{number}", watch=lambda event: None)
        assert words.complete(server.port, "wchs").startswith("3 connections watching 3 paths\n")
        sessions = {f"0x{client.client_id[0]:x}" for client in clients}
        cons = words.complete(server.port, "cons")
        assert set(re.findall(r"sid=(0x[0-9a-f]+)", cons)) == sessions
        until(lambda: "Connections: 4\n" in words.complete(server.port, "srvr"))
        assert words.complete(server.port, "dump").count("\t/n") == 3


def test_words_that_are_not_allowed_are_refused(zkd: Server) -> None:
    with zkd_server({"4lw.commands.whitelist": "ruok"}) as server:
        assert words.complete(server.port, "ruok") == "imok"
        for word in ("mntr", "wchc", "crst"):
            assert words.complete(server.port, word) == (
                f"{word} is not executed because it is not in the whitelist.\n"
            )
        assert words.complete(server.port, "srvr").startswith("Zookeeper version: ")


@pytest.mark.needs("apache")
def test_who_has_closed_his_own_side_is_answered(pair: Pair) -> None:
    """As Java's clients and scripts ask: the word, the end of what is sent, then the answer."""
    for word in ("ruok", "isro", "srvr", "mntr"):
        for port in (pair.apache, pair.zkd):
            with socket.create_connection(("127.0.0.1", port), 5.0) as connection:
                connection.sendall(word.encode())
                connection.shutdown(socket.SHUT_WR)
                answer = b""
                while part := connection.recv(65536):
                    answer += part
            assert answer, (word, port)
