"""The pages that need at most one server, typed in a plain shell."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.project.systemd.machine import ROOT
from tests.project.systemd.pages import Step, follow_here, steps

pytestmark = pytest.mark.needs("namespaces")

NO_SERVER = "mkdir -p /etc/zkd"
SERVER = """
mkdir -p /etc/zkd && printf 'dataDir=/var/lib/zkd\\nclientPort=2181\\n' > /etc/zkd/zoo.cfg
systemctl start zkd
"""
WITH_DATA = f"{SERVER}zkd shell create /app x && zkd shell create /app/config workers=4\n"
BEFORE = {
    **dict.fromkeys(("configuration", "sasl", "security", "metrics", "logs"), NO_SERVER),
    "tls": f"{NO_SERVER}; id zkd || useradd --system zkd",
    "diagnosis": "true",
    "performance": SERVER,
    "limits": f"{SERVER}zkd shell create /app x\n",
    "backup": f"""
mkdir -p /srv/backup
id zkd || echo zkd:x:64181:64181::/var/lib/zkd:/bin/false >> /etc/passwd{WITH_DATA}""",
}
"""The commands that prepare the state in which each page begins."""


@pytest.mark.suite("operation")
@pytest.mark.parametrize("name", BEFORE)
def test_page(name: str, tmp_path: Path) -> None:
    follow_here(f"{name}.md", tmp_path, BEFORE[name])


@pytest.mark.suite("operation")
def test_history(tmp_path: Path) -> None:
    """The page's first section is typed before restore.md, in test_ensemble_pages.py."""
    before = f"{WITH_DATA}zkd shell --auth digest:ops:secret set /app/config workers=8\n"
    chosen = [one for one in steps(ROOT / "docs" / "undo.md") if one.section != "Undo a mistake"]
    follow_here("undo.md", tmp_path, before, chosen=chosen)


def test_the_readme(tmp_path: Path) -> None:
    """The server has the options of `make run`, and `zkd` is already on the PATH."""
    before = """
    mkdir -p .venv/bin && touch .venv/bin/activate
    zkd serve --set clientPort=2181 --set clientPortAddress=127.0.0.1 --set dataDir=zkd-data &>log &
    zkd status -s localhost --wait 60
    """
    follow_here("README.md", tmp_path, before, chosen=steps(ROOT / "README.md"))


def http_steps(*, of_stream: bool) -> list[Step]:
    """The change stream has a server of its own."""
    every = steps(ROOT / "docs" / "http.md")
    return [step for step in every if (step.section == "Change stream") == of_stream]


@pytest.mark.suite("operation")
def test_http(tmp_path: Path) -> None:
    follow_here("http.md", tmp_path, NO_SERVER, chosen=http_steps(of_stream=False))


@pytest.mark.suite("operation")
def test_change_stream(tmp_path: Path) -> None:
    """The first stream of a server begins a moment after the server serves, and reports what came
    before as a gap. A reader of the page types more slowly than that."""
    chosen = http_steps(of_stream=True)
    write = next(at for at, step in enumerate(chosen) if step.command.startswith("zkd shell"))
    begun = Step(chosen[write].line, "curl -sN --max-time 1 localhost:8080/changes", ["retry: ..."])
    chosen.insert(write, begun)
    follow_here("http.md", tmp_path, chosen=chosen)


RESTARTED = (
    WITH_DATA
    + """\
systemctl stop zkd
# A machine that stands still makes the supervisor kill storage before its last checkpoint.
for _ in 1 2; do
    [ ! -s /var/lib/zkd/transactions.db-wal ] || { systemctl start zkd; systemctl stop zkd; }
done
systemctl start zkd
"""
)
DAMAGE = {
    "The log is incomplete": """
zkd shell create /later x
kill -9 $(cat /var/tmp/zkd.pid); tail --pid=$(cat /var/tmp/zkd.pid) -s 0.05 -f /dev/null
rm /var/lib/zkd/transactions.db-wal
""",
    "The log cannot be read": """
systemctl stop zkd
echo nothing that SQLite could read > /var/lib/zkd/transactions.db
""",
    "The tree is damaged": """
zkd snapshot /etc/zkd/zoo.cfg && zkd shell create /last x
systemctl stop zkd
sed -i s/workers=4/workers=5/ /var/lib/zkd/tree-*.db
systemctl start zkd
""",
}


@pytest.mark.suite("operation")
def test_repair(tmp_path: Path) -> None:
    """The server's files are damaged as each section says."""
    follow_here("repair.md", tmp_path, RESTARTED, DAMAGE)
