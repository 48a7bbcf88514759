"""`zkd undo` for a mistake of many sessions, and the same command again."""

from __future__ import annotations

import re
import shlex
import signal
from collections.abc import Iterator

import pytest
from kazoo.exceptions import InvalidACLError
from kazoo.security import OPEN_ACL_UNSAFE, READ_ACL_UNSAFE, make_acl

import zkd.testing
from tests.harness.ensemble import Ensemble
from tests.harness.errors import assert_facts, assert_fails
from tests.harness.waiting import until
from tests.integration.backups.undoing import answering_on_terminal, interrupted_after, report_of
from zkd.base.errors import Reason
from zkd.base.jute.changes import changes
from zkd.ops.archive.history import Moment
from zkd.ops.restore import actions, finding, live, naming, reading, runs
from zkd.testing import Server


@pytest.fixture(scope="module", name="server")
def _server() -> Iterator[Server]:
    with zkd.testing.server(frontends=1) as server:
        yield server


@pytest.fixture(scope="module", name="app")
def _app(server):
    return login(server, "app")


@pytest.fixture(autouse=True)
def _patient(monkeypatch):
    """A busy machine can pause between two commands of a loop."""
    for module in (actions, runs):
        monkeypatch.setattr(module, "PAUSE_MS", 60_000)


@pytest.fixture(name="undo")
def _undo(server, run_zkd):
    return lambda path, *more: run_zkd("undo", path, server.data_dir, *more)


def login(server, user):
    return server.client(auth_data=[("digest", f"{user}:x")] if user else None)


def command(server, user, write):
    """One command of a script, in a session of its own. Returns its last zxid."""
    client = login(server, user)
    write(client)
    zxid = client.last_zxid
    client.stop()
    return zxid


def configs(app, top, count):
    return [app.create(f"{top}/t{n}/db", b"good", makepath=True) for n in range(count)]


def loop(server, app, top, paths, user="deploy"):
    """A script overwrites znodes while the application writes its status."""
    status, zxids = app.create(f"{top}/status"), []
    for path in paths:
        zxids.append(command(server, user, lambda client, path=path: client.set(path, b"bad")))
        app.set(status, path.encode())
    return zxids


def values(app, paths):
    return {app.get(path)[0] for path in paths}


def advice(text):
    return shlex.split(re.findall(r"warning: .*`zkd (.*)`", text)[0])


def writes_nothing(app, run):
    """Run a command, and return its result if no transaction was written meanwhile."""
    before = app.set("/", b"").mzxid
    result = run()
    assert app.set("/", b"").mzxid == before + 1, result
    return result


def test_the_writes_of_a_login_are_undone_once(server, app, undo):
    paths = configs(app, "/by", 6)
    command(server, "deploy", lambda client: client.set(paths[0], b"better"))
    since = "--since", app.set("/by", b"").mzxid
    loop(server, app, "/by", paths)
    command(server, "other", lambda client: client.set("/by/t0", b"stays"))
    arguments = "/by", "--by", "digest:deploy", *since, "--yes"
    status, text = undo(*arguments)
    assert (status, "warning" in text) == (0, False), text
    assert_facts(text, "6 changes by digest:deploy from 127.0.0.1 (6 sessions)", "6 changed")
    assert_facts(
        text, "the setData of 6 znodes in /by", f"data of {paths[0]}, for example", "- bad"
    )
    assert (app.get(paths[0])[0], values(app, paths[1:])) == (b"better", {b"good"})
    assert (app.get("/by/t0")[0], app.get("/by/status")[0]) == (b"stays", paths[-1].encode())

    app.set(paths[1], b"the application's")
    for more in ((), ("--conflicts", "older")):
        status, text = writes_nothing(app, lambda more=more: undo(*arguments, *more))
        assert (status, text.startswith(f"already undone by {live.user()} at ")) == (0, True), text
    assert app.get_children("/zookeeper") == ["config", "quota"]


