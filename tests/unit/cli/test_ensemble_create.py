"""`zkd ensemble create`, and `zkd ensemble install` without a start."""

from __future__ import annotations

import datetime
import json
import os
import pwd
import re
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.harness.errors import assert_error, assert_facts
from tests.harness.plugins import PluginFolder
from zkd import cli, testing
from zkd.base.errors import OperatorError
from zkd.base.sasl import users
from zkd.config import load
from zkd.config.tls import authority
from zkd.config.tls.examine import names_of
from zkd.ops.client.server_status import ServerStatus
from zkd.ops.diagnosis.config_check import loopback_findings
from zkd.ops.ensemble.secured import installation, old_data, separation, texts
from zkd.tree import acl

pytestmark = pytest.mark.system


@pytest.fixture
def run(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)

    def run(*words, status=0):
        found = cli.main(["ensemble", *map(str, words)])
        said = "".join(capsys.readouterr())
        assert found == status, said
        return said

    return run


def contents(directory):
    return {str(path): path.read_bytes() for path in Path(directory).rglob("*") if path.is_file()}


def members_in(path):
    found = texts.membership(Path(path).read_text()).servers
    return {number: (line.addresses[0].host, line.role) for number, line in found.items()}


def test_secrets_are_private_and_not_printed(run):
    said = run("create", "main", "zk1", "zk2", "zk3", "--user", "app")
    assert "warning" not in said
    for path in Path("main").rglob("*"):
        assert path.stat().st_mode & 0o777 == (0o700 if path.is_dir() else 0o600)
    for name in ("operator.password", "session.key", "users/app/app.password"):
        assert Path("main", name).read_text().strip() not in said
    files = contents("main")
    assert [name for name, data in files.items() if files["main/ca.key"] in data] == ["main/ca.key"]
    password = files["main/operator.password"].strip()
    assert not any(password in data for data in contents("main/users").values())


def default_acls(path="main/installed/1/conf/zoo.cfg"):
    return {one.path: acl.parse(one.acl)[0][1:] for one in load(Path(path)).default_acls}


def test_default_acls_follow_the_users_and_yield_to_the_operators_own(run):
    install = ("install", "main/127.0.0.1", "--start", "no")
    first = ["a.b", "a_b", "A_b", "n" * 64]
    run("create", "main", "127.0.0.1", *(f"--user={user}" for user in first))
    run(*install)
    run("create", "main", "--user", "later")
    assert "kept" not in run(*install)
    expected = {"/": ("auth", "")} | {f"/{user}": ("sasl", user) for user in (*first, "later")}
    assert default_acls() == expected
    for settings, changed in (
        ("acl.default.own.path=/later\nacl.default.own.acl=sasl:x:r", {"/later": ("sasl", "x")}),
        ("acl.default.creator.acl=world:anyone:cdrwa", {"/": ("world", "anyone")}),
    ):
        Path("more.cfg").write_text(settings)
        run("create", "main", "--settings", "more.cfg")
        run(*install, "--replace-settings")
        assert default_acls() == expected | changed


def test_an_older_ensemble_gets_no_default_acls(run, monkeypatch):
    with monkeypatch.context() as older:
        older.setattr(separation, "EMPTY_BLOCK", "")
        run("create", "main", "127.0.0.1", "--user", "app")
        run("install", "main/127.0.0.1", "--start", "no")
    run("create", "main", "127.0.0.2", "--user", "later")
    run("install", "main/127.0.0.1", "--start", "no")
    assert not any(b"acl.default" in data for data in contents("main").values())


