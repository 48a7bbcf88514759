"""The x509 scheme (X509AuthenticationProvider.java); names as Java 17 writes and reads them."""

from __future__ import annotations

import datetime
import time

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import NameAttribute, ObjectIdentifier, RelativeDistinguishedName
from cryptography.x509.oid import NameOID as Oid

import zkd_auth_x509
from zkd.config.tls import authority
from zkd.plugins.api import AuthFailed, AuthProvider, Origin
from zkd_auth_x509.subjects import is_name, rfc2253

NOW = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC)


def name(*parts: tuple[ObjectIdentifier, str]) -> x509.Name:
    return x509.Name([NameAttribute(*part) for part in parts])


@pytest.mark.parametrize(
    ("subject", "written"),
    [
        (
            name(
                (Oid.COUNTRY_NAME, "DE"),
                (Oid.ORGANIZATION_NAME, "Acme, Inc."),
                (Oid.COMMON_NAME, "kafka-1"),
            ),
            r"CN=kafka-1,O=Acme\, Inc.,C=DE",
        ),
        (
            name(
                (Oid.COMMON_NAME, "#hash"),
                (Oid.ORGANIZATIONAL_UNIT_NAME, " lead trail "),
                (Oid.LOCALITY_NAME, 'q"uo\\te+<a>;=x#y'),
            ),
            r"L=q\"uo\\te\+\<a\>\;\=x\#y,OU=\ lead trail\ ,CN=\#hash",
        ),
        (
            name((Oid.EMAIL_ADDRESS, "a@b.c"), (Oid.COMMON_NAME, "mail")),
            "CN=mail,1.2.840.113549.1.9.1=#16056140622e63",
        ),
        (
            name(
                (Oid.DOMAIN_COMPONENT, "example"),
                (Oid.DOMAIN_COMPONENT, "org"),
                (Oid.USER_ID, "joe"),
                (Oid.STREET_ADDRESS, "Main 1"),
                (Oid.STATE_OR_PROVINCE_NAME, "BY"),
            ),
            "ST=BY,STREET=Main 1,UID=joe,DC=org,DC=example",
        ),
        (
            name((Oid.SERIAL_NUMBER, "123"), (Oid.SURNAME, "X"), (Oid.COMMON_NAME, "z")),
            "CN=z,2.5.4.4=#0c0158,2.5.4.5=#1303313233",
        ),
        (name((Oid.COMMON_NAME, "Jürgen 漢字")), "CN=Jürgen 漢字"),
        (name((Oid.COMMON_NAME, "a\tb\0 end\r")), "CN=a\tb\\00 end\\\r"),
        (name((Oid.COMMON_NAME, " ")), "CN=\\ "),
        (name((ObjectIdentifier("1.2.3.4"), "x")), "1.2.3.4=#0c0178"),
        (
            x509.Name(
                [
                    RelativeDistinguishedName(
                        [NameAttribute(Oid.COMMON_NAME, "a"), NameAttribute(Oid.USER_ID, "b")]
                    ),
                    RelativeDistinguishedName([NameAttribute(Oid.ORGANIZATION_NAME, "o")]),
                ]
            ),
            "O=o,CN=a+UID=b",
        ),
        (x509.Name([]), ""),
    ],
)
def test_subjects(subject: x509.Name, written: str) -> None:
    assert rfc2253(subject.public_bytes()) == written


@pytest.mark.parametrize(
    "text",
    [
        "", "CN=a", "CN=a, O=b", " CN = a ,O=b", "cn=a", "CN=", "CN=,O=b", "CN=a;O=b", "CN=a+UID=b",
        "OID.1.2.3=a", "1.2.3=a", "2.40.3=a", 'CN="a,b",O=c', 'CN="a" ,O=b', r'CN="a\"b"',
        r"CN=a\,b", r"CN=a\41b", "CN=#0c0178", "CN=a#b", "CN=a=b", "EMAILADDRESS=9,S=x", "CN=a  b",
        r"CN=\C3\BC", r"CN=a\,", r"CN=a\\,O=b", r"CN=a\\\,O=b",
    ],
)  # fmt: skip
def test_valid_ids(text: str) -> None:
    assert is_name(text)


@pytest.mark.parametrize(
    "text",
    [
        "foo=a", "CN", "CN=a,,O=b", "CN=a,", ",CN=a", "CN=a+", "1=a", "9.9.9=a", "1.40.3=a",
        'CN="a', 'CN="a"b', "CN=a\\", r"CN=a\zb", r"CN=a\4", 'CN=a"b', "CN=#", "CN=#0", "CN=#zz",
        "CN=#0c01", "CN=a<b", "CN=a>b", "SN=a", "anyone", "user:pass", "=a", "CN=a,O",
    ],
)  # fmt: skip
def test_invalid_ids(text: str) -> None:
    assert not is_name(text)