@pytest.mark.parametrize(
    "order", [(0, 1, 2, 0), (0, 0, 1, 2), (0, 1, 2, 2, 2), (0, 1, 2) * 3], ids=str
)
def test_a_loop_that_writes_a_znode_again_is_not_left_half_undone(
    server, app, undo, run_zkd, monkeypatch, order
):
    """The second write begins another action, because the first may have been right."""
    monkeypatch.setattr(naming, "PAUSE_MS", 60_000)
    top = "/again" + "".join(map(str, order))
    paths = configs(app, top, 3)
    zxids = loop(server, app, top, [paths[n] for n in order], user=top[1:])
    repeated = max(at for at, n in enumerate(order) if n in order[at + 1 :])
    status, text = undo(top, "--action", ",".join(map(hex, zxids[repeated + 1 :])), "--yes")
    assert (status, values(app, paths) == {b"good"}) == (0, False), text
    assert_facts(text, "a part of a larger action, which set the data of 3 znodes")
    status, text = run_zkd(*advice(text), "--yes")
    assert (status, "warning" in text, values(app, paths)) == (0, False, {b"good"}), text


def test_the_advice_for_a_multi_is_not_a_loop_that_it_repeats(server, app, undo, run_zkd):
    paths, outside = configs(app, "/repeated/in", 3), app.create("/repeated/out", b"good")
    loop(server, app, "/repeated/in", paths, user="repeater")

    def both(client):
        with client.transaction() as multi:
            for path in (paths[-1], outside):
                multi.set_data(path, b"worse")

    zxid = command(server, "repeater", both)
    refused = undo("/repeated/in", "--action", hex(zxid), "--yes")
    assert_fails(refused, "part_of_multi")
    assert run_zkd(*shlex.split(re.findall(r"run `zkd (.*?)`", refused[1])[0]), "--yes")[0] == 0
    assert (values(app, paths), values(app, [outside])) == ({b"bad"}, {b"good"})


def test_a_znode_that_was_overwritten_and_deleted_is_counted_once(server, app, undo):
    paths = configs(app, "/counted", 3)
    since, script = app.last_zxid + 1, login(server, "counted")
    for path in paths:
        script.set(path, b"bad")
    script.delete(paths[0])
    status, text = undo("/counted", "--by", "digest:counted", "--since", hex(since), "--yes")
    assert (status, values(app, paths)) == (0, {b"good"}), text
    assert "the changes of 3 znodes" in text


def test_an_author_is_a_login_an_address_or_a_session(server, app, undo):
    paths = configs(app, "/who", 2)
    since, script = app.last_zxid + 1, login(server, "one")
    script.add_auth("digest", "two:x")
    first, _ = (script.set(path, b"bad").mzxid for path in paths)
    session = f"{script.client_id[0]:#018X}"
    for author in ("digest:one", "digest:two", "digest:one,digest:two", "127.0.0.1", session):
        plan = undo("/who", "--by", author, "--since", since, "--plan", "--json")
        assert report_of(plan)["changed"] == 2, author
    plan = undo("/who", "--by", "digest:one", "--since", "1h", "--until", first, "--plan", "--json")
    assert [one["znodes"] for one in report_of(plan)["left_out"]] == [{"setData": 2}]
    unknown = undo("/who", "--by", "digest:on", "--since", "1h", "--yes")
    assert_fails(unknown, "no_change_recorded", "by digest:one,digest:two from 127.0.0.1")
    assert_fails(undo("/who", "--by", "digest:one"), "usage", "--since")
    assert_fails(undo("/who", "--since", "1h"), "usage", "--by", "--at")


@pytest.mark.parametrize("user", ["deploy", ""])
def test_a_loop_is_one_action_above_the_routine_writes(server, undo, run_zkd, user):
    app, top = login(server, user), f"/loop-{user}"
    paths = configs(app, top, 12)
    zxids = loop(server, app, top, paths, user)
    listed = report_of(undo(top, "--json"))["actions"]
    assert (listed[0]["action"], listed[0]["znodes"]) == (
        f"{zxids[0]:#x}..{zxids[-1]:#x}+",
        {"setData": 12},
    )
    assert [one["routine"] for one in listed] == [False] * (len(listed) - 1) + [True]

    status, text = undo(top, "--action", f"{zxids[0]:#x}..{zxids[-1]:#x}", "--yes")
    assert (status, values(app, paths[:1])) == (0, {b"good"}), text
    assert_facts(text, "a part of a larger action, which set the data of 12 znodes")
    assert "(partly undone by " in undo(top)[1]
    assert run_zkd(*advice(text), "--yes")[0] == 0
    assert (values(app, paths), app.get(f"{top}/status")[0]) == ({b"good"}, paths[-1].encode())
    assert "(undone by " in undo(top)[1]