def test_addresses_observers_and_letter_case(run):
    hosts = ["ZK1.Example.com.", "192.0.2.2", "[2001:DB8:0::3]"]
    result = json.loads(run("create", "main", *hosts, "--observer", "far", "--json"))
    assert "scp -qr main/2001:db8::3 '[2001:db8::3]:'" in result["next"]
    assert members_in("main/far/zoo.cfg") == {
        1: ("zk1.example.com", "participant"),
        2: ("192.0.2.2", "participant"),
        3: ("2001:db8::3", "participant"),
        4: ("far", "observer"),
    }
    assert "192.0.2.2:2281,[2001:db8::3]:2281,far:2281" in Path("main/profile").read_text()
    made = authority.read_identity(Path("main/192.0.2.2/server.pem").read_bytes())
    assert names_of(made.certificate) == [("IP Address", "192.0.2.2")]


@pytest.mark.parametrize(
    ("words", "code", "fact"),
    [
        (["zk1", "ZK1"], "duplicate_name", "zk1"),
        (["zk1", "--observer", "zk1"], "duplicate_name", "zk1"),
        (["zk1,zk2"], "invalid_address", "'zk1,zk2'"),
        (["zk1:2181"], "invalid_address", "--client-port"),
        (["../zk1"], "invalid_address", "'../zk1'"),
        (["zk\n1"], "invalid_address", "zk"),
        (["10.0.0.256"], "invalid_address", "10.0.0.256"),
        (["a" * 64], "invalid_address", "a" * 64),
        (["0.0.0.0"], "invalid_address", "0.0.0.0"),
        (["profile"], "reserved_name", "'profile'"),
        (["zk1", "localhost"], "loopback_address", "localhost"),
        (["127.0.0.1", "localhost"], "duplicate_address", "127.0.0.2"),
        (["127.0.0.1", "127.0.0.2", "--data-dir", "/data"], "conflicting_keys", "{id}"),
        (["--observer", "zk1"], "missing_key", "HOST"),
        (["zk1", "--user", "operator"], "reserved_name", "operator"),
        (["zk1", "--user", "a/b"], "invalid_value", "'a/b'"),
        (["zk1", "--client-port", "7000"], "port_in_use", 7000),
        (["zk1", "--data-dir", "data"], "relative_path", "--data-dir"),
        (["zk1", "--set", "tikTime=5"], "unknown_key", "tikTime"),
        (["zk1", "--set", "server.9=a:1:2"], "reserved_key", "server.9"),
        ([f"zk{number}" for number in range(256)], "invalid_value", 255),
    ],
)
def test_mistakes_write_nothing(tmp_path, capsys, words, code, fact):
    assert cli.main(["ensemble", "create", str(tmp_path / "main"), *words]) in (1, 2)
    assert_error(capsys.readouterr().err, code, fact)
    assert not list(tmp_path.iterdir())


def test_an_even_number_and_a_lower_grade_are_warned_of(run):
    said = run("create", "main", "a", "b", "c", "d", "--set", "audit.enable=false")
    assert_facts(said, "warning:", 4, 3)
    assert "grade B: audit.enable" in said


def test_a_directory_with_other_files_is_refused(run):
    Path("main").mkdir()
    Path("main/notes").touch()
    assert_error(run("create", "main", "zk1", status=2), "file_exists", "template.cfg")


def test_a_later_run_adds_only_the_new_members(run):
    run("create", "main", "zk1", "zk2", "zk3", "--quorum-port", "2999")
    before = contents("main")
    assert "main/zk1" not in run("create", "main", "zk1", "zk2", "zk3")
    assert_error(
        run("create", "main", "zk4", "--set=a=b", status=2), "usage", "--set", "--settings"
    )
    assert contents("main") == before
    said = run("create", "main", "zk1", "zk2", "zk3", "zk4", "zk5")
    assert "zkd ensemble add 5=zk5:2999:3888 --profile main/profile" in said
    after = contents("main")
    assert [name for name in before if before[name] != after[name]] == ["main/template.cfg"]
    assert after["main/zk4/session.key"] == after["main/zk1/session.key"]
    assert b"zk4:7000" in after["main/prometheus/zk4.yml"]
    first = members_in("main/zk1/zoo.cfg")
    assert members_in("main/zk5/zoo.cfg") == first | {5: ("zk5", "observer")}