@pytest.mark.parametrize("text", [" " * 3000, "CN=" + " " * 20_000 + '"', "CN=a," + " " * 3000])
def test_an_id_costs_no_more_than_its_length(text: str) -> None:
    """Any client may send one, and the peer looks at it: the whole server would wait."""
    began = time.process_time()
    assert not is_name(text)
    assert time.process_time() - began < 1


def test_a_subject_costs_no_more_than_its_length() -> None:
    """A certificate may be a hundred thousand bytes long."""
    long = "a" + " " * 20_000 + "b"
    began = time.process_time()
    assert rfc2253(_subject(0x0C, long.encode())) == f"CN={long}"
    assert time.process_time() - began < 1


def _subject(tag: int, value: bytes) -> bytes:
    """A Name of one common name in DER, of any length."""

    def element(tag: int, content: bytes) -> bytes:
        return bytes((tag, 0x83)) + len(content).to_bytes(3) + content

    pair = element(0x30, b"\x06\x03\x55\x04\x03" + element(tag, value))
    return element(0x30, element(0x31, pair))


def provider(**config: str) -> AuthProvider:
    found: list[AuthProvider] = zkd_auth_x509.zkd_auth_providers(
        {"secureClientPort": "2281", **{key.replace("__", "."): v for key, v in config.items()}}
    )
    return found[0]


def origin(*hosts: str) -> Origin:
    ca = authority.new_authority(authority.subject("CA"), NOW, 10)
    made = authority.issue(ca, authority.subject("app", "zkd"), hosts, NOW, 5)
    return Origin("10.0.0.1", 1, True, made.certificate.public_bytes(Encoding.DER))


def test_a_connection_has_its_certificates_subject() -> None:
    one = provider(X509AuthenticationProvider__superUser="CN=root,O=zkd")
    assert one.on_connect(origin()) == (("x509", "CN=app,O=zkd"),)
    assert one.authenticate(b"anything", origin()) == (("x509", "CN=app,O=zkd"),)
    assert one.on_connect(Origin("10.0.0.1", 1, True)) == ()
    with pytest.raises(AuthFailed):
        one.authenticate(b"", Origin("10.0.0.1", 1))


def test_the_super_user() -> None:
    one = provider(X509AuthenticationProvider__superUser="CN=app,O=zkd")
    assert one.on_connect(origin()) == (("super", "CN=app,O=zkd"), ("x509", "CN=app,O=zkd"))
    assert one.matches("CN=app,O=zkd", "CN=other")
    assert not provider().matches("CN=app,O=zkd", "CN=other")
    assert provider().matches("CN=app,O=zkd", "CN=app,O=zkd")


def test_another_provider_may_know_the_clients() -> None:
    assert provider(ssl__authProvider="acme").on_connect(origin()) == ()


def test_alternative_names_as_ids() -> None:
    rules = {
        "ssl__x509__clientCertIdType": "SAN",
        "ssl__x509__clientCertIdSanMatchType": "2",
        "ssl__x509__clientCertIdSanMatchRegex": r"\.clients\.",
        "ssl__x509__clientCertIdSanExtractRegex": r"^([^.]+)\.clients",
        "ssl__x509__clientCertIdSanExtractMatcherGroupIndex": "1",
    }
    one = provider(**rules)
    assert one.on_connect(origin("joe.clients.example", "x.example")) == (("x509", "joe"),)
    assert one.on_connect(origin("a.clients.x", "b.clients.x")) == (("x509", "CN=app,O=zkd"),)
    assert one.on_connect(origin()) == (("x509", "CN=app,O=zkd"),)
    assert one.is_valid("joe")


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("SanMatchType", "3"),
        ("SanMatchRegex", "("),
        ("SanExtractMatcherGroupIndex", "1"),
    ],
)
def test_rules_that_cannot_work_are_refused(key: str, value: str) -> None:
    rules = {"ssl__x509__clientCertIdType": "SAN", "ssl__x509__clientCertIdSanMatchType": "6"}
    with pytest.raises(ValueError, match="clientCertId"):
        provider(**{**rules, f"ssl__x509__clientCertId{key}": value})


def test_the_scheme_comes_with_tls() -> None:
    assert zkd_auth_x509.zkd_auth_providers({}) == []
    named = {"authProvider.1": "org.apache.zookeeper.server.auth.X509AuthenticationProvider"}
    assert len(zkd_auth_x509.zkd_auth_providers(named)) == 1