def test_a_slow_mistake_is_offered_whole(server, app, undo, run_zkd, monkeypatch):
    paths, release = configs(app, "/slow", 6), login(server, "release")
    for blanked, deleted in zip(paths[::2], paths[1::2], strict=True):
        zxid = release.set(blanked, b"").mzxid
        release.delete(deleted)
    monkeypatch.setattr("zkd.ops.restore.actions.PAUSE_MS", -1)  # each pause is too long
    (whole,) = re.findall(r"(?m)^by digest:release .*: together (--action .*)", undo("/slow")[1])
    assert f"{whole}`" in undo("/slow")[1]
    text = undo("/slow", "--action", hex(zxid), "--plan")[1]
    assert_facts(text, "does not undo another action, which deleted 1 znode")
    assert (undo("/slow", *whole.split(), "--yes")[0], values(app, paths)) == (0, {b"good"})


def test_a_lower_path_names_the_rest_of_the_deletion(server, app, undo, run_zkd):
    paths = configs(app, "/part", 4)
    for path in [*paths, *(path.removesuffix("/db") for path in paths), "/part"]:
        command(server, "ops", lambda client, path=path: client.delete(path))
    text = undo("/part/t1/db", "--yes")[1]
    assert_facts(text, "a part of a larger action, which deleted 9 znodes in /part")
    assert run_zkd(*advice(text), "--yes")[0] == 0
    assert values(app, paths) == {b"good"}
    assert "already undone" in undo("/part", "--yes")[1]


def test_a_repeat_leaves_what_the_application_has_done_since(server, app, undo):
    paths = configs(app, "/again", 3)
    command(server, "ops", lambda client: client.delete("/again", recursive=True))
    action = "--action", report_of(undo("/again", "--yes", "--json"))["action"]
    app.delete("/again/t1", recursive=True)
    app.set(paths[0], b"newer")
    report = report_of(writes_nothing(app, lambda: undo("/again", "--yes", "--json")))
    assert (report["already_undone"]["by"], report["conflicts"]) == (live.user(), [])
    for write in (lambda: app.set("/again", b"new"), lambda: app.delete("/again", recursive=True)):
        write()
        refusal = writes_nothing(app, lambda: undo("/again", "--yes"))
        assert_fails(refusal, "action_required", "already undone")
        assert "already undone" in writes_nothing(app, lambda: undo("/again", *action, "-y"))[1]


def test_a_znode_that_was_created_and_deleted_since_returns_only_by_choice(server, app, undo):
    (path,) = configs(app, "/consumed", 1)
    action = "--action", hex(command(server, "ops", lambda client: client.delete(path))), "--yes"
    app.delete(app.create(path, b"consumed"))
    assert_facts(undo(path, *action)[1], f"conflict at {path}: digest:app", "has deleted it")
    assert not app.exists(path)
    assert undo(path, *action, "--take-older", "digest:app")[0] == 0
    assert values(app, [path]) == {b"good"}


def interrupt(undo, arguments, writes):
    with interrupted_after(writes):
        assert "repeat the command" in undo(*arguments)[1]


def test_the_same_command_finishes_an_interrupted_undo(server, app, undo):
    paths = configs(app, "/cut", 4)
    command(server, "ops", lambda client: client.delete("/cut", recursive=True))
    interrupt(undo, ("/cut", "--yes"), 4)
    assert sorted(app.get_children("/cut")) == ["t0", "t1"]
    app.set("/cut", b"newer")
    app.delete("/cut/t0")
    report = report_of(undo("/cut", "--yes", "--json"))
    assert (values(app, paths[1:]), app.get("/cut")[0]) == ({b"good"}, b"newer")
    assert not app.exists("/cut/t0")
    assert report["kept"] == [{"path": paths[0], "reason": "newer"}]
    assert "already undone" in writes_nothing(app, lambda: undo("/cut", "--yes"))[1]


