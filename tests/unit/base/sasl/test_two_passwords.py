"""A user with a current and an old password: the file, the command, and the logins."""

from __future__ import annotations

import re
from itertools import product
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.harness.errors import raises
from zkd.base.sasl import users
from zkd.base.sasl.digest import CLIENTS, SERVERS, DigestClient, DigestServer, DigestService, keys
from zkd.base.sasl.mechanism import SaslFailed
from zkd.cli.commands import zkd


def hashes(passwords: str, service: DigestService = CLIENTS) -> tuple[bytes, ...]:
    return tuple(key for one in passwords.split() for key in keys("ann", service.realm, one))


def logs_in(sent: str, known: str, service: DigestService, *, is_zkd: bool = True) -> bool:
    """Both texts list passwords, the current one first."""
    client = DigestClient(service, "ann", hashes(sent, service))
    server = DigestServer(service, {"ann": hashes(known, service)}.get)
    response = client.step(server.step(b""))
    if not is_zkd:
        response = re.sub(rb",zkd-response=\w+", b"", response)
    try:
        client.step(server.step(response))
    except SaslFailed:
        return False
    return client.done and server.done


@pytest.mark.parametrize(
    ("sent", "known"), list(product(("old", "new old", "old new", "new", "other x"), repeat=2))
)
def test_members_log_in_if_they_share_a_password(sent: str, known: str) -> None:
    assert logs_in(sent, known, SERVERS) == bool({*sent.split()} & {*known.split()})


def test_another_implementation_is_offered_the_old_password() -> None:
    assert logs_in("new old", "old", SERVERS, is_zkd=False)


def test_a_client_has_one_guess_for_each_login() -> None:
    assert logs_in("new", "new old", CLIENTS)
    assert logs_in("größer", "new größer", CLIENTS)
    assert not logs_in("right wrong", "right", CLIENTS)


def test_a_proof_without_any_hash_is_refused() -> None:
    for known in ({}, {"ann": hashes("new")}):
        server = DigestServer(CLIENTS, known.get)
        client = DigestClient(CLIENTS, "ann", (b"", b""))
        with pytest.raises(SaslFailed):
            server.step(client.step(server.step(b"")))


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "users.yaml"


def valid(file: Path) -> tuple[bytes, ...]:
    return users.keys_of(file, "clients", "ann")


def add(file: Path, password: str, *options: str):
    arguments = ["users", "add", str(file), "ann", *options]
    return CliRunner().invoke(zkd, arguments, input=f"{password}\n", catch_exceptions=False)


@pytest.mark.parametrize(
    ("fields", "passwords"),
    [
        ('old_password: "one"', "two one"),
        (f"old_ha1: {hashes('one')[0].hex()}", "two one"),
        ('old_password: "two"', "two"),
        ('old_password: ""', "two"),
        ("old_password: null", "two"),
    ],
)
def test_a_file_that_was_written_by_hand(file: Path, fields: str, passwords: str) -> None:
    file.write_text(f'clients: {{ann: {{password: "two", {fields}}}}}')
    assert valid(file) == hashes(passwords)


@pytest.mark.parametrize(
    "entry",
    [
        'old_password: "secret"',
        'password: "a", old_password: 123',
        'password: "a", old_ha1: secret',
        'password: "a", old_pasword: "secret"',
        f'password: "a", old_password: "secret", old_ha1: {"ab" * 16}',
    ],
)
def test_an_invalid_entry_is_refused_and_only_a_plain_add_replaces_it(file, entry) -> None:
    file.write_text(f"clients: {{ann: {{{entry}}}}}")
    with raises("no_password", "ann") as refused:
        add(file, "new", "--keep-old")
    assert "secret" not in str(refused.value).replace(str(file), "")
    add(file, "new")
    assert valid(file) == hashes("new")


def test_keep_old_can_be_repeated_and_drops_no_password(file: Path) -> None:
    add(file, "one")
    assert "--old" not in add(file, "one", "--keep-old").output
    for options in (["--keep-old"], ["--keep-old"], []):
        said = add(file, "two", *options)
        assert ("--old" in said.stdout, said.stderr) == (True, "")
        assert valid(file) == hashes("two one")
    with raises("rotation_unfinished", "ann"):
        add(file, "three", "--keep-old")
    assert valid(file) == hashes("two one")
    add(file, "one", "--keep-old")
    assert valid(file) == hashes("one two")
    assert "old password" in CliRunner().invoke(zkd, ["users", "list", str(file)]).output


@pytest.mark.parametrize("group", [[], ["--for-servers"]])
def test_a_plain_change_says_how_to_rotate(file: Path, group: list[str]) -> None:
    assert add(file, "one", *group).stderr == add(file, "one", *group).stderr == ""
    assert "--keep-old" in add(file, "two", *group).stderr


def test_a_plain_change_ends_both_passwords(file: Path) -> None:
    add(file, "one")
    add(file, "two", "--keep-old")
    assert "--keep-old" in add(file, "three").stderr
    assert valid(file) == hashes("three")


def test_a_slip_in_a_rotation_adds_and_removes_no_user(file: Path) -> None:
    add(file, "one")
    with raises("unknown_user", "servers"):
        add(file, "two", "--keep-old", "--for-servers")
    add(file, "two", "--keep-old")
    remove = ["users", "remove", str(file), "ann"]
    with raises("confirmation_required", "--old"):
        CliRunner().invoke(zkd, remove, catch_exceptions=False)
    assert valid(file) == hashes("two one")
    assert CliRunner().invoke(zkd, [*remove, "--yes"]).exit_code == 0
    assert "ann" not in file.read_text()
