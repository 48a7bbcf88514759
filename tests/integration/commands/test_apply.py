"""`zkd apply` with a server."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import QuotaExceededError
from kazoo.security import make_acl, make_digest_acl, make_digest_acl_credential

from tests.harness.apache import Apache
from tests.harness.errors import assert_facts, assert_fails
from tests.harness.servers import ROOT, Server
from tests.integration.conftest import RunZkd
from tests.project.systemd.pages import steps
from zkd.base.jute.protocol import Err
from zkd.ops.client.session import Client, ZkError
from zkd.ops.client.subtree import drift

TEAMS = ("shop", "billing", "search", "mail", "games")
LOGIN = ("-a", "digest:ops:p")
SUPER = ("-a", "digest:super:p")
SETTINGS = {
    "enforceQuota": True,
    "authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
    "DigestAuthenticationProvider.superDigest": make_digest_acl_credential("super", "p"),
}
_NUMBERS = count()


def entry(user: str, letters: str = "cdrwa", password: str = "p") -> str:
    return f"digest:{make_digest_acl_credential(user, password)}:{letters}"


OPS = entry("ops")


class Site:
    """A server, a superuser's client, a path of the test's own, and the command."""

    def __init__(self, server: Server, folder: Path, run_zkd: RunZkd) -> None:
        self.server, self.file, self.run = server, folder / "znodes.yaml", run_zkd
        self.top = f"/t{next(_NUMBERS)}"
        self.client: KazooClient = server.client(auth_data=[("digest", "super:p")])
        self.client.create(self.top)

    def declare(self, *lines: str) -> None:
        """Write the file. `~` stands for the test's path."""
        text = "znodes:\n" + "".join(f"  {line}\n" for line in lines)
        self.file.write_text(text.replace("~", self.top), "utf-8")

    def create(self, *paths: str, **options: Any) -> None:
        for path in paths:
            self.client.create(self.top + path, b"of the application", makepath=True, **options)

    def apply(self, *options: object, login: tuple[str, ...] = LOGIN) -> tuple[int, str]:
        server = () if "-s" in options else ("-s", self.server.hosts)
        return self.run("apply", self.file, *server, *login, *options)

    def json(self, *options: object, status: int = 0, **more: Any) -> dict[str, Any]:
        result = self.apply("--json", *options, **more)
        assert result[0] == status, result
        return json.loads(result[1].splitlines()[0])

    def undo(self, result: dict[str, Any]) -> None:
        (command,) = result["undo"]
        status, printed = self.run(*shlex.split(command)[1:], self.server.config, "--yes")
        assert status == 0, printed

    def tree(self, top: str = "") -> dict[str, tuple[bytes, set[str], Any]]:
        """Return data, ACL and stat by path, for the test's subtree and its quotas."""
        if not top:
            return self.tree(self.top) | self.tree(f"/zookeeper/quota{self.top}")
        if not self.client.exists(top):
            return {}
        data, stat = self.client.get(top)
        acl = {f"{one.id.scheme}:{one.id.id}:{one.perms}" for one in self.client.get_acls(top)[0]}
        found = {top: (data or b"", acl, stat)}
        for name in self.client.get_children(top):
            found |= self.tree(f"{top}/{name}")
        return found

    def values(self) -> dict[str, tuple[bytes, set[str]]]:
        return {path: (data, acl) for path, (data, acl, _) in self.tree().items()}

    def users(self, path: str) -> set[str]:
        return {one.id.id.split(":")[0] for one in self.client.get_acls(self.top + path)[0]}

    def assert_settled(self, *options: object, **more: Any) -> None:
        """Assert that there is no drift, and that a further run writes nothing."""
        before = self.tree()
        assert not self.json("--plan", *options, **more)["drift"]
        assert self.json("--yes", *options, **more)["undo"] == []
        assert self.tree() == before

    def assert_refused(self, code: str, *facts: object, **more: Any) -> None:
        before = self.tree()
        assert_fails(self.apply("--yes", **more), code, *facts)
        assert self.tree() == before


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    defaults = {"acl.default.a.path": "/closed", "acl.default.a.acl": OPS}
    with Server(SETTINGS | defaults) as running:
        yield running


