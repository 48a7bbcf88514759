"""A member starts with every configuration that its ensemble has committed."""

from __future__ import annotations

import contextlib
import random
from pathlib import Path

import pytest

from zkd import logs
from zkd.config import Config, ConfigError, Level, load
from zkd.config.reconfiguration import next_configuration
from zkd.config.servers import Membership, parse_membership
from zkd.server.peer.member.configurations import Configurations
from zkd.zab.lists import Served, lists_in, text_with
from zkd.zab.quorum import verifier_of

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
        (THREE + "server.4=a:1:2|b:1:2:observer;3", "several addresses need multiAddress.enabled"),
        ("server.1=zk1:2888:3888;2181\nserver.2=b:1:2:observer", "only one participant"),
    ],
)
def test_what_the_settings_forbid_is_a_warning_once_it_is_committed(
    tmp_path: Path, lines: str, fault: str
) -> None:
    with pytest.raises(ConfigError, match=fault):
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
        (tmp_path / f".zoo.cfg.dynamic.{VERSION:x}.new").symlink_to(tmp_path / "absent" / "file")
    committed = commit(load(path), THREE.replace(";2181", ""))
    config = load(path)
    assert (config.dynamic_config_file is not None) == rewritten
    assert config.membership == committed
    assert (config.listen_address, config.listen_port) == ("127.0.0.1", 2190)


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
