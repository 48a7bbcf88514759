"""What Helm renders from conf/helm/zkd, alone and as a subchart, and which values it refuses."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.compatibility.contract.record import RELEASES
from tests.project.installs.chart import CHART, EVERYTHING, IMAGE, helm, manifest, rendered
from tests.project.installs.kubelet import MANIFEST
from tests.project.installs.run import ROOT
from zkd.config import keys, load
from zkd.ops.container import files, variables

pytestmark = [
    pytest.mark.needs("helm"),
]
PARENT = """
apiVersion: v2
name: parent
version: 1.0.0
dependencies: [{name: zkd, version: "*", alias: zookeeper, condition: zookeeper.enabled}]
"""
PARENT_VALUES = """
global: {imageRegistry: registry.example, imagePullSecrets: [pull], storageClass: ssd, cloud: other}
zookeeper:
  enabled: true
  image: {registry: null, repository: zkd, tag: mine}
  replicaCount: 1
  minServerId: 1
  port: 2181
  urlOverride: elsewhere:2181
  url: elsewhere
  rootNode: /app
  service: {port: 2181}
  resourcesPreset: micro
  livenessProbe: {enabled: true}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {}}
  volumePermissions: {enabled: false, image: {repository: bitnami/os-shell}}
  heapSize: "1024"
  jvmFlags: -Djute.maxbuffer=4000000
  autopurge: {purgeInterval: 1, snapRetainCount: 5}
  resources: {limits: {}, requests: {memory: 1.25Gi}}
  persistence: {enabled: true, existingClaim: "", storageClass: null}
  pdb: {create: false}
  metrics: {enabled: true, prometheusRule: {enabled: true}, serviceMonitor: {enabled: true}}
"""
"""These include the kinds of value that the charts of Pinot and SigNoz give to Bitnami's."""


def objects_in(text: str) -> dict[tuple[str, str], Any]:
    return {(one["kind"], one["metadata"]["name"]): one for one in yaml.safe_load_all(text) if one}


def settings_of(container: dict[str, Any]) -> dict[str, str]:
    """Return the keys of the container's zoo.cfg. zkd must know every variable and key."""
    environ = {one["name"]: one.get("value", "") for one in container["env"]}
    assert files.ineffective_variables(environ, mounted=False) == []
    settings = {setting.name: setting.text for setting in variables.settings(environ)}
    assert all(keys.find(name) or name.startswith("server.") for name in settings)
    return settings


@pytest.mark.parametrize("values", [{}, IMAGE, EVERYTHING])
def test_the_chart_passes_the_linter(values: dict[str, Any]) -> None:
    done = helm("lint", "--strict", CHART, values=values)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_manifest_is_up_to_date() -> None:
    """To fix: python -m tests.project.installs.chart."""
    assert MANIFEST.read_text() == manifest()


def test_the_values_become_keys_of_zoo_cfg() -> None:
    stateful_set = objects_in(rendered(EVERYTHING))["StatefulSet", "shop-zookeeper"]
    pod = stateful_set["spec"]["template"]["spec"]
    server, restore = settings_of(pod["containers"][0]), settings_of(pod["initContainers"][-1])
    assert (server["jute.maxbuffer"], server["initLimit"]) == ("4000000", "20")
    assert (server["secureClientPort"], server["ssl.clientAuth"]) == ("3181", "need")
    assert "clientPort" not in server
    assert server["server.5"].endswith(":2888:3888")
    for key in ("sslQuorum", "sessionRequireClientSASLAuth", "quorum.auth.serverRequireSasl"):
        assert server[key] == "true"
    assert "bucket/new/" in server["backup.put"]
    assert "bucket/old/" in restore["backup.get"]
    variables = {one["name"]: one.get("value") for one in pod["initContainers"][-1]["env"]}
    assert variables["RESTORE_FROM"].startswith("bucket/old")
    assert f"{variables['BACKUP_TO'].rstrip('/')}/{{name}}" in server["backup.get"]


def pod_of(values: dict[str, Any], *options: str) -> dict[str, Any]:
    done = helm("template", "shop", CHART, *options, values=IMAGE | values)
    assert done.returncode == 0, done.stderr
    return objects_in(done.stdout)["StatefulSet", "shop-zookeeper"]["spec"]["template"]["spec"]


