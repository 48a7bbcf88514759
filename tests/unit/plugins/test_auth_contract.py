"""The contract test of zkd.testing passes a sound plugin, and catches each planted fault."""

from __future__ import annotations

import subprocess
import sys
import textwrap
from collections.abc import Callable

import pytest

from zkd.testing import AuthCase, AuthProviderContract

pytestmark = pytest.mark.system

SOUND = """
import logging, random, time
from zkd.plugins.api import *

zkd_settings = [Setting("password", "Everybody's password.", required=True, secret=True)]

class Sound(AuthProvider):
    scheme = "club"

    def __init__(self, config):
        self.seen = set()
        Sound.reload(self, config)

    def reload(self, config):
        self.password = read_settings(config, "auth.club", zkd_settings)["password"]
        return True

    def check(self, data):
        if data != b"ann:" + self.password.encode():
            raise AuthFailed("rejected")
        self.seen.add("ann")
        return Login([("club", "ann"), ("club", "@staff")], time.time() + 60, 30, state="ann")

    async def authenticate(self, data, origin):
        return self.check(data)

    def recheck(self, login):
        return Login([("club", login.state), ("club", "@staff")], None, 30, login.state)

    def is_valid(self, acl_id):
        return acl_id.lstrip("@").isalnum()

    def is_group(self, identity_id):
        return identity_id.startswith("@")

    def metrics(self):
        return [MetricFamily("zkd_club_users", "gauge", "users", samples={"": len(self.seen)})]

@hookimpl
def zkd_auth_providers(config):
    return [Provider(config)]

class Provider(Sound):
    pass
"""
CASE = AuthCase(
    "auth.club", {"password": "open-sesame-1"}, b"ann:open-sesame-1", b"ann:shut-sesame-2",
    user="ann", groups=["@staff"],
)  # fmt: skip
REJECTING = """
def check(self, data):
    try: return super().check(data)
    except AuthFailed: {}
"""
LOADS, DECLARES = "test_loads_by_its_entry_point", "test_declares_its_settings"
ACCEPTS = "test_accepts_the_good_credential"
REJECTS = "test_rejects_the_bad_credential_and_garbage"
PURE, SECRET = "test_pure_methods_are_pure_and_fast", "test_reveals_no_secret"
OWN, RECHECK = "test_identities_match_their_own_acl_entries", "test_recheck_confirms_a_login"
FAULTS = [
    (LOADS, "scheme = 'world'", "world"),
    (LOADS, "sign_in_label = 'Club'", "begin_sign_in"),
    (LOADS, "def __init__(self, config): config['url']", "KeyError"),
    (DECLARES, "zkd_settings[0] = Setting('password', 'A.', required=True)", "password"),
    (DECLARES, "zkd_settings[0] = Setting('url', '')", "url"),
    (ACCEPTS, "def check(self, data): return ['ann']", "'ann'"),
    (ACCEPTS, "def check(self, data): return Login([('club', 'ann')], 3600)", "expires_at"),
    (REJECTS, REJECTING.format("return []"), "bad"),
    (REJECTS, REJECTING.format("raise Expired"), "Expired"),
    (REJECTS, REJECTING.format("data.decode(); raise"), "UnicodeDecodeError"),
    (
        REJECTS,
        "def check(self, d): return super().check(b'ann:open-sesame-1' if d == b'ann:' else d)",
        "b'ann:'",
    ),
    (OWN, "def is_valid(self, acl_id): return acl_id.isalnum()", "'@staff'"),
    (OWN, "def matches(self, a, b): return True", "'ann'"),
    (OWN, "def acl_ids(self, a): return [a, 'root']", "acl_ids"),
    ("test_groups_are_marked", "def is_group(self, a): return False", "is_group"),
    (
        PURE,
        "def matches(self, a, b): return time.sleep(0.15 * (b == 'ann' == a)) or a == b",
        "matches ",
    ),
    (PURE, "def is_group(self, a): return open(__file__).close() is None", "open"),
    (PURE, "def user_name(self, a): return str(random.random())", "user_name"),
    (PURE, "def matches(self, a, b): return a in self.seen", "matches"),
    (PURE, "def is_valid(self, a): return a[0] != ' '", "IndexError"),
    (PURE, "def matches_path(self, a, b, path, permission): return permission & 1", "matches_path"),
    (RECHECK, "recheck = AuthProvider.recheck", "recheck_s"),
    (RECHECK, "def recheck(self, login): return login.identities", "Login"),
    (RECHECK, "def recheck(self, login): return Login(login.identities[:1])", "recheck"),
    (SECRET, REJECTING.format("raise AuthFailed(f'rejected {data[4:]}')"), "password"),
    (SECRET, REJECTING.format("logging.info('not %s', self.password); raise"), "setting password"),
    ("test_reloads", "def reload(self, config): super().reload(config)", "bool"),
    (
        "test_reloads",
        "def reload(self, config): self.password = ''; return super().reload(config)",
        "reload",
    ),
    ("test_counts_and_closes", "def close(self): time.sleep(3)", r"\bclose\b"),
    ("test_counts_and_closes", "def metrics(s): return [MetricFamily('a', 'gauge', '')]", "zkd_"),
]


class TestSoundPlugin(AuthProviderContract):
    @pytest.fixture
    def auth_case(self, make_plugin: Callable[..., object]) -> AuthCase:
        make_plugin("auth.club", SOUND)
        return CASE


@pytest.mark.parametrize(("test", "fault", "fact"), FAULTS, ids=[one[2] for one in FAULTS])
def test_a_planted_fault_is_caught(
    make_plugin: Callable[..., object], test: str, fault: str, fact: str
) -> None:
    make_plugin("auth.club", SOUND + textwrap.indent(fault, "    ") + "\n")
    with pytest.raises(AssertionError, match=fact):
        getattr(AuthProviderContract(), test)(CASE)


def test_a_plugin_that_is_not_installed_is_named() -> None:
    with pytest.raises(AssertionError, match=r"auth\.club"):
        AuthProviderContract().test_loads_by_its_entry_point(CASE)


def test_the_contract_needs_no_pytest() -> None:
    code = "import sys; sys.modules['pytest'] = None; from zkd.testing import *"
    subprocess.run([sys.executable, "-c", code], check=True, timeout=60)
