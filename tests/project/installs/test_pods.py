"""Which of the chart's pods found, join or restore an ensemble, with the image's real servers, and
whether they run the image's plugins."""

from __future__ import annotations

import contextlib
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.network import Network
from tests.project.installs.chart import IMAGE, rendered
from tests.project.installs.containers import Image, build
from tests.project.installs.kubelet import Kubelet

pytestmark = pytest.mark.needs("helm", "image", "namespaces")
NEVER_S = 30
"""Several times what empty servers need to elect a leader."""


@pytest.mark.parametrize(("frozen", "mesh"), [(0, False), (2, True)], ids=["0-direct", "2-proxy"])
def test_two_empty_pods_beside_a_frozen_third_never_become_ready(
    image: Image, network: Network, tmp_path: Path, frozen: int, mesh: bool
) -> None:
    with contextlib.closing(Kubelet(image, network, tmp_path, mesh=mesh)) as kubelet:
        kubelet.start_and_publish(0, 1, 2)
        kubelet.await_probe("readiness", 0, 1, 2)
        kubelet.shell(frozen, "create", "/kept", "yes")
        empty = [ordinal for ordinal in kubelet.ordinals if ordinal != frozen]
        with kubelet.pods[frozen].frozen():
            for ordinal in empty:
                kubelet.pods[ordinal].kill()
                kubelet.lose_volume(ordinal)
            kubelet.start_and_publish(*empty)
            kubelet.await_probe("startup", *filter(None, empty))  # pod 0 waits for an answer
            end = time.monotonic() + NEVER_S
            while time.monotonic() < end:
                assert not any(kubelet.probe(n, "readiness") for n in empty), kubelet.logs()
                time.sleep(1)
            assert "nothing_to_join" in kubelet.pods[1].run("zkd", "status", "--json").stdout
        kubelet.await_probe("readiness", 0, 1, 2)
        for ordinal in empty:
            assert kubelet.shell(ordinal, "get", "/kept") == "yes"


def test_a_new_release_is_restored_behind_a_proxy_by_a_random_user(
    image: Image, network: Network, tmp_path: Path
) -> None:
    """A directory of pod 0 stands for the object store."""
    store = {
        "put": "dd status=none of=/store/{name}",
        "get": "cat /store/{name}",
        "list": "ls /store",
        "delete": "rm /store/{name}",
        "name": "store",
    }
    values = IMAGE | {
        "podSecurityContext": dict.fromkeys(("runAsUser", "runAsGroup", "fsGroup"), 1000650000),
        "zooCfg": {f"backup.{key}": text for key, text in store.items()},
        "extraVolumes": [{"name": "store", "emptyDir": {}}],
        "extraVolumeMounts": [{"name": "store", "mountPath": "/store"}],
    }
    s3 = {"endpoint": "http://127.0.0.1:9000", "existingSecret": "s3"}
    kubelet = Kubelet(image, network, tmp_path, rendered(values), mesh=True)
    with contextlib.closing(kubelet):
        kubelet.start_and_publish(0, 1, 2)
        kubelet.await_probe("readiness", 0, 1, 2)
        kubelet.shell(0, "create", "/kept", "yes")
        done = kubelet.pods[0].run("zkd", "backup", "/data/zoo.cfg")
        assert done.returncode == 0, done.stderr
        kubelet.delete_all()
        for ordinal in kubelet.ordinals:
            kubelet.lose_volume(ordinal)

        kubelet.apply(rendered(values | {"s3": s3, "restore": {"from": "bucket"}}))
        kubelet.start_and_publish(1, 2)
        kubelet.await_probe("startup", 1, 2)
        kubelet.start_and_publish(0)
        kubelet.await_probe("readiness", 0, 1, 2)
        assert kubelet.shell(2, "get", "/kept") == "yes"


@pytest.fixture(name="image_with_plugins")
def _image_with_plugins(tmp_path: Path, debian: Path) -> Iterator[Image]:
    """With the build arguments of the login plugins' READMEs. python-ldap is compiled."""
    (folder := tmp_path / "image").mkdir()
    yield build(
        folder,
        debian,
        ZKD_COMPILE="0",
        PLUGINS="./plugins/zkd-auth-ldap ./plugins/zkd-auth-oidc",
        PLUGINS_BUILD_DEPENDS="gcc libc6-dev libldap2-dev libsasl2-dev",
    )
    shutil.rmtree(folder)


def test_a_pod_runs_the_plugins_of_its_image(
    image_with_plugins: Image, network: Network, tmp_path: Path
) -> None:
    keys = {
        "authProvider.1": "plugin:ldap",
        "plugin.auth.ldap.url": "ldaps://localhost:1636",
        "plugin.auth.ldap.user.dn": "uid={user},dc=example,dc=org",
        "authProvider.2": "plugin:oidc",
        "plugin.auth.oidc.issuer": "https://localhost:1443",
        "plugin.auth.oidc.audience": "zkd",
    }
    values = IMAGE | {
        "replicaCount": 1,
        "podSecurityContext": dict.fromkeys(("runAsUser", "runAsGroup", "fsGroup"), 1000650000),
        "zooCfg": keys,
    }
    kubelet = Kubelet(image_with_plugins, network, tmp_path, rendered(values))
    with contextlib.closing(kubelet):
        kubelet.start_and_publish(0)
        kubelet.await_probe("readiness", 0)
        # A server refuses an ACL with an unknown scheme.
        kubelet.shell(0, "create", "/private", "x", "ldap:ann:r,oidc:ann:r")
        assert kubelet.pods[0].run("sh", "-c", "command -v gcc").returncode != 0