def test_a_later_run_needs_the_ca_key(run):
    run("create", "main", "zk1")
    Path("main/ca.key").unlink()
    before = contents("main")
    assert_error(run("create", "main", "zk2", status=2), "not_found", "main/ca.key")
    assert contents("main") == before


def test_a_later_run_needs_a_valid_ca_with_its_own_key(run, monkeypatch):
    run("create", "main", "zk1")
    run("create", "other", "zk1")
    before = contents("main")
    with monkeypatch.context() as clock:
        late = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=4000)
        clock.setattr("zkd.config.tls.authority.now", lambda: late)
        assert_error(run("create", "main", "zk2", status=2), "expired", "ca.pem")
    assert contents("main") == before
    Path("other/ca.key").replace("main/ca.key")
    assert_error(run("create", "main", "zk2", status=2), "key_mismatch", "main/ca.key")


def test_a_renewal_is_verified_with_the_ca_that_a_member_gets(run, capsys):
    run("create", "main", "zk1")
    run("create", "other", "zk1")
    Path("other/ca.pem").replace("main/zk1/ca.pem")
    before = contents("main")
    assert cli.main(["tls", "renew", "main", "--within", "400"]) == 2
    assert_error(capsys.readouterr().err, "untrusted", "main/zk1/ca.pem")
    assert contents("main") == before


def test_config_check_of_a_member_has_no_empty_place_and_can_be_quiet(run, member, capsys):
    run("install", member, "--start", "no")
    assert cli.main(["config", "check", "etc/zoo.cfg"]) == 0
    whole = capsys.readouterr().out
    assert "server.1: 127.0.0.1" in whole
    assert "()" not in whole
    assert cli.main(["config", "check", "--quiet", "etc/zoo.cfg"]) == 0
    quiet = capsys.readouterr().out
    assert "server.1: 127.0.0.1" not in quiet
    assert quiet.splitlines()[-1] == whole.splitlines()[-1]


@pytest.fixture
def member(run, tmp_path):
    """The directory of a member that is installed into `etc` and `data`."""
    places = ("--config-dir", tmp_path / "etc", "--data-dir", tmp_path / "data")
    run("create", "main", "127.0.0.1", *places)
    return Path("main/127.0.0.1")


def test_an_installation_keeps_old_files_and_can_be_repeated(run, member):
    Path("etc").mkdir()
    Path("etc/zoo.cfg").write_text("clientPort=2181\n")
    assert "Grade A" in run("install", member, "--start", "no")
    assert Path("etc/zoo.cfg.old.1").read_text() == "clientPort=2181\n"
    assert load("etc/zoo.cfg").my_id == 1
    with Path("etc/zoo.cfg").open("a") as file:
        file.write("frontends=2\n")
    before = contents(".")
    assert "wrote" not in run("install", member, "--start", "no")
    assert contents(".") == before


@pytest.mark.parametrize(("days", "code"), [(2, "not_yet_valid"), (-400, "expired")])
def test_a_certificate_from_a_wrong_clock_is_refused_until_it_is_renewed(
    run, member, monkeypatch, days, code
):
    run("install", member, "--start", "no")
    before = contents("etc")
    wrong = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days)
    with monkeypatch.context() as clock:
        clock.setattr("zkd.config.tls.authority.now", lambda: wrong)
        clock.setattr("zkd.config.tls.ca_directory.dates", lambda *_: [])  # as with an older CA
        assert cli.main(["tls", "renew", "main", "--within", "1000"]) == 0
    assert_error(run("install", member, "--start", "no", status=2), code, "server.pem", "UTC")
    assert contents("etc") == before
    assert cli.main(["tls", "renew", "main"]) == 0
    assert "etc/server.pem" in run("install", member, "--start", "no")


