"""What a member remembers of its ensemble survives a restart, and damage has a clear message."""

import errno
import os
from dataclasses import replace

import pytest

from tests.harness.errors import raises
from zkd.config import remembered
from zkd.config.remembered import Remembered
from zkd.config.servers import parse_membership

OLD = parse_membership("server.1=a:2888:3888\nserver.2=b:2888:3888:observer\nversion=100000002")
NEW = parse_membership("server.1=a:2888:3888;2181\ngroup.1=1\nweight.1=3\nversion=10000000f")
FILES = parse_membership("server.1=a:2888:3888")


@pytest.mark.parametrize("seen", [None, NEW])
def test_everything_is_read_as_it_was_written(tmp_path, seen):
    remembered.write(tmp_path, Remembered(NEW, FILES))
    remembered.write(tmp_path, Remembered(OLD, FILES, seen, ((7, OLD), (9, NEW))))
    assert remembered.read(tmp_path) == Remembered(OLD, FILES, seen, ((7, OLD), (9, NEW)))
    assert [path.name for path in tmp_path.iterdir()] == ["members.json"]


def test_a_new_member_remembers_nothing(tmp_path):
    assert remembered.read(tmp_path) is None


@pytest.mark.parametrize(
    "text",
    ["", "[]", "{}", "null", '{"active": "server.1=a", "files": "", "seen": null, "lists": []}'],
)
def test_a_damaged_file_is_named_with_the_way_out(tmp_path, text):
    (tmp_path / "members.json").write_text(text)
    with raises("file_damaged") as raised:
        remembered.read(tmp_path)
    assert raised.value.where == str(tmp_path / "members.json")
    assert "zoo.cfg" in raised.value.mend


def test_a_member_begins_with_what_the_ensemble_has_agreed_on():
    assert remembered.in_force(FILES, None) == FILES
    assert remembered.in_force(FILES, Remembered(NEW, FILES)) == NEW


def test_edited_files_and_later_ones_count_more_than_what_is_remembered():
    edited = parse_membership("server.1=a:2888:3888\nserver.9=b:2888:3888")
    kept = Remembered(NEW, FILES)
    assert remembered.in_force(edited, kept) == replace(edited, version=NEW.version)
    later = parse_membership(FILES.text().replace("=0", "=200000000"))
    assert remembered.in_force(later, Remembered(NEW, FILES)) == later


def test_a_folder_that_cannot_be_written_is_named(tmp_path):
    (tmp_path / ".members.json.new").mkdir()  # stands for any failure to write
    with raises("system_error", os.strerror(errno.EISDIR)) as raised:
        remembered.write(tmp_path, Remembered(NEW, FILES))
    assert raised.value.where == str(tmp_path / "members.json")
