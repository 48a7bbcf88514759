"""Two procedures of the manual, typed on six hosts beside applications that hold locks and write:
the fail-over of docs/regions.md, and the move of docs/ensembles.md."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.project.systemd.hosts import SIX_HOSTS
from tests.project.systemd.machine import ROOT
from tests.project.systemd.pages import Step, follow_here, steps

pytestmark = [pytest.mark.needs("namespaces"), pytest.mark.timeout(900)]

FUNCTIONS = r"""
start() { for n; do ssh zk$n systemctl start --no-block zkd; done; }
set_up() {
  for n; do
    scp -q zoo.cfg zk$n:/etc/zkd/
    ssh zk$n zkd init /etc/zkd/zoo.cfg --myid $n
  done
}
within() { timeout 120 bash -c "until $1; do sleep 0.1; done"; }
run() {
  python3 -m tests.project.systemd.application $2 /$1 > $1.log 2>&1 &
  within "test -e $1.ready"
}
report() { touch $1.stop; within "test -s $1.json" && cat $1.json || cat $1.log; }
cat > zoo.cfg <<END
dataDir=/var/lib/zkd
clientPort=2181
frontends=1
initLimit=30
syncLimit=10
maxSessionTimeout=120000
server.1=zk1:2888:3888
server.2=zk2:2888:3888
server.3=zk3:2888:3888
END
"""


def below(page: str, section: str) -> list[Step]:
    return [step for step in steps(ROOT / "docs" / page) if step.section == section]


def check(command: str, *printed: str) -> Step:
    return Step(0, command, list(printed))


def put_before(chosen: list[Step], start: str, *added: Step) -> None:
    """Insert steps before the only command that starts with this text."""
    (at,) = (at for at, step in enumerate(chosen) if step.command.startswith(start))
    chosen[at:at] = added


def reports(name: str, sessions: int) -> Step:
    """Check that the application has had `sessions` sessions, holds its lock, and lost no write."""
    wanted = f'{{"sessions": {sessions}, "tokens_grow": true, "holds": true, "lost": 0, ...'
    return check(f"report {name}", wanted)


TWO_REGIONS = """
for n in 4 5 6; do echo server.$n=zk$n:2888:3888:observer; done >> zoo.cfg
set_up 1 2 3 4 5 6
start 1 2 3 4 5 6
zkd status -s zk1,zk2,zk3,zk4,zk5,zk6 --wait 120 && run shop zk4:2181,zk5:2181,zk6:2181
"""


def test_the_observers_of_a_far_region_take_over_and_the_old_voters_return(tmp_path: Path) -> None:
    """zk5 and zk6 miss the last writes, and no observer gets the very last one."""
    disaster = [
        check("ssh zk5 systemctl stop zkd && ssh zk6 systemctl stop zkd"),
        check("zkd shell -s zk4 create /only-on-4"),
        check("cut_off 1 2 3; ssh zk1 zkd shell -s zk1 create /lost"),
        check("power_off 1 2 3"),
        check("within 'zkd status -s zk4 --json | grep -q logged_zxid'"),
        check(
            "ssh zk5 zkd ensemble recover /etc/zkd/zoo.cfg --also zk4:2181 --yes",
            "...newer_data...",
        ),
        check("start 5 6"),
        check("within 'zkd status -s zk5 --json | grep -q logged_zxid'"),
        check("within 'zkd status -s zk6 --json | grep -q logged_zxid'"),
    ]
    taken_over = [
        check("zkd ensemble -s zk5", "...3 of 3 voters are serving: can tolerate 1 failure"),
        check("zkd shell -s zk6 ls /", "[only-on-4, shop, zookeeper]"),
        check("power_on 1 2 3"),
        *(
            check(f"start {n}; within 'zkd status -s zk{n} --json | grep -q other_ensemble'")
            for n in (1, 2, 3)
        ),
    ]
    returning = below("regions.md", "Bring the old region back")
    history = "ssh zk1 zkd history / -R --since $last -s /etc/zkd/zoo.cfg"
    put_before(returning, "for n in 1 2 3; do echo", check(history, "... /lost..."))
    failing_over = below("regions.md", "Fail over to another region")
    last = "last=$(zkd status -s zk4 --json | grep -oP 'logged_zxid\": *\"\\K\\w+')"
    put_before(failing_over, "systemctl stop", check(last))
    chosen = [
        *disaster,
        *failing_over,
        *taken_over,
        *returning,
        check("zkd ensemble -s zk1", "...observer...3 of 3 voters are serving..."),
        check("zkd shell -s zk2 ls /", "[only-on-4, shop, zookeeper]"),
        reports("shop", sessions=2),
    ]
    follow_here("regions.md", tmp_path, SIX_HOSTS + FUNCTIONS + TWO_REGIONS, chosen=chosen)


SECRET = "card-4929-1187-5520"
SHARED = f"""
set_up 1 2 3
start 1 2 3
printf 'dataDir=/var/lib/zkd\\nclientPort=2181\\nfrontends=1\\n' > /etc/zkd/zoo.cfg
for n in 5 6; do scp -q /etc/zkd/zoo.cfg zk$n:/etc/zkd/; done
start 4 5 6
zkd status -s zk1,zk2,zk3,zk4,zk5,zk6 --wait 120 &&
  run shop zk1:2181,zk2:2181,zk3:2181 && run billing zk1:2181,zk2:2181,zk3:2181 &&
  zkd shell -s zk1 create /billing/card {SECRET}
"""
"""The new machines run standalone servers, as the package starts them."""
TRACES = (
    f"grep -rlE '{SECRET}|/billing' /var/lib/zkd /srv/zk[56]/var/lib/zkd;"
    "for n in 4 5 6; do ssh zk$n zkd history / -R -s /etc/zkd/zoo.cfg; done |& grep -m1 billing;"
    "echo end"
)


def test_an_application_moves_to_its_own_ensemble_with_its_session(tmp_path: Path) -> None:
    chosen = below("ensembles.md", "Move an application to its own ensemble")
    move = "echo zk4:2181,zk5:2181,zk6:2181 > shop.hosts; within 'test ! -e shop.hosts'"
    put_before(chosen, "zkd sessions", check(move))
    put_before(chosen, "printf 'server.5", check(TRACES, "/var/lib/zkd/...billing...end"))
    chosen += [
        check("zkd ensemble -s zk5", "...3 of 3 voters are serving: can tolerate 1 failure"),
        check("zkd shell -s zk6 ls /", "[shop, zookeeper]"),
        check(TRACES, "end"),
        check("zkd shell -s zk6 config | grep -c zk[123]", "0"),
        check("zkd shell -s zk2 ls /shop", "[]"),
        check("zkd shell -s zk2 create /shop/lock", "Insufficient permission : /shop/lock"),
        # The session's password is valid on the new members too.
        check("echo zk5:2181,zk6:2181 > shop.hosts; within 'test ! -e shop.hosts'"),
        reports("shop", sessions=1),
        reports("billing", sessions=1),
    ]
    follow_here("ensembles.md", tmp_path, SIX_HOSTS + FUNCTIONS + SHARED, chosen=chosen)
