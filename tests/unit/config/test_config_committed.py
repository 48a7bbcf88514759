"""A member starts with every configuration that its ensemble has committed."""

from __future__ import annotations

import contextlib
import json
import random
from pathlib import Path

import pytest

from tests.harness.errors import matches, raises
from zkd.config import Config, Level, load
from zkd.config.derived import fixed_at_start, own_addresses, reachable
from zkd.config.reconfiguration import next_configuration
from zkd.config.servers import Membership, parse_membership
from zkd.server.peer.member.persistence.configurations import Configurations
from zkd.telemetry import logs
from zkd.zab.electing.lists import Served, lists_in, text_with
from zkd.zab.quorum import verifier_of
from zkd.zab.reconfiguration import stays_leader

KEYS = "initLimit=5\nsyncLimit=2\nreconfigEnabled=true\n"
THREE = "".join(f"server.{n}=zk{n}:2888:3888;2181\n" for n in (1, 2, 3))
VERSION = 0x100000005
PIECES = (
    *"\\\n\r\t #!=:;|[],.%\0\u00e9a7-",
    "#served",
    "\\u",
    ":observer",
    ";7",
    "9" * 20,
    "group.1=1",
)


def template(folder: Path, lines: str = THREE) -> Path:
    """Write zoo.cfg of server 1, as a tool does that knows nothing of reconfigurations."""
    (folder / "myid").write_text("1\n")
    path = folder / "zoo.cfg"
    path.write_text(f"dataDir={folder}\n{KEYS}{lines}")
    return path


def commit(config: Config, lines: str, version: int = VERSION) -> Membership:
    """Do what the member does when its ensemble has committed these lines."""
    membership = parse_membership(f"{lines}\nversion={version:x}")
    Configurations(config, logs.get("peer")).activate(membership)
    return membership


def warnings(config: Config) -> str:
    return "\n".join(one.what for one in config.warnings if one.level is Level.WARNING)


@pytest.mark.parametrize(
    ("lines", "fault"),
    [
        (THREE + "server.4=a:1:2|b:1:2:observer;3", "multiAddress.enabled"),
        ("server.1=zk1:2888:3888;2181\nserver.2=b:1:2:observer", "standaloneEnabled=false"),
    ],
)
def test_what_the_settings_forbid_is_a_warning_once_it_is_committed(
    tmp_path: Path, lines: str, fault: str
) -> None:
    with raises("invalid_membership", fault):
        load(template(tmp_path, lines))
    path = template(tmp_path)
    committed = commit(load(path), lines)
    config = load(path)
    assert config.dynamic_config_file is not None
    assert (config.membership, config.distributed) == (committed, True)
    assert fault in warnings(config)


@pytest.mark.parametrize("rewritten", [True, False])
def test_a_member_keeps_its_client_port_if_its_new_line_names_none(
    tmp_path: Path, rewritten: bool
) -> None:
    path = template(tmp_path, THREE.replace(";2181", ";127.0.0.1:2190"))
    if not rewritten:
        (tmp_path / f".zoo.cfg.dynamic.{VERSION:x}.new").mkdir()  # any failure to write
    committed = commit(load(path), THREE.replace(";2181", ""))
    config = load(path)
    assert (config.dynamic_config_file is not None) == rewritten
    assert config.membership == committed
    assert (config.listen_address, config.listen_port) == ("127.0.0.1", 2190)


def test_a_member_that_release_0_2_has_left_without_a_client_port_uses_its_last_one(
    tmp_path: Path,
) -> None:
    path = template(tmp_path)
    for version, port in enumerate((";2190", ";2191", ""), VERSION):
        commit(load(path), THREE.replace(";2181", port), version)
    lines = path.read_text().splitlines(keepends=True)
    path.write_text("".join(line for line in lines if not line.startswith("clientPort")))
    config = load(path)
    assert config.listen_port == 2191
    assert (Level.WARNING, "clientPort") in [(one.level, one.key) for one in config.warnings]