def test_a_server_that_exits_is_quoted_with_its_whole_error(run, member, monkeypatch):
    def start_process(config, log, user):
        error = OperatorError("WHAT", "WHERE", "see docs/repair.md", code="port_in_use")
        log.write_text(f"{cli.explain(error)}\n")
        return SimpleNamespace(pid=1, poll=lambda: 2)

    monkeypatch.setattr(installation, "start_process", start_process)
    monkeypatch.setattr(installation, "inquire", lambda address, *_: ServerStatus(address))
    said = run("install", member, "--start", "background", status=2)
    assert_error(said, "port_in_use", "WHAT", "WHERE", "docs/repair.md")


def test_a_damaged_certificate_replaces_no_good_one(run, member):
    run("install", member, "--start", "no")
    before = contents("etc")
    (member / "server.pem").write_bytes((member / "server.pem").read_bytes()[:-200])
    assert "server.pem" in run("install", member, "--start", "no", status=2)
    assert contents("etc") == before


def test_an_old_copy_names_the_users_that_it_brings_back(run, member):
    run("create", "main", "--user", "gone")
    shutil.copytree(member, "old")
    assert cli.main(["users", "remove", "main/users.yaml", "gone"]) == 0
    run("create", "main")
    run("install", member, "--start", "no")
    (added,) = re.findall(r".*\bgone$", run("install", "old", "--start", "no"), re.MULTILINE)
    (removed,) = re.findall(r".*\bgone$", run("install", member, "--start", "no"), re.MULTILINE)
    assert added != removed


def test_a_changed_password_of_the_operator_locks_nobody_out(run, member):
    run("install", member, "--start", "no")
    before = contents("etc")
    logins = users.document(Path("main/users.yaml"))
    logins["clients"]["operator"] = users.hashed("operator", "clients", "changed")
    users.write(Path("main/users.yaml"), logins)
    run("create", "main")
    assert "operator.password" in run("install", member, "--start", "no", status=2)
    assert contents("etc") == before
    Path("main/operator.password").write_text("changed\n")
    assert f"updated {member}/operator.password" in run("create", "main")
    run("install", member, "--start", "no")
    assert Path("etc/operator.password").read_text() == "changed\n"


def test_the_directory_of_the_whole_ensemble_is_not_installed(run, member):
    assert "DIRECTORY/HOST" in run("install", member.parent, status=2)


def test_a_link_of_another_user_is_not_followed(run, member, monkeypatch):
    """Root would give the link's target, with all its files, to the server's user."""
    Path("target").mkdir()
    Path("data").symlink_to("target")
    if os.geteuid() == 0:
        os.lchown("data", 4321, -1)
    else:
        monkeypatch.setattr(os, "geteuid", lambda: 4321)
    assert_error(run("install", member, "--start", "no", status=2), "wrong_owner", "chown -h")
    assert not list(Path("target").iterdir())


@pytest.mark.parametrize("name", ["data", "etc/ca.pem"])
def test_a_link_that_appears_during_the_installation_is_not_followed(
    run, tmp_path, monkeypatch, name
):
    run("create", "main", "zk1", "--config-dir", tmp_path / "etc", "--data-dir", tmp_path / "data")
    Path("etc").mkdir()
    target = tmp_path / "target"
    target.mkdir() if name == "data" else shutil.copy("main/ca.pem", target)
    is_root = os.geteuid() == 0
    user = pwd.getpwnam("nobody") if is_root else pwd.getpwuid(os.geteuid())
    monkeypatch.setattr(installation, "service_user", lambda create: user)

    def after_the_check(member):
        Path(name).symlink_to(target)
        if is_root:
            os.lchown(name, user.pw_uid, -1)
        else:
            monkeypatch.setattr(os, "geteuid", lambda: 4321)

    monkeypatch.setattr(old_data, "refuse_used", after_the_check)
    before = target.stat()
    assert_error(run("install", "main/zk1", "--start", "no", status=2), "wrong_owner", "chown -h")
    assert target.stat().st_ctime_ns == before.st_ctime_ns


