"""The pages for developers: the bytes that they show are what zkd reads and writes, and what the
sources and the pages refer to is there.

A block of bytes begins with what it shows (`hex Frame ReplyHeader`). Each line has bytes in
hexadecimal digits, then what they are; after a name and `=` comes their value.
"""

from __future__ import annotations

import ast
import re
import struct
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.harness.trees import encode_multi, encode_txn
from zkd.base.jute import codec, election, quorum, records, txn
from zkd.base.jute.messages import decode_multi
from zkd.storage.txnlog.mark import read_mark
from zkd.zab.sessions.tracker import password_of

ROOT = Path(__file__).parents[2]
PAGES = sorted((ROOT / "docs/development").glob("*.md"))

BLOCK = re.compile(r"^```hex (.+)\n((?:.+\n)+?)```$", re.MULTILINE)
VALUE = re.compile(r"[\w ]+ = (.+)")
CITATION = re.compile(r"\bdocs/[\w./-]+\.md((?:[ ,]|and|to)+\d+(?:\.\d+)*(?!\w))*")
HEADING = re.compile(r"^#+ (\d+(?:\.\d+)*) ", re.MULTILINE)


BLOCKS = [
    pytest.param(match[1], match[2], id=f"{page.stem}-{match[1].replace(' ', '-')}")
    for page in PAGES
    for match in BLOCK.finditer(page.read_text())
]


def encoded(value: object, size: int) -> bytes:
    """A value as `size` bytes."""
    if isinstance(value, int):
        return (value % (1 << 8 * size)).to_bytes(size, "big")
    if isinstance(value, str):
        return codec.string(value)
    assert value is None or isinstance(value, bytes)
    return codec.buffer(value)


# -- what reads the bytes of each kind, and writes them again -----------------------------------


def _packet(data: bytes) -> bytes:
    [packet] = quorum.PacketDecoder().feed(data)
    info = quorum.LearnerInfo.read(packet[2])
    return quorum.encode(packet[0], packet[1], info.encode(), packet[3])


def _initial(data: bytes) -> bytes:
    found = election.read_initial(data)
    assert found is not None
    initial, size = found
    return election.encode_initial(*initial, many=False) + data[size:]


def _notification(data: bytes) -> bytes:
    [message] = election.MessageDecoder().feed(data)
    found = election.WireNotification.read(message)
    assert found is not None
    return election.frame(found.encode())


def _txn(data: bytes) -> bytes:
    found = txn.decode(data)
    return encode_txn(found.header, found.record, found.digest)


def _multi(data: bytes) -> bytes:
    return encode_multi(decode_multi(codec.Reader(data)))


def _password(data: bytes) -> bytes:
    return data[:8] + password_of(int.from_bytes(data[:8], "big", signed=True))


def _node_digest(data: bytes) -> bytes:
    return data[:-4] + struct.pack(">I", zlib.crc32(data[:-4]))


KINDS: dict[str, Callable[[bytes], bytes]] = {
    "QuorumPacket": _packet,
    "Initial": _initial,
    "Notification": _notification,
    "Txn": _txn,
    "Multi": _multi,
    "SessionPassword": _password,
    "NodeDigest": _node_digest,
}


def again(kind: str, data: bytes) -> bytes:
    """The same bytes, read and written again."""
    if kind in KINDS:
        return KINDS[kind](data)
    first, *names = kind.split()
    assert first == "Frame"
    reader = codec.Reader(data, 4)
    found = [getattr(records, name).decode(reader).encode() for name in names]
    body = b"".join(found)
    return codec.int_(len(body)) + body


