"""The directories of `zkd ensemble create`, installed and run; the clients of their page."""

from __future__ import annotations

import json
import os
import re
import socket
import ssl
import subprocess
import urllib.request
from contextlib import ExitStack
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.security import OPEN_ACL_UNSAFE, make_acl

from tests.harness import apache, monitoring, stranger
from tests.harness.admin import ask
from tests.harness.secured import is_cut_off, secured, zkd
from tests.harness.servers import ROOT
from tests.harness.waiting import until

pytestmark = pytest.mark.suite("security")

PAGE = (ROOT / "docs" / "secure-ensemble.md").read_text()
SERVERS = "zk1:2281,zk2:2281,zk3:2281"


@pytest.fixture(scope="module")
def ensemble(tmp_path_factory):
    with secured(tmp_path_factory.mktemp("secured"), "solr", "clickhouse") as running:
        yield running


@pytest.fixture(scope="module", autouse=True)
def prometheus(ensemble, tmp_path_factory):
    """It starts before the first test, because its first scrape may take 20 seconds."""
    config = ensemble.directory / "prometheus.yml"
    with monitoring.configured(tmp_path_factory.mktemp("prometheus"), config) as running:
        yield running


def example(language, beginning, ensemble):
    """A block of the page, with the addresses of this ensemble."""
    [block] = re.findall(rf"^```{language}\n({beginning}.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
    assert SERVERS in block
    return block.replace(SERVERS, ",".join(ensemble.address(number) for number in (1, 2, 3)))


def test_three_members_serve_with_grade_a(ensemble):
    assert re.search("server 1 .*waiting .*quorum", ensemble.said[1])
    assert re.search("server 2 .*waiting .*voters.*127.0.0.3", ensemble.said[2])
    assert re.search("created /app .*user app", ensemble.said[3])
    assert all(said.endswith("Grade A\n") for said in ensemble.said.values())
    servers = json.loads(ensemble.run("status", "--json", "--wait", "60"))["servers"]
    assert sorted(one["mode"] for one in servers) == ["follower", "follower", "leader"]
    assert zkd("config", "check", ensemble.config(1), "--security") == "Grade A\n"


@pytest.mark.parametrize("port", ["client", "metrics", "election"])
def test_a_stranger_without_a_certificate_is_refused(ensemble, port):
    context = ssl.create_default_context(cafile=ensemble.directory / "ca.pem")
    with (
        socket.create_connection(("127.0.0.1", ensemble.ports[port]), 20) as plain,
        context.wrap_socket(plain, server_hostname="127.0.0.1") as connection,
    ):
        assert is_cut_off(connection)


def test_a_certificate_without_a_login_is_refused(ensemble):
    files = ensemble.directory / "users" / "app"
    tls = ["--ca", files / "ca.pem", "--cert", files / "app.pem"]
    said = zkd("shell", "-s", ensemble.address(1), *tls, "ls", "/", status=1)
    assert "failed to authenticate" in said
    with pytest.raises(urllib.request.HTTPError) as refused:
        urllib.request.urlopen(f"http://{ensemble.address(1, 'admin')}/commands/dump", timeout=20)
    assert refused.value.code in (401, 403)
    refused.value.close()


def test_the_certificate_of_an_application_is_refused_between_servers(ensemble):
    context = ssl.create_default_context(cafile=ensemble.directory / "ca.pem")
    context.load_cert_chain(ensemble.directory / "users" / "app" / "app.pem")
    with (
        socket.create_connection(("127.0.0.1", ensemble.ports["election"]), 20) as plain,
        context.wrap_socket(plain, server_hostname="127.0.0.1") as connection,
    ):
        assert re.match(b"zkd refuses: .*serverAuth", connection.recv(200))


def test_kazoo_works_below_its_znode_and_nowhere_else(ensemble, monkeypatch):
    monkeypatch.chdir(ensemble.directory / "users" / "app")
    names = {}
    try:
        exec(example("python", "from", ensemble), names)
        client = names["client"]
        assert [one.id for one in client.get_acls("/from-python")[0]] == [("sasl", "app")]
        client.chroot = ""
        for parent in ("", "/zookeeper", "/zookeeper/quota"):
            with pytest.raises(NoAuthError):
                client.create(f"{parent}/other")
        with pytest.raises(NoAuthError):
            client.set_acls("/", OPEN_ACL_UNSAFE)
        with pytest.raises(NoAuthError):
            client.reconfig(None, "3", None)
    finally:
        names["client"].stop()
        names["client"].close()
    logs = [ensemble.data(number) / "zookeeper_audit.json" for number in (1, 2, 3)]
    until(lambda: any("/app/from-python" in log.read_text() for log in logs if log.exists()))


@pytest.fixture
def log_in(ensemble):
    def log_in(user):
        files = ensemble.directory / ("" if user == "operator" else f"users/{user}")
        own, password = str(files / f"{user}.pem"), (files / f"{user}.password").read_text().strip()
        sasl = {"mechanism": "DIGEST-MD5", "username": user, "password": password}
        tls = {"use_ssl": True, "ca": str(files / "ca.pem"), "certfile": own, "keyfile": own}
        client = KazooClient(ensemble.address(1), sasl_options=sasl, **tls)
        stack.callback(client.close)
        stack.callback(client.stop)
        client.start(60)
        return client

    with ExitStack() as stack:
        yield log_in


@pytest.mark.parametrize(("name", "other_name"), [("solr", "clickhouse"), ("clickhouse", "solr")])
def test_applications_that_set_no_acl_are_separated(log_in, name, other_name):
    owner, other, operator = map(log_in, (name, other_name, "operator"))
    operator.create(f"/for-{name}", acl=[make_acl("world", "anyone", create=True)])
    multi = owner.transaction()
    multi.create(f"/{name}/multi")
    paths = [
        *multi.commit(),
        owner.create(f"/{name}/a/b", makepath=True),
        owner.create(f"/for-{name}/a"),
        operator.create(f"/{name}/given"),
    ]
    owner.set_acls(f"/{name}", OPEN_ACL_UNSAFE)
    for path in (f"/{name}", *paths):
        for client in (owner, operator):
            client.set(path, client.get(path)[0])
        for attempt, *arguments in (
            (other.get, path),
            (other.get_children, path),
            (other.set, path, b""),
            (other.set_acls, path, OPEN_ACL_UNSAFE),
            (other.create, f"{path}/child"),
            (other.delete, path),
        ):
            with pytest.raises(NoAuthError):
                attempt(*arguments)
    with pytest.raises(NoAuthError):
        owner.create("/top-level")


def test_only_the_certificate_of_prometheus_gets_names_without_a_login(ensemble):
    def context(certificate):
        made = ssl.create_default_context(cafile=ensemble.directory / "ca.pem")
        made.load_cert_chain(ensemble.directory / certificate)
        return made

    def scrape(certificate):
        url = f"https://{ensemble.address(1, 'metrics')}/metrics"
        with urllib.request.urlopen(url, context=context(certificate), timeout=20) as answer:
            return answer.read().decode()

    ensemble.run("shell", "-s", ensemble.address(1), "create", "/nameQ", "x", "sasl:app:cdrwa")
    until(lambda: "nameQ" in scrape("prometheus/prometheus.pem"))
    words = stranger.words(ensemble.ports["client"], context("users/app/app.pem"), ["mntr"])
    for answer in (scrape("users/app/app.pem"), words.decode()):
        assert "znode_count" in answer
        assert "nameQ" not in answer


def test_an_application_gets_no_view_of_an_operator(ensemble):
    def status(route, login):
        header = f"sasl {login.stem}:{(ensemble.directory / login).read_text().strip()}"
        return ask(ensemble.ports["admin"], route, authorization=header).status

    def words(certificate):
        context = ssl.create_default_context(cafile=ensemble.directory / "ca.pem")
        context.load_cert_chain(ensemble.directory / certificate)
        return stranger.words(ensemble.ports["client"], context, ["conf", "cons", "stat"])

    app, operator = Path("users/app/app.password"), Path("operator.password")
    commands = ("initial_configuration", "conf", "stat_reset", "set_trace_mask?traceMask=306")
    for route in ("/api/v1/sessions", *(f"/commands/{name}" for name in commands)):
        assert (status(route, app), status(route, operator)) == (403, 200), route
    assert status("/api/v1/children?path=/app", app) == 200
    assert words("users/app/app.pem").count(b"4lw.operators") == 3
    for certificate in ("operator.pem", "127.0.0.2/server.pem"):
        assert b"not executed" not in words(certificate)


def test_the_java_client_connects(ensemble):
    done = subprocess.run(
        ["sh", "-c", example("sh", "java", ensemble)],
        cwd=ensemble.directory / "users" / "app",
        env=os.environ | {"CLASSPATH": apache.classpath()},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert ensemble.run("shell", "get", "/app/from-java", user="app") == "hello\n"


def test_a_repeated_installation_adds_users_and_renews_certificates(ensemble):
    pid, config = ensemble.pid(1), ensemble.config(1).read_text()
    zkd("ensemble", "create", ensemble.directory, "--user", "billing")
    zkd("tls", "renew", ensemble.directory, "--within", "400", "--days", "500")
    assert re.search("created /billing .*user billing", ensemble.install(1))
    before, config = config, ensemble.config(1).read_text()
    assert (ensemble.pid(1), re.sub(r"acl.default.user-billing.*\n", "", config)) == (pid, before)
    until(lambda: "reload.done" in (ensemble.data(1) / "zkd.log").read_text())
    assert "dynamicConfigFile" in config
    assert "kept" not in ensemble.said[1]
    ensemble.config(1).write_text(f"{config}snapCount=5000\n")
    assert f"kept {ensemble.config(1)}, which differs" in ensemble.install(1)
    renewed = (ensemble.directory / "127.0.0.1" / "server.pem").read_text()
    assert ensemble.config(1).with_name("server.pem").read_text() == renewed
    at_one = ("shell", "-s", ensemble.address(1))
    assert "Created" in ensemble.run(*at_one, "create", "/billing/a", user="billing")
    ensemble.run(*at_one, "create", "/billing/given", "value")
    assert "value" in ensemble.run(*at_one, "get", "/billing/given", user="billing")
    assert "Insufficient" in ensemble.run(*at_one, "get", "/billing/a", user="app", status=1)
    assert "Insufficient" in ensemble.run(*at_one, "ls", "/app", user="billing", status=1)


def test_prometheus_scrapes_all_members_with_the_written_configuration(ensemble, prometheus):
    def scraped():
        found = prometheus.query('znode_count{job="zkd", ensemble="main"}')
        return {labels["instance"] for labels, _ in found}

    wanted = {ensemble.address(number, "metrics") for number in (1, 2, 3)}
    until(lambda: scraped() == wanted, 90, lambda: prometheus.api("targets"))