@pytest.mark.parametrize("newer", [None, b"newer"])
def test_an_empty_parent_that_is_half_filled_gets_its_acl(server, app, undo, newer):
    """The application has created the parent again, empty and open."""
    acl = [make_acl("world", "anyone", read=True, write=True, create=True, delete=True)]
    top = app.create("/half-", b"good", acl, sequence=True)
    app.create(f"{top}/old")
    command(server, "ops", lambda client: client.delete(top, recursive=True))
    app.create(f"{top}/new", makepath=True)
    arguments = top, "--by", "digest:ops", "--since", "1d", "--yes"
    interrupt(undo, arguments, 1)
    assert (app.get(top)[0], app.get_acls(top)[0]) == (b"good", OPEN_ACL_UNSAFE)
    if newer:
        app.set(top, newer)
    assert report_of(undo(*arguments, "--json"))["kept"] == []
    assert (app.get(top)[0], app.get_acls(top)[0]) == (newer or b"good", acl)


def test_an_interrupted_choice_for_an_empty_znode_is_finished(server, app, undo):
    path = app.create("/chosen", b"good", READ_ACL_UNSAFE)
    zxid = command(server, "ops", lambda client: client.delete(path))
    arguments = app.create(path), "--action", hex(zxid), "--yes"
    assert undo(*arguments)[0] == 0
    interrupt(undo, (*arguments, "--conflicts", "older"), 1)
    assert undo(*arguments, "--conflicts", "older")[0] == 0
    assert (app.get(path)[0], app.get_acls(path)[0]) == (b"good", READ_ACL_UNSAFE)


def test_an_ancestor_that_was_returned_and_deleted_stays_away(server, app, undo):
    (path,) = configs(app, "/above", 1)
    action = "--action", hex(command(server, "ops", lambda client: client.delete(path))), "--yes"
    app.delete("/above/t0")
    interrupt(undo, (path, *action), 1)
    app.delete("/above/t0")
    assert report_of(undo(path, *action, "--json"))["kept"] == [{"path": path, "reason": "newer"}]
    assert not app.exists("/above/t0")


def test_a_lost_ephemeral_does_not_bring_a_deleted_ancestor_back(server, app, undo):
    app.create("/locks/a/lock", ephemeral=True, makepath=True)
    command(server, "ops", lambda client: client.delete("/locks", recursive=True))
    interrupt(undo, ("/locks", "--yes"), 1)
    app.delete("/locks")
    assert (undo("/locks", "--yes")[0], app.exists("/locks")) == (0, None)


def test_an_undo_without_writes_is_done_once_it_is_confirmed(server, app, undo):
    zxid = command(server, "ops", lambda client: client.create("/idle"))
    app.create("/idle/child")
    arguments = "/idle", "--action", hex(zxid)
    for more in ((), ("--yes",)):
        assert "undid action" in undo(*arguments, *more)[1]
    app.delete("/idle/child")
    assert "already undone" in writes_nothing(app, lambda: undo(*arguments, "--yes"))[1]


def test_a_write_after_the_finished_undo_makes_no_new_conflict(server, app, undo):
    app.create("/anew")
    for name in ("a", "b"):
        command(server, "ops", lambda client, name=name: client.create(f"/anew/{name}"))
    app.delete("/anew/a")
    arguments = "/anew", "--by", "digest:ops", "--since", "1d", "--yes"
    assert (undo(*arguments)[0], app.get_children("/anew")) == (0, [])
    app.create("/anew/a", b"the application's")
    repeat = writes_nothing(app, lambda: undo(*arguments, "--conflicts", "older"))
    assert "already undone" in repeat[1]