def test_a_committed_client_port_wins_over_the_command_line(tmp_path: Path) -> None:
    path = template(tmp_path)
    commit(load(path, {"clientPort": "2181"}), THREE.replace(";2181", ";2182"))
    assert load(path, {"clientPort": "2181"}).listen_port == 2182


@pytest.mark.parametrize("seed", [1, 2])
def test_whatever_reconfig_accepts_of_damaged_lines_is_read_back(tmp_path: Path, seed: int) -> None:
    """From the transaction, from a vote, and from the files at the next start."""
    rng = random.Random(seed)
    present = parse_membership(THREE)
    accepted = set()
    for _ in range(1500):
        whole = rng.random() < 0.5
        text = (THREE if whole else "") + "server.4=d:1:2;e:3"
        for _ in range(rng.randint(1, 2)):
            at = rng.randint(0, len(text))
            text = text[:at] + rng.choice(PIECES) + text[at + rng.randint(0, 1) :]
        request = (None, None, text) if whole else (text, None, None)
        with contextlib.suppress(ValueError):
            after = next_configuration(
                present, *request, VERSION, standalone_enabled=True, multi_address=False
            )
            accepted.add(after.text())
    assert len(accepted) > 20
    for text in sorted(accepted):
        after = parse_membership(text)
        assert after.text() == text
        verifier_of(after)
        assert lists_in(text_with(present, [Served(after, 1)])) == (Served(after, 1),)
        if 1 in after.servers:
            lines = text.rpartition("\n")[0]
            keys = "" if after.servers[1].serves_clients else "clientPort=2181\n"
            assert load(template(tmp_path, keys + lines)).membership.servers == after.servers


# ---- files that are written again

REPLACED = THREE.replace("3=zk3", "4=zk4")


def start(path: Path) -> list[int]:
    """The members with which the server begins."""
    config = load(path)
    assert Configurations(config, logs.get("peer")).committed == config.membership
    return sorted(config.membership.servers)


def test_the_same_template_does_not_take_back_a_reconfiguration(tmp_path: Path) -> None:
    commit(load(template(tmp_path)), REPLACED)
    assert start(tmp_path / "zoo.cfg") == [1, 2, 4]
    for later in (1, 2):
        assert start(template(tmp_path)) == [1, 2, 4]
        notes = [one for one in load(template(tmp_path)).warnings if one.key == "server"]
        assert any(matches(note, "ignored_key", f"{VERSION + later - 1:x}") for note in notes)
        commit(load(template(tmp_path)), REPLACED, VERSION + later)


def test_a_template_with_another_list_is_an_edit(tmp_path: Path) -> None:
    commit(load(template(tmp_path)), REPLACED)
    five = THREE.replace("3=zk3", "5=zk5")
    assert start(template(tmp_path, five)) == [1, 2, 5]
    commit(load(template(tmp_path, five)), five)
    assert start(template(tmp_path)) == [1, 2, 3]


def test_a_template_that_has_caught_up_is_no_edit_after_the_next_change(tmp_path: Path) -> None:
    commit(load(template(tmp_path)), REPLACED)
    assert start(template(tmp_path, REPLACED)) == [1, 2, 4]
    commit(load(tmp_path / "zoo.cfg"), THREE.replace("3=zk3", "5=zk5"), VERSION + 1)
    assert start(template(tmp_path, REPLACED)) == [1, 2, 5]


def test_the_dynamic_file_can_be_edited_back_to_the_first_list(tmp_path: Path) -> None:
    path = template(tmp_path)
    commit(load(path), REPLACED)
    path.with_name(f"zoo.cfg.dynamic.{VERSION:x}").write_text(THREE)
    assert start(path) == [1, 2, 3]


