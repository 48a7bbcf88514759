"""What a `reconfig` request makes of a configuration, and the mistakes that it names."""

import pytest

from tests.harness.errors import raises
from zkd.config.reconfiguration import next_configuration
from zkd.config.servers import parse_membership

THREE = parse_membership(
    "server.1=a:2888:3888;2181\nserver.2=b:2888:3888;2181\nserver.3=c:2888:3888;2181\nversion=100"
)
TWO = "server.1=a:1:2,server.2=b:1:2"
GROUPS = parse_membership("server.1=a:1:2\nserver.2=b:1:2\ngroup.1=1:2\nversion=5")


def after(joining=None, leaving=None, members=None, present=THREE, standalone=True):
    made = next_configuration(
        present,
        joining,
        leaving,
        members,
        0x200,
        standalone_enabled=standalone,
        multi_address=False,
    )
    assert made.version == 0x200
    return made.text().split("\n")[:-1]


def test_servers_join_leave_and_change():
    new = "server.4=d:2888:3888:observer;2181"
    assert after(new, "1") == [
        "server.2=b:2888:3888:participant;0.0.0.0:2181",
        "server.3=c:2888:3888:participant;0.0.0.0:2181",
        "server.4=d:2888:3888:observer;0.0.0.0:2181",
    ]
    changed = after(" server.3=c:2889:3888:observer;2182 , server.1=a:2888:3888;2181", "")
    assert changed[2] == "server.3=c:2889:3888:observer;0.0.0.0:2182"
    assert after(leaving="3,77")[1:] == ["server.2=b:2888:3888:participant;0.0.0.0:2181"]


def test_all_lines_at_once_may_have_groups():
    lines = "server.7=x:1:2,server.8=y:1:2\ngroup.1=7:8,weight.7=2"
    assert after(members=lines, joining="not read") == [
        "server.7=x:1:2:participant",
        "server.8=y:1:2:participant",
        "group.1=7:8",
        "weight.7=2",
        "weight.8=1",
    ]


def test_an_ensemble_of_one_needs_a_setting():
    assert after(leaving="2,3", standalone=False) == [
        "server.1=a:2888:3888:participant;0.0.0.0:2181"
    ]
    with pytest.raises(ValueError, match="standaloneEnabled=false"):
        after(leaving="2,3")
    with raises(ValueError, 0, 1):
        after(leaving="1,2,3", standalone=False)


@pytest.mark.parametrize(
    ("request_", "mistake"),
    [
        ({"joining": "some thing"}, ["'some thing'", "server.N="]),
        ({"joining": "-4=d:1:2;3"}, ["-4=d", "server.N="]),
        ({"joining": "server.x=d:1:2;3"}, ["server.x=d", "server.N="]),
        ({"joining": "server.4=d:2888:3888"}, ["server.4", ";PORT"]),
        ({"joining": "server.4=d:2888:3888:observr;2181"}, ["'observr'"]),
        ({"joining": "server.4=d:2888:2888;2181"}, [2888]),
        ({"joining": "server.4=A:1:3888;2181"}, ["server.4", "server.1", "a:3888"]),
        ({"leaving": "server.3"}, ["'server.3'"]),
        ({"members": "server.1=a:1:2,clientPort=2181"}, ["'clientPort'"]),
        ({"members": ""}, [0, 2]),
        ({"leaving": "1", "present": GROUPS}, ["group", "weight"]),
        ({"members": "server.1=a:1:2,server.2=b:1:2,group.1=1"}, ["server 2", "group"]),
        ({"members": f"{TWO},group.1=1:2:4"}, ["server 4", "group 1"]),
        ({"members": f"{TWO},server.3=c:1:2:observer,group.1=1:2:3"}, ["server 3", "group 1"]),
        ({"members": f"{TWO},group.1=1:2,weight.1={2**63}"}, [2**63 + 1]),
        ({"members": f"{TWO},group.{2**63}=1:2"}, [2**63]),
        ({"members": f"{TWO},server.{2**63}=c:1:2"}, [2**63]),
        ({"members": f"{TWO},server.3=c\\n:1:2"}, ["server.3", "'c\n'"]),
        ({"joining": f"server.{2**63}=d:1:2;3"}, [2**63, "server.N="]),
        ({"joining": "server.4=d:1:2|e:1:2:observer;3"}, ["multiAddress.enabled=true"]),
        ({"joining": "4=d:1:2|e:1:2;3,4=d:1:2;3"}, ["multiAddress.enabled=true"]),
        ({"joining": "server.4=d:1:2;3;4"}, ["server.4", "secureClientPort"]),
        ({"joining": "server.4=d:1:2;2"}, ["server.4", "port 2"]),
        ({"joining": "server.4=d\ne:1:2;3"}, ["server.4", "'d\ne'"]),
        ({"joining": "server.4=d\\u:1:2;3"}, ["server.4", "'d\\u'"]),
        ({"joining": "server.4=d#served:1:2;3"}, ["server.4", "'d#served'"]),
        ({"joining": f"server.4=d:1:2;{'d' * 64}:3"}, ["server.4", f"'{'d' * 64}'"]),
        ({"joining": "4=[fd00::1]:1:2;3,5=[fd00:0::1]:2:4;3"}, ["server.5", "fd00::1:2"]),
        ({"joining": ",".join(f"{n}=h{n}:1:2;3" for n in range(2000))}, [60000]),
        ({"leaving": "7," * 40_000}, [60000]),
    ],
)
def test_a_mistake_is_named(request_, mistake):
    with raises(ValueError, *mistake):
        after(**request_)


def test_servers_of_one_machine_share_loopback_and_wildcard_addresses():
    text = "server.1=127.0.0.1:1:2;9\nserver.2=localhost:3:4;9\nserver.3=[::1]:5:6;9"
    added = after("server.4=127.0.0.1:1:2;0.0.0.0:9", present=parse_membership(text))
    assert len(added) == 4


@pytest.mark.parametrize("key", ["4", " 4 ", "+4", "Server.4", "a.b.4"])
def test_a_joiner_needs_only_its_number(key):
    assert after(f"{key}=d:1:2;3")[3] == "server.4=d:1:2:participant;0.0.0.0:3"


def test_a_server_takes_the_ports_that_another_one_has_given_up():
    assert len(after("1=d:2888:3888;2181,4=a:2888:3888;2181")) == 4


def test_a_tls_port_is_allowed_where_all_members_have_read_one():
    present = parse_membership("server.1=a:1:2;3;4\nserver.2=b:1:2;3;4")
    assert after("3=c:1:2;3;4", present=present)[2].endswith(";0.0.0.0:3;0.0.0.0:4")


def test_a_faulty_line_that_was_committed_does_not_prevent_its_removal():
    present = parse_membership(f"{THREE.text()}\nserver.4=a b:1:2\nserver.5=c:1:2|d:1:2:observer")
    assert len(after(leaving="5", present=present)) == 4
    assert len(after(leaving="4,5", present=present)) == 3