def test_an_age_that_has_passed_the_mistake_still_finishes_it(server, app, undo, monkeypatch):
    paths = configs(app, "/aged", 4)
    loop(server, app, "/aged", paths, "aged")
    arguments = "/aged", "--by", "digest:aged", "--since", "10m", "--yes"
    interrupt(undo, arguments, 1)
    wider = "/aged", "--by", "digest:aged", "--since", app.set("/aged", b"").mzxid, "--yes"
    assert_fails(undo(*wider), "no_change_recorded")
    by_author, now = naming.by_author, Moment(time_ms=app.set("/aged", b"").mtime)
    monkeypatch.setattr(naming, "by_author", lambda *given: by_author(*given[:3], now, Moment()))
    assert (undo(*arguments)[0], values(app, paths)) == (0, {b"good"})
    assert "already undone" in undo(*arguments)[1]


def test_a_repeat_leaves_the_authors_corrected_write(server, app, undo, run_zkd):
    paths = configs(app, "/fixed", 2)
    loop(server, app, "/fixed", paths, "fixer")
    arguments = "/fixed", "--by", "digest:fixer", "--since", "10m", "--yes"
    assert undo(*arguments)[0] == 0
    zxid = command(server, "fixer", lambda client: client.set(paths[0], b"fixed"))
    refusal = writes_nothing(app, lambda: undo(*arguments))
    assert_fails(refusal, "action_required", "already undone", f"--action digest:fixer@{zxid:#x}`")


def test_a_rough_time_does_not_remove_what_a_good_job_has_created(server, app, undo, monkeypatch):
    command(server, "ci", lambda client: configs(client, "/jobs", 2))
    zxid = command(server, "ci", lambda client: client.set("/jobs/t0/db", b"bad"))
    monkeypatch.setattr(naming, "PAUSE_MS", -1)  # the jobs were apart
    refusal = undo("/jobs", "--by", "digest:ci", "--since", "10m", "--yes")
    assert_fails(refusal, "action_required", f"--action {zxid:#x}`", "--action digest:ci@")
    assert app.exists("/jobs/t1/db")


def test_the_reversal_of_an_undo_includes_its_interrupted_run(server, app, undo, run_zkd):
    configs(app, "/twice", 4)
    command(server, "ops", lambda client: client.delete("/twice", recursive=True))
    interrupt(undo, ("/twice", "--yes"), 4)
    printed = report_of(undo("/twice", "--yes", "--json"))["undo"]
    assert (run_zkd(*shlex.split(printed)[1:])[0], app.exists("/twice")) == (0, None)


def test_a_mark_covers_only_what_was_undone(server, app, undo):
    paths, script = configs(app, "/ends", 3), login(server, "ops")
    first, _, last = (hex(script.set(path, b"bad").mzxid) for path in paths)
    for name in (f"{first},{last}", f"{first}..{last}"):
        assert "undid" in undo("/ends", "--action", name, "--yes")[1]
    assert values(app, paths) == {b"good"}


def test_an_undo_with_unknown_authors_is_not_finished(server, app, undo, monkeypatch):
    paths = configs(app, "/unknown", 3)
    zxids = loop(server, app, "/unknown", paths, "hidden")
    arguments = "/unknown", "--by", "digest:hidden", "--since", "10m", "--yes", "--json"

    def without_one(_, changes):
        for change in (one for one in changes if one.zxid == zxids[1]):
            change.caller, change.author_unknown = None, Reason("no_answer", "No answer.")
        return changes

    with monkeypatch.context() as patch:
        patch.setattr(reading.HistoryReader, "completed", without_one)
        report = report_of(undo(*arguments))
    assert (report["changed"], report["exact"]) == (2, False)
    assert (undo(*arguments)[0], values(app, paths)) == (0, {b"good"})


def test_an_interrupted_undo_does_not_answer_for_a_new_deletion(server, app, undo):
    paths = configs(app, "/anew", 3)
    command(server, "ops", lambda client: client.delete("/anew", recursive=True))
    name = report_of(undo("/anew", "--plan", "--json"))["action"]
    interrupt(undo, ("/anew", "--yes"), 2)
    assert undo("/", "--action", name, "--yes")[0] == 0
    zxid = command(server, "bob", lambda client: client.delete("/anew", recursive=True))
    assert_fails(undo("/anew", "--yes"), "action_required", f"..{zxid:#x}`")
    assert not app.exists(paths[0])