@pytest.fixture
def site(server: Server, tmp_path: Path, run_zkd: RunZkd) -> Iterator[Site]:
    site = Site(server, tmp_path, run_zkd)
    yield site
    site.client.stop()


def declare_team(site: Site, team: str) -> None:
    site.declare(
        f'~/{team}: {{subtree_acl: "{entry(team)},{OPS},world:anyone:r", quota: {{znodes: 10}}}}',
        f'~/{team}/config: {{data: "workers=4"}}',
        f'~/{team}/state: {{acl: "{entry(team)},{OPS}"}}',
    )


def manage_five_teams(site: Site, undo: Callable[[dict[str, Any]], None] | None) -> None:
    for team in TEAMS:
        site.create(f"/{team}/state", f"/{team}/jobs/1")
        site.create(f"/{team}/jobs/lock", ephemeral=True)
    first = site.tree()
    own = [path for path in first if path.endswith(("/state", "/1", "/lock"))]
    for team in TEAMS:
        declare_team(site, team)
        before = site.tree()
        assert site.apply("--plan")[0] == 1
        assert site.tree() == before
        site.json("--yes")
        site.assert_settled()
        assert site.users(f"/{team}/jobs/1") == {team, "ops", "anyone"}
        assert site.users(f"/{team}/state") == {team, "ops"}

    site.client.set(f"{site.top}/mail/config", b"workers=400")
    site.client.set_acls(f"{site.top}/mail/jobs", [make_acl("world", "anyone", all=True)])
    assert (
        site.run("shell", "-s", site.server.hosts, "setquota", "-N", 99, f"{site.top}/mail")[0] == 0
    )
    drifted = site.values()
    for team in TEAMS:
        declare_team(site, team)
        assert site.apply("--plan")[0] == (team == "mail")
    declare_team(site, "mail")
    printed = site.apply("--plan")[1]
    assert_facts(printed, "- workers=400", "+ workers=4", "- znodes: 99", "+ znodes: 10")
    assert_facts(printed, f"{site.top}/mail/jobs", "- world:anyone:cdrwa", "digest:mail:x:cdrwa")
    assert OPS not in printed
    result = site.json("--yes")
    site.assert_settled()
    with pytest.raises(QuotaExceededError):
        site.create(*(f"/mail/jobs/n{number}" for number in range(10)))
    for name in site.client.get_children(f"{site.top}/mail/jobs"):
        if name.startswith("n"):
            site.client.delete(f"{site.top}/mail/jobs/{name}")
    if undo:
        undo(result)
        assert site.values() == drifted
    last = site.tree()
    for path in own:
        assert (last[path][0], last[path][2].mzxid) == (first[path][0], first[path][2].mzxid)


def test_five_teams_keep_their_znodes_in_files(site: Site) -> None:
    manage_five_teams(site, site.undo)


@pytest.mark.needs("apache")
def test_five_teams_on_apache_zookeeper(tmp_path: Path, run_zkd: RunZkd) -> None:
    flags = [f"-Dzookeeper.{key}={value}" for key, value in SETTINGS.items()]
    with Apache(flags=flags) as apache:
        site = Site(apache, tmp_path, run_zkd)
        manage_five_teams(site, None)
        site.declare('~/shop: {subtree_acl: "sasl:shop:cdrwa"}')
        site.assert_refused("lockout")
        site.json("--yes", login=SUPER)
        site.assert_settled(login=SUPER)


@pytest.mark.parametrize("quota", ["", ", quota: {znodes: 9, soft_bytes: 99}"])
def test_a_first_run_is_one_action_that_an_undo_reverts(site: Site, quota: str) -> None:
    site.create("/old/child")
    before = site.values()
    site.declare(f'~: {{subtree_acl: "{OPS}"{quota}}}', "~/new: {data: a}")
    result = site.json("--yes")
    listing = site.run("undo", "/", site.server.config, "--plan", "--json")[1]
    actions = json.loads(listing.splitlines()[0])["actions"]
    session = result["undo"][0].split()[-1].partition("@")[0]
    assert len([action for action in actions if session in json.dumps(action)]) == 1, actions
    site.undo(result)
    assert site.values() == before


