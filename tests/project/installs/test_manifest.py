"""The manifest and the chart, given to a real API server of Kubernetes in a network of its own."""

from __future__ import annotations

import contextlib
import secrets
import shutil
import subprocess
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from tests.compatibility.contract.record import RELEASES
from tests.harness.network import Namespace, missing
from tests.harness.process_tree import die_with_parent
from tests.harness.releases import lacks_history
from tests.harness.waiting import until
from tests.project.installs.chart import CHART, EVERYTHING, IMAGE, rendered
from tests.project.installs.kubelet import MANIFEST
from tests.project.installs.run import ROOT

TOOLS = ("etcd", "kube-apiserver", "kubectl", "helm", "openssl")
pytestmark = [
    pytest.mark.skipif(missing() is not None, reason=str(missing())),
    pytest.mark.skipif(not all(map(shutil.which, TOOLS)), reason=f"needs {TOOLS}"),
]
Run = Callable[..., subprocess.CompletedProcess[str]]
APPLY = ("kubectl", "apply", "--validate=strict", "--warnings-as-errors", "-f", "-")
KUBECONFIG = """
current-context: test
contexts: [{name: test, context: {cluster: test, user: admin}}]
users: [{name: admin, user: {token: "TOKEN"}}]
clusters:
  - {name: test, cluster: {server: "https://127.0.0.1:6443", certificate-authority: apiserver.crt}}
"""
CLAIM = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-a-zookeeper-1
  labels:
    app.kubernetes.io/name: zookeeper
    app.kubernetes.io/instance: a
    app.kubernetes.io/component: zookeeper
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Gi}}}
"""


@pytest.fixture(name="run", scope="module")
def _run(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Run]:
    """Runs kubectl or helm against an API server that has no nodes and no controllers."""
    tmp_path, token = tmp_path_factory.mktemp("kubernetes"), secrets.token_hex()
    (tmp_path / "kubeconfig").write_text(KUBECONFIG.replace("TOKEN", token))
    (tmp_path / "tokens").write_text(f"{token},admin,1,system:masters\n")
    subprocess.run(["openssl", "genrsa", "-out", tmp_path / "key"], check=True, capture_output=True)
    api_server = (
        "kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=. --token-auth-file=tokens"
        " --bind-address=127.0.0.1 --advertise-address=198.18.0.1 --endpoint-reconciler-type=none"
        " --service-account-key-file=key --service-account-signing-key-file=key"
        " --service-account-issuer=test --service-cluster-ip-range=198.19.0.0/24"
    )
    with contextlib.ExitStack() as stack:
        space = stack.enter_context(contextlib.closing(Namespace()))
        log = stack.enter_context((tmp_path / "log").open("wb"))
        for command in ("etcd", api_server):
            process = subprocess.Popen(
                [*space.prefix, *command.split()],
                cwd=tmp_path,
                stdout=log,
                stderr=log,
                preexec_fn=die_with_parent,
            )
            stack.enter_context(process)
            stack.callback(process.kill)

        def run(*command: object, given: str = "") -> subprocess.CompletedProcess[str]:
            variables = ["env", f"HOME={tmp_path}", f"KUBECONFIG={tmp_path}/kubeconfig"]
            words = [*space.prefix, *variables, *map(str, command)]
            return subprocess.run(words, input=given, capture_output=True, text=True)

        label = "pod-security.kubernetes.io/warn=restricted"
        until(
            lambda: run("kubectl", "label", "namespace", "default", label).returncode == 0,
            300,
            lambda: (tmp_path / "log").read_text()[-3000:],
        )
        yield run


def apply(run: Run, text: str, *options: str) -> str:
    done = run(*APPLY, *options, given=text)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_kubernetes_takes_the_manifest_under_its_strictest_rules_for_pods(run: Run) -> None:
    text = MANIFEST.read_text()
    assert apply(run, text).count(" created\n") == 6
    # Both checks are really made.
    assert "unknown field" in run(*APPLY, given=text.replace("fsGroup:", "fsGrup:")).stderr
    assert "restricted" in run(*APPLY, given=text.replace("- ALL", "- KILL")).stderr


@pytest.mark.skipif(lacks_history(), reason="needs the git history")
def test_the_manifest_can_be_applied_over_that_of_1_1_0(run: Run) -> None:
    file = f"{RELEASES['1.1.0']}:{MANIFEST.relative_to(ROOT)}"
    old = subprocess.check_output(["git", "show", file], cwd=ROOT, text=True)
    assert run("kubectl", "create", "namespace", "old").returncode == 0
    services = ("kubectl", "get", "services", "--namespace=old", "-o=jsonpath={.items[*].spec}")
    apply(run, old, "--namespace=old")
    before = run(*services).stdout
    assert apply(run, MANIFEST.read_text(), "--namespace=old").count(" created\n") == 1
    assert run(*services).stdout == before != ""


@pytest.mark.parametrize("values", [IMAGE, EVERYTHING, IMAGE | {"persistence": {"enabled": False}}])
def test_kubernetes_takes_the_chart_under_the_same_rules(run: Run, values: dict[str, Any]) -> None:
    apply(run, rendered(values), "--dry-run=server")


def test_helm_refuses_upgrades_that_would_leave_data_behind(run: Run) -> None:
    def refusal(values: str) -> str:
        values += ",image.repository=localhost/zkd"
        done = run("helm", "upgrade", "--install", "a", CHART, "--set", values)
        return done.stderr if done.returncode else ""

    stateful_set = "statefulset/a-zookeeper"
    assert refusal("replicaCount=1") == ""
    assert "kubectl delete statefulset a-zookeeper" in refusal("replicaCount=3")
    assert run("kubectl", "delete", stateful_set).returncode == 0
    assert refusal("replicaCount=3") == ""

    apply(run, CLAIM)
    assert "data-a-zookeeper-1" in refusal("replicaCount=1")
    assert "data-a-zookeeper-1" in refusal("fullnameOverride=other")
    assert refusal("replicaCount=5") == ""

    assert run("kubectl", "annotate", stateful_set, "zkd/members-").returncode == 0  # as Bitnami's
    assert "importBitnami" in refusal("replicaCount=5")
    assert "replicaCount=5" in refusal("replicaCount=3,persistence.importBitnami=true")
    assert refusal("replicaCount=5,persistence.importBitnami=true") == ""