def test_an_earlier_dynamic_file_does_not_take_back_a_reconfiguration(tmp_path: Path) -> None:
    path = template(tmp_path)
    commit(load(path), THREE, VERSION - 1)
    earlier = path.read_text()
    commit(load(path), REPLACED)
    path.write_text(earlier)
    assert start(path) == [1, 2, 4]


@pytest.mark.parametrize("templated", [True, False])
def test_the_template_is_recognised_after_an_upgrade(tmp_path: Path, templated: bool) -> None:
    """Release 0.2 has not recorded it. From the second start on another list is an edit."""
    path = template(tmp_path)
    commit(load(path), REPLACED)
    forget_given(tmp_path)
    for _ in range(2):
        assert start(template(tmp_path) if templated else path) == [1, 2, 4]
    assert start(template(tmp_path, THREE.replace("3=zk3", "5=zk5"))) == [1, 2, 5]


def test_a_copy_of_release_0_2_with_other_servers_does_not_use_the_original_ones(
    tmp_path: Path,
) -> None:
    commit(load(template(tmp_path, OWN)), THREE)
    forget_given(tmp_path)
    config = load(template(tmp_path, OWN.replace("zk", "test")))
    assert config.membership.servers[2].addresses[0].host == "test2"


def forget_given(folder: Path) -> None:
    """Leave members.json as release 0.2 has written it."""
    kept = json.loads((folder / "members.json").read_text())
    del kept["given"]
    (folder / "members.json").write_text(json.dumps(kept))


# ---- wildcards

OWN = THREE.replace("zk1", "0.0.0.0")
LEADERS = THREE.replace("zk3", "0.0.0.0")


@pytest.mark.parametrize("templated", [True, False])
def test_a_member_listens_on_its_wildcard_and_never_dials_the_leaders(
    tmp_path: Path, templated: bool
) -> None:
    path = template(tmp_path, OWN)
    fixed = fixed_at_start(load(path))
    committed = commit(load(path), LEADERS)
    for later in (1, 2):
        config = load(template(tmp_path, OWN) if templated else path)
        assert config.membership == committed
        assert fixed_at_start(config) == fixed
        assert [one.host for one in own_addresses(config)] == ["0.0.0.0"]
        for servers in (
            reachable(config).servers,
            Configurations(config, logs.get("peer")).servers(),
        ):
            assert [servers[sid].addresses[0].host for sid in (2, 3)] == ["zk2", "zk3"]
        committed = commit(config, LEADERS, VERSION + later)


def test_a_template_with_its_own_wildcard_shows_the_committed_lines(tmp_path: Path) -> None:
    committed = commit(load(template(tmp_path, OWN)), REPLACED)
    assert load(template(tmp_path, REPLACED.replace("zk1", "0.0.0.0"))).membership == committed


def test_a_leader_stays_when_its_wildcard_becomes_a_name() -> None:
    assert stays_leader(1, parse_membership(OWN), parse_membership(THREE))
    assert not stays_leader(1, parse_membership(OWN), parse_membership(THREE.replace("2888", "9")))


@pytest.mark.parametrize(
    ("keys", "line", "restarts"),
    [
        ("", "0.0.0.0:2888:3888", False),
        ("", "zk1:2888:3888:observer", False),
        ("", "zk1:2888:3889:observer", False),
        ("", "[fd00::1]:2888:3888:observer", False),
        ("syncEnabled=false\n", "0.0.0.0:2888:3888", True),
        ("observerMasterPort=2191\n", "0.0.0.0:2888:3888", True),
    ],
)
def test_a_new_line_restarts_an_observer_only_if_it_must(
    tmp_path: Path, keys: str, line: str, restarts: bool
) -> None:
    path = template(tmp_path, keys + OWN.replace("3888", "3888:observer", 1))
    before = fixed_at_start(load(path))
    commit(load(path), THREE.replace("zk1:2888:3888", line))
    assert (fixed_at_start(load(path)) != before) == restarts