def test_the_page_can_be_typed(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    page = ROOT / "docs/apply.md"
    monkeypatch.chdir(site.file.parent)
    Path("shop.yaml").write_text(page.read_text().split("```yaml")[1].split("```")[0])
    typed = list(steps(page))
    assert len(typed) == 4
    for step in typed:
        _, command, *words = shlex.split(step.command)
        result = site.run(command, "-s", site.server.config, *words)
        assert step.fits(*result), result


def test_the_nearest_acl_wins_and_the_rest_is_left_alone(site: Site) -> None:
    site.create("/a/x/y", "/a/b/x", "/a/b/c/x", "/other")
    other = site.tree()[f"{site.top}/other"]
    site.declare(
        f'~/a/b/c: {{subtree_acl: "{entry("c")},{OPS}"}}',
        f'~/a: {{subtree_acl: "{entry("a")},{OPS}", acl: "{OPS}"}}',
        f'~/a/b: {{acl: "{entry("b")},{OPS}"}}',
    )
    changes = site.json("--yes")["changes"]
    assert sum(change["znodes"] for change in changes) == 7
    paths = ("/a", "/a/x/y", "/a/b", "/a/b/x", "/a/b/c", "/a/b/c/x")
    assert ["".join(site.users(path) - {"ops"}) for path in paths] == ["", "a", "b", "a", "c", "c"]
    assert site.tree()[f"{site.top}/other"] == other


def test_an_acl_in_another_order_or_with_masked_hashes_is_no_drift(site: Site) -> None:
    site.create("/a")
    site.declare(f'~: {{subtree_acl: "{OPS},world:anyone:rw"}}')
    site.json("--yes")
    site.declare(f'~: {{subtree_acl: [world:anyone:w, "{OPS}", world:anyone:r]}}')
    site.assert_settled()
    site.assert_settled(login=())
    assert site.json("--plan", login=())["notes"]["masked"]["znodes"] == 2
    site.declare(f'~: {{subtree_acl: "{entry("ops", password="new")},world:anyone:rw"}}')
    status, printed = site.apply("--plan")
    assert (status, "hash" in printed) == (1, True)


@pytest.mark.parametrize("by_config", [False, True])
def test_a_default_acl_is_no_drift(site: Site, by_config: bool) -> None:
    site.top = f"/closed{site.top}"
    site.create("/open/old")
    server = ("-s", site.server.config) if by_config else ()
    site.declare("~/open: {subtree_acl: world:anyone:cdrwa}", "~/open/new: {}")
    site.json("--yes", *server)
    site.assert_settled(*server)
    assert site.users("/open/old") == site.users("/open/new") == {"anyone"}
    site.declare("~/secret: {data: a}")
    if by_config:
        site.json("--yes", *server)
        site.assert_settled()
        assert site.users("/secret") == {"ops"}
    else:
        site.assert_refused("acl_required", "znodes.yaml:2")


def test_no_open_znode_is_created_below_one_that_the_file_closes(site: Site) -> None:
    site.create("/shop")
    site.declare(f'~/shop: {{acl: "{entry("ops")}"}}', "~/shop/password: {data: secret}")
    site.assert_refused("acl_required", "znodes.yaml:3")


@pytest.mark.parametrize(
    "acl", [entry("app"), entry("ops", password="other"), entry("ops", "r"), "ip:10.0.0.0/8:cdrwa"]
)
def test_a_lockout_must_be_asked_for(site: Site, acl: str) -> None:
    site.create("/a/b/c/d", "/a/e")
    site.declare(f'~/a: {{subtree_acl: "{acl}", data: new}}', "~/a/new: {}")
    site.assert_refused("lockout", f"{site.top}/a", "--force")
    site.json("--yes", "--force")
    site.assert_settled(login=SUPER)


def test_an_address_or_the_superuser_is_no_lockout(site: Site) -> None:
    site.declare('~: {acl: "ip:127.0.0.0/8:ra"}')
    site.json("--yes", login=())
    site.declare('~: {acl: "sasl:app:r"}')
    site.json("--yes", login=SUPER)


def test_what_cannot_be_done_is_refused_before_the_first_write(site: Site) -> None:
    site.create("/lock", ephemeral=True)
    site.create("/theirs", acl=[make_acl("world", "anyone", read=True)])
    site.create("/hidden", acl=[make_digest_acl("app", "p", all=True)])
    site.declare("~/limited: {quota: {bytes: 9}}")
    site.json("--yes")
    for line, code, fact in (
        ("~/lock: {data: a}", "ephemeral_znode", "znodes.yaml:3"),
        ("~/no/parent: {}", "no_node", f"{site.top}/no: {{}}"),
        ("~/limited/a: {quota: {bytes: 1}}", "nested_quota", "znodes.yaml:3"),
        (f"~/large: {{data: {'x' * 2**20}}}", "too_large", "znodes.yaml:3"),
        ("~/theirs: {data: a}", "no_auth", "/theirs"),
        (f'~/theirs: {{acl: "{OPS}"}}', "no_auth", "/theirs"),
        (f'~/theirs/a: {{acl: "{OPS}"}}', "no_auth", "/theirs/a"),
        ("~/hidden: {}", "no_auth", "/hidden"),
    ):
        site.declare("~/first: {}", line)
        site.assert_refused(code, fact)
    site.declare("~/first: {}")
    assert_fails(site.apply(), "confirmation_required", "--yes")
    assert not site.client.exists(f"{site.top}/first")


def test_a_hidden_subtree_is_reported(site: Site) -> None:
    site.create("/a")
    site.create("/hidden", acl=[make_digest_acl("app", "p", all=True)])
    site.declare(f'~: {{subtree_acl: "{OPS}"}}')
    assert site.json("--yes", status=1)["notes"]["unreadable"]["example"] == f"{site.top}/hidden"
    assert (site.users("/a"), site.users("/hidden")) == ({"ops"}, {"app"})
    assert site.json("--plan", status=1)["drift"]


def test_an_application_may_create_and_delete_znodes_meanwhile(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The application acts between the reads and the writes, and the connection fails once."""
    site.create("/jobs/done", "/jobs/open", "/gone/child")
    site.create("/jobs/lock", ephemeral=True)
    site.declare(f'~: {{subtree_acl: "{OPS}"}}', "~/state: {}")
    set_acls, calls = Client.set_acl_of_many, count()

    def interfere(client: Client, paths: Any, acl: Any) -> Iterator[ZkError]:
        paths, call = list(paths), next(calls)
        if call == 0:
            site.create("/jobs/late", "/state")
            raise ZkError(Err.CONNECTION_LOSS, None)
        if call == 1:
            site.client.delete(f"{site.top}/jobs/done")
            site.client.delete(f"{site.top}/gone", recursive=True)
        return set_acls(client, paths, acl)

    monkeypatch.setattr(Client, "set_acl_of_many", interfere)
    assert site.json("--yes")["notes"]["ephemeral"]["example"] == f"{site.top}/jobs/lock"
    site.assert_settled()
    assert site.client.get(f"{site.top}/state")[0] == b"of the application"
    assert sorted(site.client.get_children(site.top)) == ["jobs", "state"]
    assert (site.users("/jobs/late"), site.users("/jobs/lock")) == ({"ops"}, {"anyone"})


def test_an_acl_that_the_server_rejects_stops_a_run_before_it_writes(site: Site) -> None:
    site.create("/a")
    for entry_, in_plan in (("wrld:anyone:r", True), ("x509:CN=app:r", False)):
        site.declare("~/a: {data: new}", f'~/b: {{acl: "{entry_},{OPS}"}}')
        site.assert_refused("invalid_acl", "znodes.yaml:3", entry_[:4])
        assert site.apply("--plan")[0] == (2 if in_plan else 1)


def test_a_failed_run_can_be_undone(site: Site) -> None:
    site.create("/a")
    site.declare("~: {quota: {znodes: 2}}")
    site.json("--yes")
    before = site.values()
    site.declare(f'~: {{subtree_acl: "{OPS}"}}', "~/b: {}")
    result = site.apply("--yes")
    assert_fails(result, "quota_exceeded", "zkd undo")
    assert site.values() != before
    site.undo({"undo": [result[1][result[1].index("zkd undo") :].splitlines()[0]]})
    assert site.values() == before


def test_a_quota_is_raised_before_a_create_and_can_lose_its_limits(site: Site) -> None:
    site.declare("~: {quota: {znodes: 1}}")
    assert "enforcement_unknown" in site.json("--yes")["notes"]
    site.declare("~: {quota: {znodes: 2}}", "~/a: {}")
    assert site.json("--yes", "-s", site.server.config)["notes"] == {}
    site.declare("~: {quota: {}}", "~/b: {}")
    site.json("--yes")
    site.assert_settled()


def test_a_quota_that_is_not_enforced_is_reported(tmp_path: Path, run_zkd: RunZkd) -> None:
    with Server() as server:
        site = Site(server, tmp_path, run_zkd)
        site.declare("~: {quota: {znodes: 1}}")
        assert list(site.json("--yes", "-s", server.config)["notes"]) == ["not_enforced"]


def test_a_chroot_has_relative_paths_and_no_quota(site: Site) -> None:
    chroot = ("-s", site.server.hosts + site.top)
    before = site.values()
    site.declare(f'/: {{subtree_acl: "{OPS}", data: top}}', "/a: {data: a}")
    result = site.json("--yes", *chroot)
    site.assert_settled(*chroot)
    assert (site.users("/a"), site.client.get(site.top)[0]) == ({"ops"}, b"top")
    site.undo(result)
    assert site.values() == before
    site.declare("/a: {quota: {znodes: 1}}")
    assert_fails(site.apply("--yes", *chroot), "usage", "chroot")


def test_a_plan_is_bounded_and_stays_text(site: Site) -> None:
    for number in range(3 * drift.GROUPS_MAX):
        acl = [make_acl("world", "anyone", all=True), make_acl("sasl", f"\x1b{number}", read=True)]
        site.create(f"/\u202e{number}", acl=acl)
    old = "\x1b[2J\n" * 1000
    site.client.set(site.top, old.encode())
    site.declare(f'~: {{subtree_acl: "{OPS}", data: "\\e{"x" * 9000}"}}')
    printed = site.apply("--plan")[1]
    assert all(line.isprintable() for line in printed.splitlines())
    assert len(printed.splitlines()) < 120
    changes = site.json("--plan", status=1)["changes"]
    assert changes[0]["old"] == {"data": old}
    assert (changes[-1]["old"], changes[-1]["znodes"]) == (None, 2 * drift.GROUPS_MAX)


def test_a_file_is_written_from_a_subtree(site: Site) -> None:
    site.create(*(f"/jobs/{number}" for number in range(9)), "/no/010: a #b/c", "/q")
    site.create("/lock", ephemeral=True, acl=[make_digest_acl("ops", "p", all=True)])
    site.declare(
        f'~: {{acl: "{OPS},world:anyone:r"}}',
        f'"~/no/010: a #b": {{subtree_acl: "sasl:a@B:r,{OPS},world:anyone:r"}}',
        "~/q: {quota: {bytes: 99, soft_znodes: 5}}",
    )
    site.json("--yes")
    assert_fails(site.apply("--create-from", site.top), "file_exists")
    site.file.unlink()
    assert_fails(site.apply("--create-from", site.top, login=()), "masked_hash")
    assert not list(site.file.parent.iterdir())
    assert site.json("--create-from", site.top)["znodes"] == 4
    assert "data" not in site.file.read_text().replace(OPS, "")
    site.assert_settled()
    before = site.values()
    site.client.set_acls(f"{site.top}/no/010: a #b/c", [make_acl("world", "anyone", all=True)])
    site.client.set(f"/zookeeper/quota{site.top}/q/zookeeper_limits", b"count=1,bytes=1")
    site.json("--yes")
    assert site.values() == before
    site.file.unlink()
    site.client.set_acls(f"{site.top}/q", [make_acl("sasl", "a,b", read=True)])
    assert_fails(site.apply("--create-from", site.top, login=SUPER), "invalid_value", "/q")