@pytest.mark.parametrize(
    ("adapt", "is_openshift", "has_user"),
    [("", False, True), ("", True, False), ("force", False, False), ("disabled", True, True)],
)
def test_openshift_assigns_the_user(adapt: str, is_openshift: bool, has_user: bool) -> None:
    options = ["--api-versions=security.openshift.io/v1"] if is_openshift else []
    if adapt:
        options.append(f"--set=global.compatibility.openshift.adaptSecurityContext={adapt}")
    text = yaml.safe_dump(
        pod_of(EVERYTHING | {"containerSecurityContext": {"runAsUser": 1}}, *options)
    )
    for field in ("runAsUser:", "runAsGroup:", "fsGroup:"):
        assert (field in text) == has_user
    assert "runAsNonRoot: true" in text


@pytest.mark.parametrize(
    ("size", "given", "limit"),
    [("8Gi", "", "24Gi"), ("500Mi", "", "24Gi"), ("0.5Ti", "", "1536Gi"), ("8Gi", "2Gi", "2Gi")],
)
def test_each_empty_dir_has_a_size_limit(size: str, given: str, limit: str) -> None:
    values = {"persistence": {"enabled": False, "size": size}, "emptyDirSizeLimit": given}
    volumes = pod_of(values | {"tls": EVERYTHING["tls"]})["volumes"]
    limits = {one["name"]: one["emptyDir"]["sizeLimit"] for one in volumes if "emptyDir" in one}
    assert limits == {"tmp": limit, "data": limit, "credentials": "16Mi"}


@pytest.mark.needs("root")
def test_volume_permissions_gives_another_users_files_to_the_server(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir(0o700)
    (tmp_path / "data/log").touch()
    subprocess.run(["chown", "-R", "1001:1001", tmp_path], check=True)
    values = {"volumePermissions": {"enabled": True}, "podSecurityContext": {"runAsUser": 2000000}}
    container = pod_of(values)["initContainers"][0]
    added = container["securityContext"]["capabilities"]["add"]
    bounds = "--bounding-set=-all" + "".join(f",+{name.lower()}" for name in added)
    subprocess.run(["setpriv", bounds, *container["command"][:-1], tmp_path], check=True)
    assert {path.stat().st_uid for path in (tmp_path, *tmp_path.rglob("*"))} == {2000000}


@pytest.mark.needs("git")
def test_the_values_of_the_last_release_suffice(tmp_path: Path) -> None:
    """`helm upgrade --reuse-values` takes even the defaults from the earlier chart."""
    chart = shutil.copytree(CHART, tmp_path / "zkd")
    file = f"{[*RELEASES.values()][-1]}:{CHART.relative_to(ROOT)}/values.yaml"
    (chart / "values.yaml").write_bytes(subprocess.check_output(["git", "show", file], cwd=ROOT))
    assert rendered(EVERYTHING, chart=chart) == rendered(EVERYTHING)


def test_a_converted_member_is_not_ready_while_java_has_its_old_address() -> None:
    [container] = pod_of({"persistence": {"importBitnami": True}})["containers"]
    assert container["readinessProbe"]["initialDelaySeconds"] > 30


def test_a_single_member_with_tls_keeps_its_port_without_tls(tmp_path: Path) -> None:
    values = {"replicaCount": 1, "tls": EVERYTHING["tls"]}
    settings = settings_of(pod_of(values)["containers"][0])
    (tmp_path / "myid").write_text("1")
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}")
    config = load(tmp_path / "zoo.cfg", settings | {"dataDir": str(tmp_path)})
    assert (config.listen_port, config.secure_listen_port) == (2181, 3181)


@pytest.mark.parametrize("text", ["", "../../../alerts.yaml"])
def test_a_copy_of_the_chart_without_the_alerts_is_refused(tmp_path: Path, text: str) -> None:
    """A checkout without symbolic links has the link's target as the file's text."""
    chart = shutil.copytree(CHART, tmp_path / "zkd")
    (chart / "files/alerts.yaml").write_text(text)
    values = IMAGE | {"metrics": {"enabled": True, "prometheusRule": {"enabled": True}}}
    done = helm("template", "shop", chart, values=values)
    assert done.returncode == 1
    assert "files/alerts.yaml" in done.stderr