def test_an_own_link_is_followed(run, member):
    Path("disk/zkd").mkdir(parents=True)
    Path("volume").symlink_to(Path("disk").absolute())
    Path("data").symlink_to("volume/zkd")
    run("install", member, "--start", "no")
    assert Path("disk/zkd/myid").read_text() == "1\n"


def test_a_data_directory_with_unrelated_files_is_not_taken_over(run, tmp_path, monkeypatch):
    monkeypatch.setattr(installation, "service_user", lambda create: pwd.getpwuid(os.geteuid()))
    run("create", "main", "zk1", "--config-dir", tmp_path / "etc", "--data-dir", tmp_path / "data")
    member = "main/zk1"
    Path("data/lost+found").mkdir(parents=True)
    Path("data/postgresql").mkdir()
    assert "postgresql" in run("install", member, "--start", "no", "--empty", status=2)
    Path("data/postgresql").rmdir()
    assert "Grade A" in run("install", member, "--start", "no")


def test_only_empty_data_are_moved_aside_unasked(run, member):
    with testing.server() as server:
        server.client()
        server.stop()
        shutil.copytree(server.data_dir, "empty", ignore=shutil.ignore_patterns("*sockets*"))
        server.start()
        server.client().create("/used")
        server.stop()
        shutil.copytree(server.data_dir, "data", ignore=shutil.ignore_patterns("*sockets*"))
    Path("data").rename("elsewhere")
    Path("etc").mkdir()
    Path("etc/zoo.cfg").write_text(f"dataDir={Path('elsewhere').absolute()}\nclientPort=1\n")
    assert "elsewhere" in run("install", member, "--start", "no", status=2), "another server's"
    shutil.rmtree("etc")
    Path("elsewhere").rename("data")
    assert_error(run("install", member, "--start", "no", status=2), "data_exists", "--empty")
    assert not Path("etc").exists()
    assert not Path("data/myid").exists()
    assert "data/replaced-" in run("install", member, "--start", "no", "--empty")
    for name in ("etc", "data"):
        shutil.rmtree(name)
    Path("empty").rename("data")
    assert "data/replaced-" in run("install", member, "--start", "no")
    assert not list(Path("data").glob("*.db"))


@pytest.mark.parametrize(
    ("own", "other", "setting", "warns"),
    [
        ("127.0.1.1", "192.0.2.2", "false", True),
        ("127.0.1.1", "192.0.2.2", "true", False),
        ("127.0.1.1", "127.0.0.2", "false", False),
        ("192.0.2.1", "192.0.2.2", "false", False),
    ],
)
def test_an_own_name_on_loopback_is_warned_of(run, tmp_path, own, other, setting, warns):
    run("create", "main", "zk1", "zk2", "zk3")
    assert texts.values(Path("main/zk1/zoo.cfg").read_text())["quorumListenOnAllIPs"] == "true"
    overrides = {"dataDir": str(tmp_path / "main/zk1"), "quorumListenOnAllIPs": setting}
    config = load("main/zk1/zoo.cfg", overrides)
    found = list(loopback_findings(config, lambda host: [own if host == "zk1" else other]))
    assert [one.key for one in found] == ["server.1"] * warns


# -- --settings ------------------------------------------------------------------------------------

__all__ = ["run"]

PLUGIN = """
    from zkd.plugins.api import AuthProvider, Setting, hookimpl

    zkd_settings = [
        Setting("url", "The server.", required=True),
        Setting("ca", "Its CA.", "file"),
        Setting("password", "Our password.", secret=True),
    ]

    class Staff(AuthProvider):
        scheme = "staff"

        def authenticate(self, data, origin):
            return []

        def is_valid(self, acl_id):
            return True

    @hookimpl
    def zkd_auth_providers(config):
        return [Staff()]
"""
RECIPE = """\
    plugin.auth.staff.url=staff://cn=a\\\\,b/{user}
    plugin.auth.staff.ca=/etc/zkd/staff-ca.pem
    plugin.auth.staff.password.file=/etc/zkd/staff-password
    role.monitor=staff:@ops
"""