def test_a_loops_name_leaves_out_an_application_that_connected_meanwhile(server, app, undo):
    paths, status = configs(app, "/mixed", 9), app.create("/mixed/status")
    late = login(server, "")
    for number, path in enumerate(paths):
        command(server, "", lambda client, path=path: client.set(path, b"bad"))
        if number > 3:
            late.set(status, b"up")
    name = report_of(undo("/mixed", "--json"))["actions"][0]["action"]
    assert undo("/mixed", "--action", name, "--yes")[0] == 0
    assert (values(app, paths), values(app, [status])) == ({b"good"}, {b"up"})


def test_a_single_delete_before_a_deleteall_stays(server, app, undo):
    old, kept = configs(app, "/single", 2)
    command(server, "", lambda client: client.delete(old))
    command(server, "", lambda client: client.delete("/single", recursive=True))
    assert_facts(undo("/single", "--yes")[1], "undid", "a part of a larger action")
    assert (app.exists(old), values(app, [kept])) == (None, {b"good"})


def test_time_does_not_make_an_applications_write_the_mistake(server, app, undo, monkeypatch):
    monkeypatch.setattr(finding, "REPEAT_MS", -1)
    configs(app, "/late", 2)
    command(server, "ops", lambda client: client.delete("/late", recursive=True))
    app.set(app.create("/late"), b"up")
    assert_fails(undo("/late", "--yes"), "action_required", "deleted 5 znodes")


def test_a_lost_terminal_does_not_end_the_writes(server, app, undo, monkeypatch):
    paths = configs(app, "/hangup", 1)
    command(server, "ops", lambda client: client.delete("/hangup", recursive=True))
    write, handlers = live.write, []
    monkeypatch.setattr(
        live, "write", lambda *given: (handlers.append(signal.getsignal(1)), write(*given))
    )
    assert (undo("/hangup", "--yes")[0], values(app, paths)) == (0, {b"good"})
    assert handlers == [signal.SIG_IGN]


@pytest.mark.parametrize("way_back", ["undo", "undo --at", "restore"])
def test_a_mistake_that_was_put_back_can_be_undone_again(server, app, undo, run_zkd, way_back):
    (path,) = configs(app, "/back-" + way_back.replace(" ", ""), 1)
    zxid = command(server, "ops", lambda client: client.set(path, b"bad"))
    printed = shlex.split(report_of(undo(path, "--yes", "--json"))["undo"])[1:]
    commands = {
        "undo": printed,
        "undo --at": ("undo", path, server.data_dir, "--at", zxid, "--yes"),
        "restore": ("restore", "--data", server.data_dir, "--path", path, "--at", zxid),
    }
    assert (run_zkd(*commands[way_back])[0], values(app, [path])) == (0, {b"bad"})
    assert (undo(path, "--yes")[0], values(app, [path])) == (0, {b"good"})


def test_an_undo_is_no_conflict_for_an_earlier_action(server, app, undo):
    (path,) = configs(app, "/stacked", 1)
    zxid = command(server, "ops", lambda client: client.set_acls(path, READ_ACL_UNSAFE))
    command(server, "ops", lambda client: client.delete("/stacked", recursive=True))
    assert undo("/stacked", "--yes")[0] == 0
    assert report_of(undo(path, "--action", hex(zxid), "--yes", "--json"))["conflicts"] == []
    assert app.get_acls(path)[0] == OPEN_ACL_UNSAFE


def test_a_client_cannot_forge_a_mark(app):
    with pytest.raises(InvalidACLError):
        app.create("/zookeeper/undo-1", b"{}", [make_acl("zkd undo", "")])


