"""`zkd doctor digest`, as far as it goes without servers."""

from __future__ import annotations

import re
from pathlib import Path

from click.testing import CliRunner

from tests.harness.errors import raises
from zkd.cli.doctor import doctor
from zkd.ops.client.access import Access
from zkd.ops.diagnosis.tree_checks import Digests, newest_common, servers_of


def test_the_members_of_a_configuration_are_asked_where_clients_reach_them(tmp_path: Path) -> None:
    path = tmp_path / "zoo.cfg"
    path.write_text(
        f"dataDir={tmp_path}\ninitLimit=5\nsyncLimit=5\nclientPort=2181\n"
        "server.1=a:2888:3888\nserver.2=b:2888:3888;2182\nserver.3=c:2888:3888;10.0.0.3:2183\n"
    )
    (tmp_path / "myid").write_text("1\n")
    assert servers_of(Access(given=str(path))) == ["a:2181", "b:2182", "10.0.0.3:2183"]


def test_one_server_is_not_compared_with_itself(tmp_path: Path) -> None:
    """The first ensemble of docs/getting-started.md: one machine, and only the own client port."""
    path = tmp_path / "1.cfg"
    path.write_text(
        f"dataDir={tmp_path}\ninitLimit=5\nsyncLimit=5\nclientPort=2181\n"
        "server.1=127.0.0.1:2881:3881\nserver.2=127.0.0.1:2882:3882\nserver.3=127.0.0.1:2883:3883\n"
    )
    (tmp_path / "myid").write_text("1\n")
    with raises("client_ports_unknown"):
        servers_of(Access(given=str(path)))


def test_servers_without_a_plain_port_are_asked_by_tls(tmp_path: Path) -> None:
    path = tmp_path / "zoo.cfg"
    path.write_text(f"dataDir={tmp_path}\nsecureClientPort=2281\n")
    assert servers_of(Access(given=str(path))) == ["localhost:2281"]
    assert Access(given=str(path)).secure


def test_trees_are_compared_at_the_last_zxid_that_all_know() -> None:
    one = Digests("a", {128: 1, 256: 2, 300: 3})
    other = Digests("b", {128: 1, 256: 2})
    assert newest_common([one, other]) == 256
    assert newest_common([one, Digests("c", {400: 1})]) is None


def test_who_does_not_answer_makes_it_unsaid() -> None:
    done = CliRunner().invoke(doctor, ["digest", "127.0.0.1:1"])
    assert done.exit_code == 2
    assert re.search(r"127\.0\.0\.1:1 +Connection refused", done.output)
