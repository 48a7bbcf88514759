"""Every file that people write is read alike in each form in which editors save it."""

from __future__ import annotations

import codecs
import io
import json
import logging
import re

import pytest

from tests.harness.errors import raises
from zkd import config
from zkd.base.errors import OperatorError
from zkd.base.sasl import jaas, users
from zkd.base.sasl.java_properties import JAAS_FILE
from zkd.base.sasl.logins import SaslLogins
from zkd.base.system import textfiles
from zkd.config.tls import stores
from zkd.ops.apache.folders import read_number
from zkd.ops.client.subtree import key_values, lines
from zkd.ops.local.server_files import is_configuration
from zkd.server.peer.session_passwords import session_key
from zkd.telemetry import logs
from zkd.telemetry.logs.settings import read_settings

FORMS = {
    "plain": lambda text: text.encode(),
    "bom": lambda text: text.encode("utf-8-sig"),
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "cr": lambda text: text.replace("\n", "\r").encode(),
    "powershell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "utf-16-be": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "utf-16 without a mark": lambda text: text.encode("utf-16-le"),
    "utf-32": lambda text: text.encode("utf-32"),
}
JAAS = f'// users\nServer {{\n {jaas.DIGEST} required\n user_ann="Zoë";\n}};\n'
PEM = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"


@pytest.fixture(params=FORMS)
def saved(request, tmp_path):
    def save(text, name="file"):
        (tmp_path / name).write_bytes(FORMS[request.param](text))
        return tmp_path / name

    return save


def test_a_password(saved):
    assert textfiles.password(saved(" Zoë \nsecond line\n")) == " Zoë "


@pytest.mark.parametrize("text", ["", "\n", "\nlate\n"])
def test_an_empty_password_file_is_an_error(saved, text):
    with raises("no_password", "file"):
        textfiles.password(saved(text))


def test_a_code_page_is_not_guessed_for_a_password(tmp_path):
    (tmp_path / "file").write_bytes("one\r\nZoë".encode("cp1252"))
    with pytest.raises(OperatorError, match=r"file:2: .*UTF-8"):
        textfiles.password(tmp_path / "file")


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("text", ["一x", "Āa\n", "пароль\n", "上上\n"])
def test_utf_16_without_a_mark_is_not_guessed_for_a_password(tmp_path, text, encoding):
    (tmp_path / "file").write_bytes(text.encode(encoding))
    with raises("wrong_encoding", tmp_path / "file"):
        textfiles.password(tmp_path / "file")


@pytest.mark.parametrize("text", ["1", "1\n", "+AGE-\n", "§db", "GIF89a\n", "# coding: koi8-r\né"])
def test_a_short_file_is_not_misread(text):
    """Statistical detectors take these for other encodings, or for binary data."""
    for encoding in ("utf-8", "iso-8859-1", "utf-16", "utf-16-le", "utf-16-be"):
        assert textfiles.decode(text.encode(encoding)) == text


def test_a_jaas_file(saved):
    assert jaas.read(saved(JAAS)) == jaas.parse(JAAS, "")


def test_a_jaas_file_without_the_section_is_reported(tmp_path, caplog):
    (tmp_path / "jaas").write_text(JAAS.replace("Server", "server"))
    with caplog.at_level(logging.WARNING, "zkd.sasl"):
        assert not SaslLogins({JAAS_FILE: str(tmp_path / "jaas")}, "clients", "Server").get()
    assert re.search(r"no section Server\b.* server$", caplog.text, re.MULTILINE)


def test_a_comment_of_another_syntax_in_a_jaas_file():
    with raises("invalid_syntax", "jaas:1", "//"):
        jaas.parse("# users\n" + JAAS, "jaas")


def test_a_users_file(saved):
    document = users.document(saved('clients:\n  zoë: {password: "ä"}\n'))
    assert document == {"clients": {"zoë": {"password": "ä"}}}


def test_the_log_settings(saved):
    settings = read_settings(saved('# log\nrate: 3\noutputs:\n  - keep: "7"\n'))
    assert (settings.rate, settings.outputs[0].keep) == (3, 7)


@pytest.mark.parametrize(
    ("text", "message"),
    [("level:\n", "invalid_value level"), ("rate: 1\nlevel: [\n", "invalid_syntax log.yaml:3")],
)
def test_errors_in_the_log_settings(tmp_path, text, message):
    (tmp_path / "log.yaml").write_text(text)
    with raises(*message.split()) as raised:
        read_settings(tmp_path / "log.yaml")
    assert "unicode string" not in str(raised.value)


