"""conf/kubernetes/zkd.yaml, given to a real API server of Kubernetes in a network of its own."""

from __future__ import annotations

import contextlib
import secrets
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.harness.network import Namespace, missing
from tests.harness.process_tree import die_with_parent
from tests.harness.waiting import until
from tests.project.installs.kubelet import MANIFEST

TOOLS = ("etcd", "kube-apiserver", "kubectl", "openssl")
pytestmark = [
    pytest.mark.slow("packages"),
    pytest.mark.skipif(missing() is not None, reason=str(missing())),
    pytest.mark.skipif(not all(map(shutil.which, TOOLS)), reason=f"needs {TOOLS}"),
]
Kubectl = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture(name="kubectl")
def _kubectl(tmp_path: Path) -> Iterator[Kubectl]:
    token = secrets.token_hex()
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

        def kubectl(*arguments: str, given: str = "") -> subprocess.CompletedProcess[str]:
            login = [
                "--server=https://127.0.0.1:6443",
                f"--token={token}",
                "--kubeconfig=/dev/null",
            ]
            files = ["--certificate-authority=apiserver.crt", "--cache-dir=cache"]
            command = [*space.prefix, "kubectl", *login, *files, *arguments]
            return subprocess.run(
                command, cwd=tmp_path, input=given, capture_output=True, text=True
            )

        until(
            lambda: kubectl("get", "namespace", "default").returncode == 0,
            300,
            lambda: (tmp_path / "log").read_text()[-3000:],
        )
        yield kubectl


def test_kubernetes_takes_the_manifest_under_its_strictest_rules_for_pods(kubectl: Kubectl) -> None:
    label = "pod-security.kubernetes.io/warn=restricted"
    assert kubectl("label", "namespace", "default", label).returncode == 0
    apply = ("apply", "--validate=strict", "--warnings-as-errors", "-f", "-")
    text = MANIFEST.read_text()
    done = kubectl(*apply, given=text)
    assert done.returncode == 0, done.stderr
    assert done.stdout.count(" created\n") == 5
    # Both checks are really made.
    assert "unknown field" in kubectl(*apply, given=text.replace("fsGroup:", "fsGrup:")).stderr
    assert "restricted" in kubectl(*apply, given=text.replace("[ALL]", "[KILL]")).stderr
