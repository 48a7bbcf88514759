"""Java properties reach the JAAS file from zoo.cfg, the command line and the Java flags."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.harness.errors import raises
from zkd import config
from zkd.base.errors import OperatorError
from zkd.base.sasl.digest import CLIENTS, keys
from zkd.base.sasl.gss import KerberosLogin
from zkd.base.sasl.java_properties import JAAS_FILE
from zkd.base.sasl.logins import SaslLogins
from zkd.config.redaction import HIDDEN, shown
from zkd.ops.container import files, variables


def loaded(folder: Path, options: str, lines: str, overrides: dict[str, str]) -> config.Config:
    (folder / "my jaas").write_text(f"Server {{\n {options};\n}};")
    start = f"dataDir={folder}\nclientPort=2181\n{JAAS_FILE}={folder}/my jaas\n"
    (folder / "zoo.cfg").write_text(start + lines)
    return config.load(folder / "zoo.cfg", overrides)


@pytest.mark.parametrize("name", ["ann.word", "zookeeper.ann.word"])
@pytest.mark.parametrize("source", ["file", "option", "flag"])
def test_a_property_is_expanded_and_stays_secret(tmp_path: Path, name: str, source: str) -> None:
    flags = f"-Dunused=1 -D{name}=s3cret -D{JAAS_FILE}={tmp_path}/my%20jaas".replace(
        "=/", "=file:/"
    )
    overrides = {
        "file": {},
        "option": {name: "s3cret"},
        "flag": {one.name: one.text for one in variables.flags({"JVMFLAGS": flags})},
    }[source]
    lines = "ann.word=s3cret\n" if source == "file" else ""
    found = loaded(tmp_path, f'a.B required user_ann="${{{name}}}"', lines, overrides)
    users = SaslLogins(found.raw, "clients", "Server").get().users
    assert users == {"ann": keys("ann", CLIENTS.realm, "s3cret")}
    assert found.warnings == ()
    shown_values = [shown(key, text) for key, text in found.raw.items() if "property" in key]
    assert shown_values == [HIDDEN]
    assert "s3cret" not in repr(found)
    assert config.load(None, found.raw).raw == found.raw


def test_a_line_that_the_file_does_not_use_stays_unknown(tmp_path: Path) -> None:
    found = loaded(tmp_path, 'a.B required user_ann="x${part}"', "other=1\n", {})
    assert [(one.code, one.key) for one in found.warnings] == [("unknown_key", "other")]
    with raises("missing_key", "user_ann", "${NAME}") as refused:
        SaslLogins(found.raw, "clients", "Server")
    assert refused.value.where.endswith("jaas:2")
    assert "part" not in refused.value.what + refused.value.mend


@pytest.mark.parametrize("form", ["={}/my jaas", "file://{}/my%20jaas", "${{base}}${{/}}my jaas"])
def test_javas_forms_of_the_path(tmp_path: Path, form: str) -> None:
    overrides = {JAAS_FILE: form.format(tmp_path), "base": str(tmp_path)}
    assert loaded(tmp_path, "a.B required", "", overrides).login_config == tmp_path / "my jaas"


def test_a_slash_does_not_cut_a_password_that_java_refuses(tmp_path: Path) -> None:
    found = loaded(tmp_path, 'a.B required user_bob=7/Xy9+long\n user_ann="a"', "", {})
    with raises("invalid_syntax", "slash"):
        SaslLogins(found.raw, "clients", "Server")


def test_a_property_in_unread_flags_requests_no_protection() -> None:
    flags = {"KAFKA_OPTS": f"-D{JAAS_FILE}=/conf/jaas -Dfile.encoding=UTF-8"}
    files.refuse_requests(flags, {JAAS_FILE: "/conf/jaas"})
    with pytest.raises(OperatorError, match="protection"):
        files.refuse_requests(flags, {})


def test_javas_forms_of_keytab_and_principal(tmp_path: Path) -> None:
    module = "com.sun.security.auth.module.Krb5LoginModule required"
    options = f'{module} keyTab="FILE:${{keys}}${{/}}zk.keytab" principal="*"'
    found = loaded(tmp_path, options, "keys=/etc/keys\n", {})
    kerberos = SaslLogins(found.raw, "clients", "Server").get().kerberos
    assert kerberos == KerberosLogin(Path("/etc/keys/zk.keytab"), "")