@pytest.mark.parametrize(("kind", "text"), BLOCKS)
def test_the_bytes_of_the_pages_are_those_of_zkd(kind: str, text: str, tmp_path: Path) -> None:
    data = b""
    for line in text.splitlines():
        digits, what = re.split(r" {2,}", line, maxsplit=1)
        part = bytes.fromhex(digits)
        value = VALUE.fullmatch(what)
        if value:
            assert encoded(ast.literal_eval(value[1]), len(part)) == part, line
        data += part
    if kind == "Mark":
        path = tmp_path / "mark"
        path.write_bytes(data)
        claims, sequence = read_mark(path)
        assert claims is not None
        assert (claims.zxid, claims.generation, sequence) == (0x200000015, 1, 7)
        assert claims.committed == 0x200000014
    else:
        assert again(kind, data) == data


# -- what the sources cite -----------------------------------------------------------------------


def cited(text: str) -> Iterator[tuple[str, list[str]]]:
    """Pages that a text names, with the numbers of their sections behind them."""
    plain = re.sub(r"\s+#?\s*", " ", text)
    for match in CITATION.finditer(plain):
        page, *rest = re.split(r"(?<=\.md)", match[0], maxsplit=1)
        yield page, re.findall(r"\d+(?:\.\d+)*", "".join(rest))


def test_citations_are_found() -> None:
    text = "see docs/a.md, docs/b/c.md 7, 8.6\n    and 12. (docs/d.md) 5"
    assert list(cited(text)) == [
        ("docs/a.md", []),
        ("docs/b/c.md", ["7", "8.6", "12"]),
        ("docs/d.md", []),
    ]


@pytest.mark.parametrize(
    "files",
    [
        "Makefile",
        "zkd/**/*.py",
        "plugins/**/*.py",
        "tests/**/*.py",
        "conf/**/*.*",
        "systemd/*",
        "docs/**/*.md",
        "*.toml",
    ],
)
def test_what_the_files_cite_is_in_the_repository(files: str) -> None:
    missing = []
    for source in sorted(ROOT.glob(files)):
        if source == Path(__file__):
            continue
        for page, sections in cited(source.read_text()):
            path = ROOT / page
            there = HEADING.findall(path.read_text()) if path.exists() else []
            if not path.exists() or not set(sections) <= set(there):
                missing.append(f"{source.relative_to(ROOT)}: {page} {' '.join(sections)}".strip())
    assert missing == []


def test_the_sections_of_the_sequences_are_there() -> None:
    """`Spec:` in tests/faults/scenarios names sections of the protocol between servers."""
    there = HEADING.findall((ROOT / "docs/development/quorum-protocol.md").read_text())
    for scenario in sorted((ROOT / "tests/faults/scenarios").glob("*.txt")):
        spec = re.search(r"^Spec: (\d+(?:\.\d+)?)", scenario.read_text(), re.MULTILINE)
        assert spec, scenario
        assert spec[1] in there, scenario


# -- what the pages refer to ---------------------------------------------------------------------


def test_the_index_lists_every_page_for_users() -> None:
    docs = ROOT / "docs"
    linked = re.findall(r"(?m)^- \[.+?\]\((.+?)\)", (docs / "README.md").read_text())
    pages = {*docs.glob("*.md"), *docs.glob("applications/*.md")}
    assert pages - {docs / name for name in linked} == {docs / "README.md"}


def test_the_architecture_names_every_folder_of_zkd() -> None:
    text = (ROOT / "docs/development/architecture.md").read_text()
    parents = ("zkd", "zkd/server")
    folders = [path.parent for one in parents for path in (ROOT / one).glob("*/__init__.py")]
    names = {str(folder.relative_to(ROOT)) for folder in folders} - set(parents)
    assert {name for name in names if f"`{name}`" not in text} == set()


def test_the_files_that_the_pages_name_are_there() -> None:
    lost = []
    for page in [ROOT / "CONTRIBUTING.md", *PAGES]:
        for name in re.findall(r"`((?:zkd|plugins|tests)/[\w./-]+)`", page.read_text()):
            if not (ROOT / name).exists():
                lost.append(f"{page.name}: {name}")
    assert lost == []
