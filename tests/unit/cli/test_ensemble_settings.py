"""`zkd ensemble create --settings`, and the installation of its result without a start."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.harness.plugins import PluginFolder
from tests.unit.cli.test_ensemble_create import contents, run
from zkd import cli
from zkd.config import load
from zkd.ops.ensemble.secured import texts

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
    ("line", "reason"),
    [
        ("plugin.auth.staff.key=/etc/zkd/absent", "company/absent is missing"),
        ("role.monitor=staff:@more", "set twice"),
        ("role.admin=everyone", "not SCHEME:ID"),
        ("rol.admin=staff:a", "unknown key"),
        ("server.7=a:1:2", "cannot be set"),
        ("dataDir=/data", "cannot be set"),
        ("role.admin=staff:a\\nskipACL=yes", "on one line"),
        ("plugin.auth.staff.key=/etc/zkd/ca.pem", "another file named ca.pem"),
    ],
)
def test_a_mistake_in_the_file_writes_nothing(create, line, reason):
    Path("company/ca.pem").touch()
    assert reason in " ".join(create(f"{RECIPE}{line}\n", status=2).split())
    assert not Path("main").exists()
    create()
    before = contents("main")
    create(f"{RECIPE}{line}\n", status=2)
    assert contents("main") == before


def test_an_option_is_not_overridden_silently(create):
    assert "ssl.clientAuth" in create(RECIPE, "--set", "ssl.clientAuth=need", status=2)


def test_a_missing_plugin_installs_nothing(create, install):
    create()
    assert "plugin auth.staff, which is not installed" in install(status=2)
    assert not list(Path().glob("*1"))


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("plugin.auth.staff.pasword=x", "did you mean password?"),
        ("enforce.auth.schemes=stuff", "no plugin provides the scheme stuff"),
    ],
)
def test_a_wrong_setting_installs_nothing_until_the_file_is_corrected(
    create, plugin, install, line, reason
):
    create(f"{RECIPE}{line}\n")
    assert reason in install(status=2)
    assert not list(Path().glob("*1"))
    create()
    assert install().endswith("Grade A")


def test_an_installation_and_the_check_report_contradictions(create, plugin, install, capsys):
    create(f"{RECIPE}sessionRequireClientSASLAuth=true\n")
    said = "sessionRequireClientSASLAuth=true overrides enforce.auth.schemes"
    assert f"warning: {said}" in install()
    assert cli.main(["config", "check", "-q", "etc1/zoo.cfg"]) == 0
    assert said in capsys.readouterr().out


def test_settings_and_files_are_replaced_in_an_installed_member(create, plugin, install):
    create("")
    first = texts.values(Path("main/127.0.0.1/zoo.cfg").read_text())
    install()
    config = Path("etc1/zoo.cfg")
    config.write_text(config.read_text() + "server.2=127.0.0.2:1:2\n")
    said = create()
    assert "zkd ensemble install main/127.0.0.1 --replace-settings" in said
    assert "zkd ensemble restart" not in said
    assert "kept" in install()
    assert not load(config).role_monitor
    assert "needs a restart" in install("--replace-settings")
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
    assert "would not find its data" in install("--replace-settings", status=2)
    assert "dataLogDir" not in texts.values(Path("etc1/zoo.cfg").read_text())


def test_what_new_settings_do_not_reach_is_named(create):
    create()
    shutil.rmtree("main/127.0.0.1")
    said = create("")
    assert "127.0.0.1 has no directory here" in said
    assert "no setting names staff-password" in said
    assert "install main/127.0.0.1 --replace-settings" in create("", "127.0.0.1")


def test_members_on_other_machines_are_restarted(run, create):
    run("create", "main", "zk1")
    assert "zkd ensemble restart" in create()


def test_members_of_one_machine_need_their_own_admin_addresses(create):
    assert "admin.serverAddress" in create("admin.serverAddress=0.0.0.0\n", "127.0.0.2")
