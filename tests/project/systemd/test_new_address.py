"""A member gets another address behind the same name, as a container or a cloud machine does."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.variants import slow
from tests.project.systemd.pages import follow_here, no_room
from tests.project.systemd.test_page_commands import ENSEMBLE

pytestmark = pytest.mark.skipif(no_room() is not None, reason=f"{no_room()}")

PAGE = """
# A new address

```console
$ ssh zk{n} systemctl stop zkd
$ sed 's/^127.0.0.{n} zk{n}/127.0.0.1{n} zk{n}/' /etc/hosts > hosts; cat hosts > /etc/hosts
$ ssh zk{n} systemctl start zkd
$ zkd status -s zk1:2181,zk2:2181,zk3:2181 --wait 60 > /dev/null
$ zkd shell -s 127.0.0.1{n}:2181 create /after-{n}
Created /after-{n}
$ zkd ensemble zk1,zk2,zk3
...
3 of 3 voters are serving: can tolerate 1 failure
```
"""


@pytest.mark.parametrize("moved", [(3,), slow((1, 2, 3), suite="runbooks")], ids=["one", "each"])
def test_the_others_find_a_member_at_its_new_address(
    tmp_path: Path, moved: tuple[int, ...]
) -> None:
    """If each moves in turn, both a follower and the leader come back elsewhere."""
    page = tmp_path / "page.md"
    page.write_text("".join(PAGE.format(n=n) for n in moved))
    follow_here(str(page), tmp_path, before="zkd serve > zkd.log 2>&1 &" + ENSEMBLE)