def test_a_configuration_with_myid_and_dynamic_file(saved, tmp_path):
    myid = saved("2\n", "myid")
    dynamic = saved("server.1=a:1:2;2181\nserver.2=b:1:2;2182\n", "dynamic")
    text = f"dataDir={tmp_path}\ninitLimit=5\nsyncLimit=2\ndynamicConfigFile={dynamic}\n"
    loaded = config.load(saved(text))
    assert (loaded.my_id, sorted(loaded.servers)) == (2, [1, 2])
    assert is_configuration(saved(text))
    assert read_number(myid, 255) == 2


def test_certificates_and_the_password_of_a_store(saved, tmp_path):
    settings = {
        "dataDir": str(tmp_path),
        "ssl.trustStore.location": str(saved(PEM + "\ufeff" + PEM, "ca.pem")),
        "ssl.trustStore.passwordPath": str(saved("Zoë\n")),
    }
    store = stores.trust_store(config.load(None, settings).client_tls, "ssl.")
    assert store.password == "Zoë"
    assert stores.read_trusted(store) == 2 * PEM.encode()


def test_an_empty_password_file_is_named_if_the_store_needs_a_password(tmp_path):
    (tmp_path / "store").write_bytes(b"\x30\x03abc")
    (tmp_path / "empty").touch()
    settings = {
        "dataDir": str(tmp_path),
        "ssl.keyStore.location": str(tmp_path / "store"),
        "ssl.keyStore.passwordPath": str(tmp_path / "empty"),
    }
    store = stores.key_store(config.load(None, settings).client_tls, "ssl.")
    with raises("store_unreadable", tmp_path / "empty"):
        stores.read_identity(store)


def test_a_session_key_is_not_decoded(saved, tmp_path):
    """Members of an earlier release derive session passwords from the bytes of the file."""
    file = saved("0123456789abcdef" * 4 + "\n")
    loaded = config.load(None, {"dataDir": str(tmp_path), "session.key": str(file)})
    assert session_key(loaded) == file.read_bytes().strip()


@pytest.mark.parametrize(
    ("content", "warns"),
    [(b"k" * 32, False), (codecs.BOM_UTF8 + b"k" * 32, True), (bytes(range(128, 160)), False)],
)
def test_a_mark_in_the_session_key_is_warned_of(tmp_path, capfd, content, warns):
    logs.setup(None)
    (tmp_path / "key").write_bytes(content)
    session_key(config.load(None, {"dataDir": str(tmp_path), "session.key": str(tmp_path / "key")}))
    assert ("session.key_marked" in capfd.readouterr().err) is warns


def test_a_subtree(saved):
    znode = '{"path": "", "data": "ਊ上", "acl": ["world:anyone:r"]}'  # UTF-16 has 0x0a in these
    file = saved(f'{{"zkd_subtree": "1", "path": "/a"}}\n\n{znode}\n{{"znodes": 1}}')
    ((number, found),) = lines.read(io.BytesIO(file.read_bytes()), "file")
    assert (number, found.data) == (3, "ਊ上".encode())


@pytest.mark.parametrize(
    ("lease", "kind"),
    [(0, "persistent"), ("0", "persistent"), (7, "ephemeral"), ("7", "ephemeral")],
)
def test_keys_of_etcd(saved, lease, kind):
    file = saved(json.dumps({"kvs": [{"key": "YQ==", "lease": lease}]}, indent=1))
    assert key_values.parse(file.read_bytes(), "etcd", "file").znodes[-1].kind == kind


def test_a_lease_that_is_no_number_is_refused():
    with raises(OperatorError, "lease", "'none'"):
        key_values.parse(b'{"kvs": [{"key": "YQ==", "lease": "none"}]}', "etcd", "file")


@pytest.mark.parametrize(("group", "option"), [("clients", ""), ("servers", " --for-servers")])
def test_the_advice_for_a_user_without_a_password_is_a_whole_command(tmp_path, group, option):
    (tmp_path / "users").write_text(f"{group}:\n  bob:\n")
    with pytest.raises(OperatorError) as refused:
        users.read(tmp_path / "users")
    assert f"`zkd users add {tmp_path}/users bob{option}`" in refused.value.mend