@pytest.fixture
def create(run, tmp_path):
    """Writes the settings, and creates or updates a member that is installed into `etc`."""
    Path("company").mkdir()
    Path("company/staff-ca.pem").write_text("their CA\n")
    Path("company/staff-password").write_text("our secret\n")

    def create(text=RECIPE, *words, status=0):
        Path("company/logins.cfg").write_text(text)
        if not Path("main").exists():
            words = (*words, "127.0.0.1", "--config-dir", tmp_path / "etc{id}")
            words += ("--data-dir", tmp_path / "data{id}")
        return run("create", "main", "--settings", "company/logins.cfg", *words, status=status)

    return create


@pytest.fixture
def plugin(tmp_path, monkeypatch):
    (tmp_path / "site").mkdir()
    PluginFolder(tmp_path / "site").add("auth.staff", PLUGIN)
    monkeypatch.syspath_prepend(tmp_path / "site")


@pytest.fixture
def install(run):
    def install(*words, host="127.0.0.1", status=0):
        said = run("install", f"main/{host}", "--start", "no", *words, status=status)
        return " ".join(said.split())

    return install


@pytest.mark.parametrize(
    ("line", "status"),
    [
        ("superUser.ann=ann", 0),
        ("plugin.auth.staff.url=staff://a", 0),
        ("jute.maxbuffer=8388608", 0),
        ("tickTime=500", 2),
        ("plugin.auth.staff.ca=/etc/zkd/staff-ca.pem", 2),
    ],
)
def test_a_comment_after_a_value_is_reported_as_in_zoo_cfg(create, line, status):
    key = line.partition("=")[0]
    for _ in ("a new ensemble", "an existing ensemble"):
        said = create(f"{line} # for Ann\n", "--json", status=status)
        if status:
            assert_error(said, "comment_in_value", key)
        else:
            assert [key in warning for warning in json.loads(said)["warnings"]].count(True) == 1
        assert key not in create(f"{line}\n")


def test_a_recipe_and_its_files_reach_present_and_later_members(run, create, plugin, install):
    assert "grade" not in create()
    shutil.rmtree("company")
    run("create", "main", "127.0.0.2")
    assert cli.main(["tls", "renew", "main", "--within", "1000"]) == 0
    for path in Path("main").rglob("*"):
        assert path.stat().st_mode & 0o777 == (0o700 if path.is_dir() else 0o600)
    for number in (1, 2):
        said = install(host=f"127.0.0.{number}")
        assert said.endswith("Grade A")
        assert "warning" not in said
        config = load(f"etc{number}/zoo.cfg")
        secret = Path(config.raw["plugin.auth.staff.password.file"])
        assert secret == Path(f"etc{number}/staff-password").absolute()
        assert (secret.read_text(), secret.stat().st_mode & 0o777) == ("our secret\n", 0o600)
        assert config.raw["plugin.auth.staff.url"] == "staff://cn=a\\,b/{user}"
        assert config.enforce_auth_schemes == ("sasl", "staff")
        assert not config.session_require_client_sasl_auth
        assert config.client_tls.client_auth == "want"


@pytest.mark.parametrize(
    ("line", "code", "fact"),
    [
        ("plugin.auth.staff.key=/etc/zkd/absent", "not_found", "company/absent"),
        ("role.monitor=staff:@more", "duplicate_key", "role.monitor"),
        ("role.admin=everyone", "invalid_value", "SCHEME:ID"),
        ("rol.admin=staff:a", "unknown_key", "rol.admin"),
        ("server.7=a:1:2", "reserved_key", "server.7"),
        ("dataDir=/data", "reserved_key", "dataDir"),
        ("role.admin=staff:a\\nskipACL=yes", "invalid_syntax", "KEY=VALUE"),
        ("plugin.auth.staff.key=/etc/zkd/ca.pem", "reserved_name", "ca.pem"),
    ],
)
def test_a_mistake_in_the_file_writes_nothing(create, line, code, fact):
    Path("company/ca.pem").touch()
    assert_error(create(f"{RECIPE}{line}\n", status=2), code, fact)
    assert not Path("main").exists()
    create()
    before = contents("main")
    create(f"{RECIPE}{line}\n", status=2)
    assert contents("main") == before


