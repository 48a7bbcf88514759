"""The manifest and the chart, given to a real API server of Kubernetes in a network of its own."""

from __future__ import annotations

import contextlib
import json
import secrets
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.compatibility.contract.record import RELEASES
from tests.harness.network import Namespace, Network
from tests.harness.process_tree import die_with_parent
from tests.harness.waiting import until
from tests.project.installs.chart import CHART, EVERYTHING, IMAGE, rendered
from tests.project.installs.containers import WITHIN_S, Image
from tests.project.installs.kubelet import MANIFEST, NAMESPACE, Kubelet
from tests.project.installs.run import ROOT

pytestmark = [
    pytest.mark.needs("image"),
    pytest.mark.needs("kubernetes", "helm"),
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


@pytest.fixture(name="run", scope="module")
def _run(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Run]:
    """Runs kubectl or helm against an API server that has no nodes, and few controllers."""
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
    controllers = (
        "kube-controller-manager --kubeconfig=kubeconfig --leader-elect=false --secure-port=0"
        " --controllers=statefulset,serviceaccount"
    )
    with contextlib.ExitStack() as stack:
        space = stack.enter_context(contextlib.closing(Namespace()))
        log = stack.enter_context((tmp_path / "log").open("wb"))

        def start(command: str) -> None:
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

        start("etcd")
        start(api_server)
        label = "pod-security.kubernetes.io/warn=restricted"
        until(
            lambda: run("kubectl", "label", "namespace", "default", label).returncode == 0,
            300,
            lambda: (tmp_path / "log").read_text()[-3000:],
        )
        start(controllers)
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


@pytest.mark.needs("git")
def test_the_manifest_can_be_applied_over_the_last_release(run: Run) -> None:
    file = f"{[*RELEASES.values()][-1]}:{MANIFEST.relative_to(ROOT)}"
    old = subprocess.check_output(["git", "show", file], cwd=ROOT, text=True)
    assert run("kubectl", "create", "namespace", "old").returncode == 0
    services = ("kubectl", "get", "services", "--namespace=old", "-o=jsonpath={.items[*].spec}")
    apply(run, old, "--namespace=old")
    before = run(*services).stdout
    assert " created\n" not in apply(run, MANIFEST.read_text(), "--namespace=old")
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
    run("kubectl", "delete", "pod/a-zookeeper-0")  # there is no garbage collector
    assert refusal("replicaCount=3") == ""

    until(lambda: run("kubectl", "get", "pvc/data-a-zookeeper-1").returncode == 0)
    assert "data-a-zookeeper-1" in refusal("replicaCount=1")
    assert "data-a-zookeeper-0" in refusal("fullnameOverride=other")
    assert refusal("replicaCount=5") == ""

    assert run("kubectl", "annotate", stateful_set, "zkd/members-").returncode == 0  # as Bitnami's
    assert "importBitnami" in refusal("replicaCount=5")
    assert "replicaCount=5" in refusal("replicaCount=3,persistence.importBitnami=true")
    assert refusal("replicaCount=5,persistence.importBitnami=true") == ""


class Release:
    """A release whose pods the real StatefulSet controller creates and deletes. No pod has a node,
    so a deleted pod is gone at once."""

    def __init__(self, run: Run, namespace: str) -> None:
        self._run, self._namespace = run, f"--namespace={namespace}"
        assert run("kubectl", "create", "namespace", namespace).returncode == 0

    def kubectl(self, *arguments: str) -> str:
        done = self._run("kubectl", self._namespace, *arguments)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def helm(self, *arguments: object) -> subprocess.CompletedProcess[str]:
        return self._run("helm", self._namespace, *arguments)

    def refusal(self, *values: str) -> str:
        """Install or upgrade the release; the error, if any."""
        options = [f"--set={value}" for value in ("image.repository=localhost/zkd", *values)]
        done = self.helm("upgrade", "--install", "shop", CHART, *options)
        return done.stderr if done.returncode else ""

    def pods(self) -> dict[int, str]:
        """The UID of each pod."""
        items = json.loads(self.kubectl("get", "pods", "-o=json"))["items"]
        return {int(pod["metadata"]["name"][-1]): pod["metadata"]["uid"] for pod in items}

    def report(self, ordinal: int, *, is_ready: bool) -> None:
        """Set a pod's status, as its kubelet does."""
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        patch = json.dumps({"status": {"phase": "Running", "conditions": [condition]}})
        self.kubectl("patch", f"pod/shop-zookeeper-{ordinal}", "--subresource=status", "-p", patch)

    def report_all(self, states: str) -> None:
        """`states` has r for each ready pod. Waits until the controller has counted them."""
        until(lambda: len(self.pods()) == len(states), WITHIN_S)
        for ordinal, state in enumerate(states):
            self.report(ordinal, is_ready=state == "r")
        count = ("get", "statefulset/shop-zookeeper", "-o=jsonpath={.status.readyReplicas}")
        until(lambda: int(self.kubectl(*count) or 0) == states.count("r"), WITHIN_S)


@pytest.mark.needs("namespaces")
def test_an_upgrade_while_pod_0_is_down_leaves_two_members_serving(
    run: Run, image: Image, network: Network, tmp_path: Path
) -> None:
    release, more = Release(run, NAMESPACE), "zooCfg.maxClientCnxns=77"

    def replace(ordinal: int) -> None:
        """Wait until the controller has replaced this pod and no other, and run the new pod."""
        until(lambda: release.pods().get(ordinal, uids[ordinal]) != uids[ordinal], WITHIN_S)
        kubelet.pods[ordinal].kill()
        others = [other for other in kubelet.ordinals if other != ordinal]
        kubelet.await_probe("readiness", *others)
        kubelet.shell(others[0], "create", f"/without-{ordinal}")
        assert "maxClientCnxns=77" in release.kubectl(
            "get", f"pod/shop-zookeeper-{ordinal}", "-oyaml"
        )
        kubelet.apply(release.helm("get", "manifest", "shop").stdout)
        kubelet.start_and_publish(ordinal)
        kubelet.await_probe("readiness", ordinal)
        now = release.pods()
        assert all(now[other] == uids[other] for other in others)
        uids.update(now)
        release.report(ordinal, is_ready=True)

    assert release.refusal() == ""
    text = release.helm("get", "manifest", "shop").stdout
    with contextlib.closing(Kubelet(image, network, tmp_path, text)) as kubelet:
        kubelet.start_and_publish(0, 1, 2)
        kubelet.await_probe("readiness", 0, 1, 2)
        kubelet.pods[0].kill()
        release.report_all("-rr")
        uids = release.pods()

        refusal = release.refusal(more)
        time.sleep(5)
        assert release.pods() == uids
        assert "shop-zookeeper-0" in refusal
        assert release.refusal(more, "updateStrategy.type=OnDelete") == ""
        assert "shop-zookeeper-0" in release.refusal(more)
        release.kubectl("delete", "pod/shop-zookeeper-0")
        replace(0)

        assert release.refusal(more) == ""
        replace(2)
        replace(1)


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize(
    ("states", "value", "is_refused"),
    [
        ("r-r", "initLimit=11", True),
        ("r-r", "service.type=NodePort", False),  # no pod changes
        ("rr-", "initLimit=11", False),  # the controller begins with the last pod
        ("--r", "initLimit=11", False),  # there is no quorum to lose
        ("-rr", "updateStrategy.force=true,initLimit=11", False),
        ("-rrrr", "initLimit=11", False),
        ("-r-rr", "initLimit=11", True),
        ("-rrrr", "replicaCount=3", True),
        ("rrr--", "replicaCount=3", False),
    ],
)
def test_helm_refuses_only_upgrades_that_would_stop_the_quorum(
    run: Run, states: str, value: str, is_refused: bool
) -> None:
    release, count = Release(run, f"n{secrets.token_hex(4)}"), f"replicaCount={len(states)}"
    assert release.refusal(count) == ""
    release.report_all(states)
    refusal = release.refusal(count, value)
    assert "updateStrategy.force" in refusal if is_refused else refusal == ""


@pytest.mark.needs("namespaces")
def test_helm_refuses_a_restore_into_members_that_serve(run: Run) -> None:
    release = Release(run, "restoring")
    restore = "restore.from=bucket,s3.endpoint=http://127.0.0.1,s3.existingSecret=s3"
    assert release.refusal() == ""
    release.report_all("rrr")
    assert "restore nothing" in release.refusal(restore)
    release.report_all("---")
    assert release.refusal(restore, "updateStrategy.type=OnDelete") == ""
    release.report_all("rrr")
    assert release.refusal(restore, "initLimit=11") == "", "the value may stay after its restore"


@pytest.mark.needs("namespaces")
def test_the_admission_policy_refuses_updates_that_skip_helms_lookups(run: Run) -> None:
    release = Release(run, "argo")

    def refusal(*options: str, **values: Any) -> str:
        strategy = {"admissionPolicy": True} | values.pop("updateStrategy", {})
        text = rendered(IMAGE | values | {"namespaceOverride": "argo", "updateStrategy": strategy})
        done = run("kubectl", "apply", "--validate=strict", "-f", "-", *options, given=text)
        return done.stderr if done.returncode else ""

    trial = "--dry-run=server"
    assert refusal() == ""
    release.report_all("-rr")
    until(lambda: "updateStrategy.force" in refusal(trial, initLimit=11))  # it applies a bit later
    assert "replicaCount" in refusal(trial, replicaCount=5)
    assert refusal(trial, commonAnnotations={"a": "b"}) == ""
    assert refusal(trial, initLimit=11, updateStrategy={"force": True}) == ""
    assert refusal(initLimit=11, updateStrategy={"type": "OnDelete"}) == ""
    assert "updateStrategy.force" in refusal(initLimit=11)
    release.report_all("rrr")
    assert refusal(initLimit=11) == ""
