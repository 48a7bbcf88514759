"""Default ACLs: their keys, and the rewriting of requests."""

import pytest

from tests.harness import wire
from tests.harness.errors import matches
from zkd.base.jute.protocol import Op
from zkd.config import load
from zkd.config.loader import examine
from zkd.config.redaction import shown
from zkd.plugins.checking import check_plugins
from zkd.tree import acl as acls
from zkd.tree.default_acls import DefaultAcl, DefaultAcls

HASH = "R/EI5JD2TeXnofBcRJxpsYqt+FU="
TOP, APP, OWN = [(1, "ip", "::1")], [(31, "sasl", "app")], [(15, "world", "anyone")]
DEFAULTS = DefaultAcls(
    [DefaultAcl("top", "/", acls.encode(TOP)), DefaultAcl("app", "/app", acls.encode(APP))]
)
OPEN = list(wire.OPEN)
MAX = 1 << 20


def keys(acl, path="/app"):
    return {"acl.default.secrets.path": path, "acl.default.secrets.acl": acl}


@pytest.mark.parametrize(
    ("path", "flags", "sent", "stored"),
    [
        ("/app", 0, OPEN, APP),
        ("/app/a/b", 1, OPEN * 3, APP),
        ("/apple", 0, OPEN, TOP),
        ("/app", 2, OPEN, TOP),
        ("/app/", 3, OPEN, APP),
        ("/zookeeper", 2, OPEN, TOP),
        ("/zookeeper/quota/app", 0, OPEN, OPEN),
        ("/app", 0, OWN, OWN),
        ("/app", 0, OPEN + OWN, OPEN + OWN),
        ("/app", 0, [], []),
    ],
)
def test_only_the_open_acl_gets_the_nearest_default(path, flags, sent, stored):
    data = acls.WORLD_ALL
    found = DEFAULTS.rewritten(Op.CREATE, wire.create(path, data, sent, flags), MAX)
    assert found == wire.create(path, data, stored, flags)


def parts(acl):
    return wire.multi(
        [
            (Op.CHECK, wire.versioned("/app", 1)),
            (Op.CREATE_TTL, wire.create("/app/t", None, acl, 5) + wire.long(9)),
            (Op.SET_DATA, wire.set_data("/app", acls.WORLD_ALL, 1)),
            (Op.DELETE, wire.versioned("/app/d", 1)),
            (Op.CREATE_CONTAINER, wire.create("/app/c", b"", acl, 4)),
            (Op.CREATE2, wire.create("/app/o", b"", OWN, 0)),
        ]
    )


def test_a_multi_is_rewritten_within_the_limit():
    assert DEFAULTS.rewritten(Op.MULTI, parts(OPEN), len(parts(APP))) == parts(APP)
    assert DEFAULTS.rewritten(Op.MULTI, parts(OPEN), len(parts(APP)) - 1) is None


def test_a_cut_request_raises_nothing():
    whole = parts(OPEN)
    assert all(DEFAULTS.rewritten(Op.MULTI, whole[:end], MAX) for end in range(1, len(whole)))


def test_the_version_of_a_set_acl_is_no_flag():
    found = DEFAULTS.rewritten(Op.SET_ACL, wire.set_acl("/app", OPEN, 2), MAX)
    assert found == wire.set_acl("/app", APP, 2)


def test_the_keys_are_read_and_hashes_are_hidden():
    text = f"x509:CN=a,O=b:r, digest:ann:{HASH}:wa,ip:fe80::/10:c,auth::d,world:anyone:r"
    config = load(None, keys(text))
    assert acls.parse(config.default_acls[0].acl) == (
        (1, "x509", "CN=a,O=b"),
        (18, "digest", f"ann:{HASH}"),
        (4, "ip", "fe80::/10"),
        (8, "auth", ""),
        (1, "world", "anyone"),
    )
    assert HASH not in shown("acl.default.secrets.acl", text) + repr((config, config.default_acls))
    assert shown("acl.default.secrets.path", "/app") == "/app"


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        (keys("sasl:app"), "invalid_value 1 SCHEME:ID:PERMISSIONS"),
        (keys("auth::r,sasl:app:rx"), "invalid_value 2 SCHEME:ID:PERMISSIONS"),
        (keys("digest:ann:hunter2:r"), "invalid_value digest:USER:HASH"),
        (keys("world:all:r"), "invalid_value world:anyone:PERMISSIONS"),
        (keys("ip:10.0.0.0/255.0.0.0:r"), "invalid_value ip:10.0.0.0/8:r"),
        (keys("super::r"), "invalid_value entry 1"),
        (keys("sasl:a:r sasl:b:r"), "invalid_value comma"),
        (keys(","), "invalid_value .acl: empty"),
        (keys("auth::r", "/app/"), "invalid_value .path: /app"),
        (keys("auth::r", "/zookeeper/quota"), "invalid_value .path: /zookeeper"),
        (keys("auth::r", "/app/*"), "doubtful_value .path:"),
        (
            keys("auth::r") | {"acl.default.b.path": "/app", "acl.default.b.acl": "auth::r"},
            "invalid_value acl.default.b.path",
        ),
        ({"acl.default.a.path": "/a"}, "invalid_value acl.default.a.acl="),
        ({"acl.default.a.paths": "/a"}, "invalid_value acl.default.a.paths NAME.path"),
    ],
)
def test_mistakes_are_found(settings, problem):
    (finding,) = [one for one in examine(None, settings).findings if "acl.default" in one.key]
    assert matches(finding, *problem.split())
    assert "hunter2" not in finding.what


def test_a_scheme_without_a_plugin_is_found():
    (finding,) = check_plugins(load(None, keys("auth::a,ip:10.0.0.1:r,sasl:app:r")).raw).findings
    assert matches(finding, "doubtful_value", "entry 3")