def test_an_option_is_not_overridden_silently(create):
    assert "ssl.clientAuth" in create(RECIPE, "--set", "ssl.clientAuth=need", status=2)


def test_a_missing_plugin_installs_nothing(create, install):
    create()
    assert_error(install(status=2), "plugin_missing", "auth.staff")
    assert not list(Path().glob("*1"))


@pytest.mark.parametrize(
    ("line", "code", "fact"),
    [
        ("plugin.auth.staff.pasword=x", "unknown_key", "password"),
        ("enforce.auth.schemes=stuff", "plugin_missing", "stuff"),
    ],
)
def test_a_wrong_setting_installs_nothing_until_the_file_is_corrected(
    create, plugin, install, line, code, fact
):
    create(f"{RECIPE}{line}\n")
    assert_error(install(status=2), code, fact)
    assert not list(Path().glob("*1"))
    create()
    assert install().endswith("Grade A")


def test_an_installation_and_the_check_report_contradictions(create, plugin, install, capsys):
    create(f"{RECIPE}sessionRequireClientSASLAuth=true\n")
    warning = re.compile(r"warning: (?=.*sessionRequireClientSASLAuth).*enforce\.auth\.schemes")
    assert warning.search(install())
    assert cli.main(["config", "check", "-q", "etc1/zoo.cfg"]) == 0
    assert warning.search(capsys.readouterr().out)


def test_settings_and_files_are_replaced_in_an_installed_member(create, plugin, install):
    create("")
    first = texts.values(Path("main/127.0.0.1/zoo.cfg").read_text())
    install()
    config = Path("etc1/zoo.cfg")
    config.write_text(config.read_text() + "server.2=127.0.0.2:1:2\n")
    said = create()
    assert "zkd ensemble install main/127.0.0.1 --replace-settings" in said
    assert "zkd ensemble restart" not in said
    assert str(config) in install()
    assert not load(config).role_monitor
    assert "restart" in install("--replace-settings")
    assert load(config).role_monitor
    assert set(load(config).servers) == {1, 2}
    assert "wrote" not in install("--replace-settings")

    Path("company/staff-password").write_text("a new secret\n")
    create()
    install()
    assert Path("etc1/staff-password").read_text() == "a new secret\n"
    create("")
    assert texts.values(Path("main/127.0.0.1/zoo.cfg").read_text()) == first


def test_new_settings_do_not_move_the_data(create, install, tmp_path):
    create("")
    install()
    create(f"dataLogDir={tmp_path}/log\n")
    assert_error(install("--replace-settings", status=2), "data_would_move", "dataLogDir")
    assert "dataLogDir" not in texts.values(Path("etc1/zoo.cfg").read_text())


def test_what_new_settings_do_not_reach_is_named(create):
    create()
    shutil.rmtree("main/127.0.0.1")
    said = create("")
    assert re.search(r"warning: .*127\.0\.0\.1", said)
    assert re.search(r"warning: .*staff-password", said)
    assert "install main/127.0.0.1 --replace-settings" in create("", "127.0.0.1")


def test_members_on_other_machines_are_restarted(run, create):
    run("create", "main", "zk1")
    assert "zkd ensemble restart" in create()


def test_members_of_one_machine_need_their_own_admin_addresses(create):
    assert "admin.serverAddress" in create("admin.serverAddress=0.0.0.0\n", "127.0.0.2")
