"""Kubernetes' API server from conda-forge, with its default RBAC, in a network namespace."""

from __future__ import annotations

import contextlib
import json
import secrets
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.harness import maven
from tests.harness.certificates import Authority, by_openssl
from tests.harness.network import Namespace
from tests.harness.process_tree import die_with_parent
from tests.harness.waiting import until

PACKAGES = ("kubernetes-server=1.34.3", "kubernetes-client=1.34.3", "etcd")
PROGRAMS = ("kube-apiserver", "kubectl", "etcd")
ISSUER = "https://kubernetes.default.svc.cluster.local"
READY_WITHIN_S = 400


def programs() -> Path:
    """Return the directory of PROGRAMS, which are downloaded if they are not there."""

    def build(target: Path) -> None:
        prefix = target.with_name("prefix")
        maven.download("micromamba", "create", "-qy", "-p", prefix, "-c", "conda-forge", *PACKAGES)
        for name in PROGRAMS:
            (prefix / "bin" / name).rename(target / name)

    return maven.cached("kubernetes", " ".join(PACKAGES).encode(), build)


@contextlib.contextmanager
def running(folder: Path, space: Namespace, host: str) -> Iterator[Path]:
    """Run etcd and the API server in `space`. Yield the kubeconfig of its administrator."""
    authority, token, log = Authority(folder), secrets.token_hex(), folder / "kubernetes.log"
    certificate = authority.issue("apiserver", [host])
    signing = by_openssl(folder / "accounts.pem", "-newkey", "rsa:2048").with_suffix(".key")
    (folder / "tokens").write_text(f"{token},admin,1,system:masters\n")
    cluster = {"server": f"https://{host}:6443", "certificate-authority": str(authority.trusted)}
    config = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "current-context": "test",
    }
    (kubeconfig := folder / "kubeconfig").write_text(json.dumps(config))
    api_server = (
        f"kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address={host}"
        f" --advertise-address={host} --endpoint-reconciler-type=none --cert-dir=."
        f" --tls-cert-file={certificate.name} --tls-private-key-file={certificate.name}"
        " --token-auth-file=tokens --authorization-mode=Node,RBAC"
        f" --service-account-issuer={ISSUER} --service-account-key-file={signing.name}"
        f" --service-account-signing-key-file={signing.name}"
        " --service-cluster-ip-range=198.19.0.0/24"
    )
    with contextlib.ExitStack() as stack:
        out = stack.enter_context(log.open("wb"))
        for program, *arguments in (["etcd", "--unsafe-no-fsync"], api_server.split()):
            process = subprocess.Popen(
                [*space.prefix, programs() / program, *arguments],
                cwd=folder,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                preexec_fn=die_with_parent,
            )
            stack.enter_context(process)
            stack.callback(process.kill)

        def is_ready() -> bool:
            assert process.poll() is None, log.read_text()[-3000:]
            ask = [programs() / "kubectl", f"--kubeconfig={kubeconfig}", "get", "--raw=/readyz"]
            return subprocess.run(ask, capture_output=True, check=False).returncode == 0

        until(is_ready, READY_WITHIN_S, lambda: log.read_text()[-3000:])
        yield kubeconfig