def test_the_packaged_chart_replaces_bitnamis_in_a_parent(tmp_path: Path) -> None:
    (tmp_path / "Chart.yaml").write_text(PARENT)
    (tmp_path / "values.yaml").write_text(PARENT_VALUES)
    subprocess.run(["helm", "package", CHART, "-d", tmp_path / "charts"], check=True)
    assert objects_in(rendered({"zookeeper": {"enabled": False}}, chart=tmp_path)) == {}

    found = objects_in(rendered({}, chart=tmp_path))
    for name in ("shop-zookeeper", "shop-zookeeper-headless"):
        assert {"name": "tcp-client", "port": 2181} in found["Service", name]["spec"]["ports"]
    assert ("ConfigMap", "shop-zookeeper-scripts") not in found  # unconverted members need theirs
    rules = yaml.safe_load((ROOT / "conf/alerts.yaml").read_text())
    assert found["PrometheusRule", "shop-zookeeper"]["spec"] == rules
    wanted = found["ServiceMonitor", "shop-zookeeper"]["spec"]["selector"]["matchLabels"]
    selected = [
        key for key, one in found.items() if wanted.items() <= one["metadata"]["labels"].items()
    ]
    assert selected == [("Service", "shop-zookeeper-metrics")]

    spec = found["StatefulSet", "shop-zookeeper"]["spec"]
    assert spec["volumeClaimTemplates"][0]["spec"]["storageClassName"] == "ssd"
    assert spec["template"]["spec"]["imagePullSecrets"] == [{"name": "pull"}]
    [container] = spec["template"]["spec"]["containers"]
    assert container["image"] == "registry.example/zkd:mine"
    assert container["resources"] == {"limits": {}, "requests": {"memory": "1.25Gi"}}
    settings = settings_of(container)
    assert (settings["jute.maxbuffer"], settings["autopurge.snapRetainCount"]) == ("4000000", "5")


@pytest.mark.parametrize(
    ("value", "named"),
    [
        ("image.repository=", "image.repository"),
        ("image.repository=bitnami/zookeeper", "image.repository"),
        ("image.repository=registry:5000/zkd:1", "image.tag"),
        ("resources.limits.memory=512m", "resources.limits.memory"),
        ("persistence.size=8GB", "persistence.size"),
        ("s3.endpoint=http://ann:hunter2@127.0.0.1", "s3.endpoint"),
        ("backup.to=s3://bucket", "backup.to"),
        ("replicaCount=2", "replicaCount"),
        ("replicas=3", "replicas"),
        ("minServerId=10", "minServerId"),
        ("livenessProbe.enabled=false", "livenessProbe"),
        ("allowAnonymousLogin=false", "allowAnonymousLogin"),
        ("auth.enabled=true", "auth.client.enabled"),
        ("auth.client.enabled=true", "auth.client.serverUsers"),
        ("auth.client.serverPasswords=hunter2", "existingSecret"),
        ("auth.quorum.enabled=true", "auth.quorum.existingSecret"),
        ("tls.client.enabled=true", "tls.client.existingSecret"),
        ("tls.quorum.autoGenerated=true", "existingSecret"),
        ("tls.client.keystorePassword=hunter2", "keystorePassword"),
        ("service.disableBaseClientPort=true", "tls.client.enabled"),
        ("persistence.existingClaim=old", "data-shop-zookeeper-0"),
        ("dataLogDir=/log", "dataLogDir"),
        (r"zooCfg.ensemble\.join=false", "ensemble.join"),
        ("service.port=2182", "2181"),
        ("updateStrategy.rollingUpdate.partition=1", "OnDelete"),
        ("emptyDirSizeLimit=1GB", "emptyDirSizeLimit"),
        ("global.compatibility.openshift.adaptSecurityContext=true", "adaptSecurityContext"),
        (
            "volumePermissions.enabled=true,global.compatibility.openshift.adaptSecurityContext=force",
            "adaptSecurityContext=disabled",
        ),
        ("configuration=a", "zooCfg"),
        ("zooCfg.dataDir=/tmp", "dataDir"),
        (r"zooCfg.ssl\.keyStore\.password=hunter2", "extraEnvVars"),
        ("extraEnvVars[0].name=ZOO_SERVERS", "ZOO_SERVERS"),
        ("extraEnvVars[0].name=ZOO_INIT_LIMIT", "zooCfg"),
        ("extraEnvVars[0].name=SERVER_JVMFLAGS", "zooCfg"),
        ("jvmFlags=-Xmx1g -Dzookeeper.4lw.commands.whitelist=*", "4lw.commands.whitelist"),
        ("jvmFlags=-Dfrontends=2", "zooCfg"),
        ("jvmFlags=-Dzookeeper.dataDir=/tmp", "dataDir"),
        ("jvmFlags=-Dzookeeper.ssl.keyStore.password=hunter2=", "extraEnvVars"),
        ("metrics.serviceMonitor.enabled=true", "metrics.enabled"),
        ("metrics.prometheusRule.enabled=true", "metrics.enabled"),
        ("backup.enabled=true", "backup.to"),
        ("restore.from=bucket", "s3.endpoint"),
        ("restore.at=1h", "restore.from"),
    ],
)
def test_a_value_that_would_not_have_its_effect_is_refused(value: str, named: str) -> None:
    done = helm("template", "shop", CHART, "--set", value, values=IMAGE)
    assert done.returncode == 1
    assert named in done.stderr
    assert "hunter2" not in done.stderr
