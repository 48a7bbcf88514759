"""The rule for secrets hides them, and leaves what an operator needs."""

from __future__ import annotations

import pytest

from zkd.config.redaction import Redactor, hide, shown, shown_file


@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [
        ("ssl.keyStore.password", "true", "***"),
        ("ssl.keyStore.passwordPath", "/etc/password", "/etc/password"),
        ("plugin.auth.ldap.bindpw", "x", "***"),
        ("plugin.auth.ldap.starttls", "true", "true"),
        ("plugin.metrics.statsd.address", "host:8125", "host:8125"),
        ("plugin.traces.otlp.headers", "a=b", "***"),
        ("plugin.traces.otlp.endpoint", "http://u:a/b@c@h/v1?k=1", "http://***@h/v1?***"),
        ("role.admin", "key:s3cret, ldap:@ops,key:other", "key:***, ldap:@ops,key:***"),
        ("acl.default.a.acl", "x509:CN=a,O=b:r,key:s3cret:r", "x509:CN=a,O=b:r,key:***"),
        ("tenant.a.identities", "sasl:bob,key:s3cret", "sasl:bob,key:***"),
        ("tenant.secret.users", "digest:ann:aGFzaA==,sasl:bob", "digest:ann:***,sasl:bob"),
        ("nio.numWorkerThreads", "4", "4"),
        ("backup.put", "", ""),
    ],
)
def test_values(name, value, expected):
    assert shown(name, value) == expected


def test_a_file_without_secrets_is_unchanged():
    text = "# see https://a/b#c\r\n\n#autopurge.purgeInterval=1\ntickTime : 5\nserver.1=a:1:2"
    assert shown_file(text) == text


@pytest.mark.parametrize(
    "command",
    ["sshpass -p 'to p-s' x", "SSHPASS='to p-s' x", 'curl --token "to p-s"', "curl -u a:'to p-s'"],
)
def test_a_password_in_a_command_is_found_in_its_errors(command):
    assert Redactor({"backup.put": command}).text("bad: to p-s.") == "bad: ***."


def test_hosts_paths_and_plain_words_stay_in_messages():
    settings = {
        "backup.put": "ssh zk1.example.com mkdir -p /srv/Backup1",
        "ssl.keyStore.password": "zookeeper",
    }
    text = "zk1.example.com: /srv/Backup1 and /var/lib/zookeeper are full"
    assert Redactor(settings).text(text) == text
    assert "zookeeper" not in Redactor(settings, thorough=True).text(text)


@pytest.mark.parametrize("password", ["p" * 5000, "p/" * 5000, "p," * 5000], ids=["p", "/", ","])
def test_the_length_of_a_url_does_not_matter(password):
    url = f"http://user:{password}@host/{'a' * 5000}?key=1"
    assert hide(f"http://a:1/;{url} failed") in (
        f"http://{start}***@host/{'a' * 5000}?*** failed" for start in ("", "a:1/;http://")
    )
    assert hide(url) == f"http://***@host/{'a' * 5000}?***"
    assert Redactor({"plugin.traces.otlp.endpoint": url}).text(password) == "***"


@pytest.mark.parametrize("piece", ["://a:b", "://a:b/", "://", "://a:", ":", "://a:b,", "://a"])
def test_many_beginnings_of_urls_take_linear_time(piece):
    """Quadratic time would exceed the time limit of the test."""
    text = "://" + piece * 200_000
    assert hide(text) == text


def test_an_error_can_name_the_file_of_a_secret() -> None:
    redactor = Redactor({"plugin.auth.a.password.file": "/etc/zkd/a-password"})
    assert redactor.text("chown zkd: /etc/zkd/a-password") == "chown zkd: /etc/zkd/a-password"