def test_conflicts_name_their_authors_and_fit_on_a_screen(server, app, undo, run_zkd):
    paths = configs(app, "/tired", 30)
    states = [app.create(f"/tired/status/{n}", makepath=True) for n in range(30)]
    for _ in range(9):
        login(server, "holder").create("/tired/lock-", ephemeral=True, sequence=True)
    command(server, "ops", lambda client: client.delete("/tired", recursive=True))
    for path in states:
        app.create(path, b"up", makepath=True)
    for path in paths[:2]:
        command(
            server, "bob", lambda client, path=path: client.create(path, b"typo", makepath=True)
        )
    arguments = "/tired", "--by", "digest:ops", "--since", "10m"
    outputs = [undo("/tired")[1], undo(*arguments)[1], text := undo(*arguments, "--yes")[1]]
    assert max(len(output.splitlines()) for output in outputs) <= 40, outputs
    assert re.findall(r"conflict at (\S+): digest:bob from", text) == paths[:2]
    assert text.count("conflict at") == 2
    assert_facts(text, "30 conflicts with routine writes by digest:app", "kept 30 znodes")
    (advised,) = re.findall(r"instead: zkd (.*)", text)
    assert run_zkd(*shlex.split(advised), "--yes")[0] == 0
    assert (values(app, paths), values(app, states)) == ({b"good"}, {b"up"})
    app.set(paths[0], b"newer")
    writes_nothing(app, lambda: run_zkd(*shlex.split(advised), "--yes"))


@pytest.mark.parametrize("kind", ["action", "time"])
def test_a_plan_holds_while_the_application_keeps_writing(server, app, monkeypatch, kind):
    (path,) = configs(app, f"/busy-{kind}", 1)
    zxid = command(server, "ops", lambda client: client.set(path, b"bad"))
    app.set(path, b"newer")
    options = ("--action", hex(zxid), "--conflicts", "older")
    arguments = path, *(options if kind == "action" else ("--before", zxid))

    def confirm_after(write):
        return answering_on_terminal(monkeypatch, server, "y", *arguments, meanwhile=write)

    unseen = confirm_after(lambda: command(server, "bob", lambda client: client.set(path, b"his")))
    assert_fails(unseen, "concurrent_writes")
    app.set(path, b"newer")
    assert confirm_after(lambda: app.set(path, b"newest"))[0] == 0
    assert values(app, [path]) == {b"good"}


def test_every_member_knows_the_authors_and_the_undo(run_zkd):
    with Ensemble(3) as ensemble:
        one, two, three = ensemble.servers.values()
        app = login(one, "app")
        for member in (two, three):  # a member's history may begin after it has joined
            until(lambda member=member: run_zkd("show", "/", member.data_dir)[0] == 0)
        paths = configs(app, "/members", 4)
        loop(one, app, "/members", paths)
        arguments = "--by", "digest:deploy", "--since", "10m", "--yes"
        login(two, "").sync("/")
        status, text = run_zkd("undo", "/members", two.data_dir, *arguments)
        app.sync("/")
        assert (status, values(app, paths)) == (0, {b"good"}), text
        login(three, "").sync("/")
        assert "already undone" in run_zkd("undo", "/members", three.data_dir, *arguments)[1]


def test_an_undo_by_author_does_not_decode_an_applications_writes(server, app, undo, monkeypatch):
    """The application writes before, during and after the mistake. Its write to a znode of the
    mistake must survive."""
    paths, script = configs(app, "/busy", 3), login(server, "slow")
    app.create("/busy/beat")
    for path in paths:
        script.set(path, b"bad")
        beats = [app.set_async("/busy/beat", b"") for _ in range(100)]
        beats[-1].get()
        if path == paths[0]:
            app.set(paths[1], b"newer")
    decoded = []

    def counted(transaction):
        found = changes(transaction)
        decoded.extend(one.path for one in found)
        return found

    for module in ("changes", "scanning"):
        monkeypatch.setattr(f"zkd.ops.archive.{module}.changes", counted)
    assert undo("/busy", "--by", "digest:slow", "--since", "10m", "--yes")[0] == 0
    assert [app.get(path)[0] for path in paths] == [b"good", b"newer", b"good"]
    assert paths[0] in decoded
    assert "/busy/beat" not in decoded
