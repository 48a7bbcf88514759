# An ensemble of three: kubectl apply -f zkd.yaml. Clients connect to zkd:2181.
# Replace localhost/zkd with the name of your image first. See docs/kubernetes.md.
# Generated from conf/helm/zkd by `python -m tests.project.installs.chart`.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: zkd
  labels:
    app.kubernetes.io/name: zkd
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: zkd
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 2181
    - ports: [{port: 7000}]
    # Without TLS or logins between members, whoever reaches these ports can join the ensemble.
    - ports: [{port: 2888}, {port: 3888}]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: zkd
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: zkd
  labels:
    app.kubernetes.io/name: zkd
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: zkd
---
apiVersion: v1
kind: Service
metadata:
  name: zkd-members
  labels:
    app.kubernetes.io/name: zkd
spec:
  clusterIP: None
  # A member is ready only after it has resolved the other members' names.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: zkd
  ports:
    - {name: client, port: 2181}
    - {name: quorum, port: 2888}
    - {name: election, port: 3888}
    - {name: metrics, port: 7000}
---
apiVersion: v1
kind: Service
metadata:
  name: zkd
  labels:
    app.kubernetes.io/name: zkd
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: zkd
  ports:
    - {name: client, port: 2181}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: zkd
  labels:
    app.kubernetes.io/name: zkd
  annotations:
    zkd/members: "3"
spec:
  serviceName: zkd-members
  replicas: 3
  # The first pod cannot become ready without the others.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: zkd
  template:
    metadata:
      labels:
        app.kubernetes.io/name: zkd
      annotations:
        kubectl.kubernetes.io/default-container: zkd
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      serviceAccountName: default
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: zkd
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: zkd
      securityContext:
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 1000
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
      initContainers:
        - name: volume
          command: [python3, -u, /scripts/volume.py]
          image: "localhost/zkd:1.4.0"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: scripts, mountPath: /scripts}
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: ZOO_SERVERS
              value: >-
                server.1=zkd-0.zkd-members.$(NAMESPACE).svc.cluster.local:2888:3888;2181
                server.2=zkd-1.zkd-members.$(NAMESPACE).svc.cluster.local:2888:3888;2181
                server.3=zkd-2.zkd-members.$(NAMESPACE).svc.cluster.local:2888:3888;2181
            - {name: ZOO_DATA_LOG_DIR, value: /data}
            - name: ZOO_CFG_EXTRA
              value: >-
                4lw.loopback.networks=127.0.0.1/32,::1/128
                ensemble.join=true
                frontends=1
                initLimit=10
                metricsProvider.className=prometheus
                metricsProvider.httpPort=7000
                quorumListenOnAllIPs=true
                snapshot.interval=1h
                syncLimit=5
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: "1"
              memory: 1Gi
      containers:
        - name: zkd
          # Pod 0 is server 1.
          command: [python3, -u, /scripts/start.py]
          args: [zkd, container, run, --id-from-hostname]
          image: "localhost/zkd:1.4.0"
          imagePullPolicy: IfNotPresent
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: scripts, mountPath: /scripts}
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: ZOO_SERVERS
              value: >-
                server.1=zkd-0.zkd-members.$(NAMESPACE).svc.cluster.local:2888:3888;2181
                server.2=zkd-1.zkd-members.$(NAMESPACE).svc.cluster.local:2888:3888;2181
                server.3=zkd-2.zkd-members.$(NAMESPACE).svc.cluster.local:2888:3888;2181
            - {name: ZOO_DATA_LOG_DIR, value: /data}
            - name: ZOO_CFG_EXTRA
              value: >-
                4lw.loopback.networks=127.0.0.1/32,::1/128
                ensemble.join=true
                frontends=1
                initLimit=10
                metricsProvider.className=prometheus
                metricsProvider.httpPort=7000
                quorumListenOnAllIPs=true
                snapshot.interval=1h
                syncLimit=5
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: "1"
              memory: 1Gi
          ports:
            - {name: client, containerPort: 2181}
            - {name: quorum, containerPort: 2888}
            - {name: election, containerPort: 3888}
            - {name: metrics, containerPort: 7000}
          # The probes use exec instead of httpGet, so that the admin server stays on the pod's loopback.
          # A member without a quorum is alive: a restart would not help it.
          # Under a CPU limit, a server may answer late. zkd itself restarts a process that hangs.
          startupProbe:
            exec: {command: [bash, /scripts/probe.sh, --liveness]}
            periodSeconds: 5
            timeoutSeconds: 20
            failureThreshold: 120
          livenessProbe:
            exec: {command: [bash, /scripts/probe.sh, --liveness, --or-busy]}
            periodSeconds: 20
            timeoutSeconds: 20
            failureThreshold: 6
          readinessProbe:
            exec: {command: [bash, /scripts/probe.sh]}
            periodSeconds: 10
            timeoutSeconds: 20
            failureThreshold: 2
      volumes:
        - {name: scripts, configMap: {name: zkd-files}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests: {storage: 10Gi}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: zkd-files
  labels:
    app.kubernetes.io/name: zkd
data:
  members.py: |
    """Asks the other members whether they have data, with the TLS and the login of this member.

    A member answers any server that is not a voter with its vote. An open port proves nothing, because
    a proxy or a frozen server accepts connections too.
    """

    import asyncio
    import dataclasses
    import random
    from collections.abc import Generator
    from pathlib import Path
    from types import SimpleNamespace

    from zkd.base.jute.election import LOOKING, WireNotification
    from zkd.config import load
    from zkd.server.peer.member import settings
    from zkd.server.peer.wire.election_port import ElectionNet
    from zkd.zab import identities

    EMPTY, DATA, SILENT = "is empty", "has data", "has not answered"
    OUTSIDERS = range(1_000_000, 2_000_000)
    """The server IDs under which a pod asks, so that no member takes the question for a vote."""
    INTERVAL_S = 1
    _NO_VOTE = -(1 << 63)
    _QUESTION = WireNotification(LOOKING, _NO_VOTE, _NO_VOTE, 0, _NO_VOTE, version=0).encode()


    def answer_in(message: bytes) -> str:
        vote = WireNotification.read(message)
        if vote is None:
            return SILENT
        # A member that cannot lead may vote for an empty one, but it still states its own ensemble.
        _, identity = identities.split(vote.config)
        if vote.zxid or vote.peer_epoch or (identity and (identity.settled or identity.former)):
            return DATA
        return EMPTY if vote.state == LOOKING else SILENT


    def answers(file: Path) -> Generator[dict[int, str]]:
        """Yield every second, without an end, each other pod's answer on its present connection."""
        config = load(file)
        others = settings.election_addresses(config.servers)
        del others[config.my_id]
        with asyncio.Runner() as runner:
            loop = runner.get_loop()
            own = settings.election_settings(config, settings.security(config, loop))
            own = dataclasses.replace(own, my_id=random.choice(OUTSIDERS))
            events = SimpleNamespace(on_message=lambda *_: None)
            port = ElectionNet(loop, own, others, events, random.Random())
            try:
                while True:
                    for sid in others:
                        port.send(sid, _QUESTION)
                    runner.run(asyncio.sleep(INTERVAL_S))
                    yield {sid - 1: answer_in(port.last_notification(sid)) for sid in others}
            finally:
                runner.run(port.close())
  probe.sh: |
    # Does what `zkd container health [--liveness]` does. With the admin server at its default address,
    # it needs no Python, whose start would take a tenth of a CPU at the rate of the probes.
    # With --or-busy as the second argument, only a closed port or the status 503 is a failure.
    if grep -Eqs '^(zookeeper\.)?admin\.(enableServer|server|forceHttps)' /data/zoo.cfg; then
        exec zkd container health $1
    fi
    [ "$1" = --liveness ] && path=/livez || path=/readyz
    exec 3<> /dev/tcp/127.0.0.1/8080 || exit 1
    printf 'GET %s HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n' $path >&3
    read -r -d '' -t 15 response <&3
    echo "${response#*$'\r\n\r\n'}"
    [[ $response == "HTTP/1.1 200 "* || ($2 == --or-busy && $response != "HTTP/1.1 503 "*) ]]
  start.py: |
    """Becomes the command in its arguments, the server. Decides first whether pod 0 founds an ensemble.

    The permission to found is only in the environment of that one server, so each start asks again.
    This runs in the server's container, because a service mesh may give init containers no network.
    """

    import os
    import signal
    import sys
    from collections.abc import Mapping

    from volume import JOIN, has_data, hosts_in, is_new_ensemble, pod_name


    def server_environment(pod: str, environ: Mapping[str, str]) -> Mapping[str, str]:
        """Return the variables of the server. Exits if it would found an ensemble without the backup
        that was asked for."""
        size = len(hosts_in(environ["ZOO_SERVERS"]))
        if not pod.endswith("-0") or has_data() or not is_new_ensemble(size):
            return environ
        if source := environ.get("RESTORE_FROM"):
            sys.exit(
                f"no member has data, but the backup in {source} (restore.from) was not restored; to "
                f"restore it, run: kubectl delete pod {pod}"
            )
        print("no member has data, so this pod founds a new ensemble")
        return {**environ, "ZOO_CFG_EXTRA": f"{environ['ZOO_CFG_EXTRA']} {JOIN}=false"}


    if __name__ == "__main__":
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
        os.execvpe(sys.argv[1], sys.argv[1:], server_environment(pod_name(), os.environ))
  volume.py: |
    """Prepares a pod's volume: converts the data of Bitnami's chart, or restores a backup.

    Every server has ensemble.join=true, so empty pods need not wait for each other. Only pod 0 restores
    a backup, or founds an ensemble (start.py), after every other member has answered that it is empty.
    """

    import contextlib
    import os
    import re
    import signal
    import socket
    import subprocess
    import sys
    import time
    from collections.abc import Iterable, Mapping
    from pathlib import Path

    from zkd.storage.txnlog.log import LogReader

    DATA = Path("/data")
    JOIN = "ensemble.join"
    RCLONE_NO_DIRECTORY = 3
    RESIZE = 'see "Change the number of members" in docs/kubernetes.md'


    def hosts_in(text: str) -> list[str]:
        return list(dict(re.findall(r"\bserver\.(\d+)=([^:\s]+)", text)).values())


    def zkd(*arguments: str) -> None:
        """Run a command of zkd. Exits if it fails."""
        if status := subprocess.call(["zkd", *arguments]):
            sys.exit(status)


    def write_config() -> Path:
        zkd("container", "prepare", "--id-from-hostname")
        return DATA / "zoo.cfg"


    def has_data() -> bool:
        """Whether a server has ever synchronized or written here. Its files alone do not show that,
        because it creates them at its start. Files that cannot be read count as data."""
        try:
            with contextlib.closing(LogReader(DATA / "transactions.db")) as log:
                return bool(log.meta().current_epoch or log.last())
        except Exception:  # noqa: BLE001 - the server reports the damage, or repairs it
            return any(DATA.glob("*.db"))


    def is_new_ensemble(size: int) -> bool:
        """For the empty pod 0: wait for the others' answers, and return whether all are empty too."""
        if size == 1:
            return True
        print("this volume is empty; waiting until one member has data, or all are empty")
        from members import DATA as HAS_DATA  # slow to import, and only an empty pod needs it
        from members import EMPTY, answers

        before = None
        with contextlib.closing(answers(write_config())) as rounds:
            for others in rounds:
                if others != before:
                    print("; ".join(f"pod {pod} {answer}" for pod, answer in others.items()))
                before = others
                if HAS_DATA in others.values():
                    return False
                if set(others.values()) == {EMPTY}:
                    return True
        raise AssertionError("the answers have no end")


    def require_access(paths: Iterable[Path], mode: int) -> None:
        """Exit unless this user has the rights `mode` to each of the paths that exists."""
        for path in paths:
            if os.path.exists(path) and not os.access(path, mode):  # noqa: PTH110 - it never raises
                owner = path.stat().st_uid
                as_owner = f"podSecurityContext.runAsUser={owner}, or " if owner else ""
                sys.exit(
                    f"user {os.getuid()} cannot {'write' if mode & os.W_OK else 'read'} {path}, which "
                    f"belongs to user {owner}. Kubernetes does not apply fsGroup to every volume: set "
                    f"{as_owner}volumePermissions.enabled=true"
                )


    def import_bitnami(old: Path, environ: Mapping[str, str], *, is_alone: bool) -> None:
        if not environ.get("IMPORT_BITNAMI") or old.parent == DATA:
            sys.exit(
                f"{old} contains Apache ZooKeeper's data; if it is from Bitnami's chart, set "
                "persistence.importBitnami=true (docs/kubernetes.md)"
            )
        if is_alone and (epoch := old / "currentEpoch").exists():
            sys.exit(
                "this volume is from an ensemble, and may lack writes that the others have; set the "
                f"earlier replicaCount again, or delete {epoch} if this server already ran alone"
            )
        require_access([old.parent], os.W_OK)
        require_access([old.parent / "myid", *old.iterdir()], os.R_OK)
        zkd("import", str(old), "--replace", f"--server={write_config()}")
        old.rename(old.with_name(f"version-2.before-zkd-{int(time.time())}"))
        old.write_text("This file keeps Apache ZooKeeper from starting without zkd's writes.\n")


    def has_restored_ensemble(path: str) -> bool:
        """Whether an ensemble that began with a restore has sent a backup to this path of the store."""
        from zkd.ops.archive.manifest import Manifest

        command = ["rclone", "cat", "--max-depth=1", "--include=????????.json", f"store:{path}"]
        done = subprocess.run(command, stdout=subprocess.PIPE, check=False)
        if done.returncode not in (0, RCLONE_NO_DIRECTORY):
            sys.exit(f"cannot read {path} (backup.to), which may have newer data than restore.from")
        return any(Manifest.decode(line, path).ensemble.floor for line in done.stdout.splitlines())


    def doubt_about_restore(environ: Mapping[str, str], *, is_alone: bool) -> str:
        """Return why these empty volumes may be lost ones instead of new ones, or an empty text."""
        own, source = (environ.get(name, "").rstrip("/") for name in ("BACKUP_TO", "RESTORE_FROM"))
        is_latest = own == source and not environ["RESTORE_AT"]
        if own and not is_latest and has_restored_ensemble(own):
            return (
                "backup.to has the backup of an ensemble that was restored before, so this restore "
                f"may discard its later writes. To get those, set restore.from={environ['BACKUP_TO']} "
                "without restore.at, and restart all members together"
            )
        return "a single member cannot tell a new release from a lost volume" if is_alone else ""


    def restore(pod: str, environ: Mapping[str, str], *, is_alone: bool) -> None:
        mark, at = DATA / "restoring", environ["RESTORE_AT"]
        if doubt := doubt_about_restore(environ, is_alone=is_alone):
            print(f"{doubt}. To restore with the present values, run:")
            print(f"kubectl exec {pod} -c volume -- touch {mark}")
            while not mark.exists():
                time.sleep(1)
        server = f"--server={write_config()}"
        mark.touch()
        # --replace only moves aside files that have no data or remain from an interruption.
        zkd("restore", "--from-backup", "--replace", *(["--at", at] if at else []), server)
        mark.unlink()


    def fill(pod: str, me: int, size: int, environ: Mapping[str, str]) -> None:
        """Restore into an empty volume if that is due, and return when its server can do no harm."""
        if me == 0 and "RESTORE_AT" in environ:
            print(environ.get("STORE", ""))
            if is_new_ensemble(size):
                restore(pod, environ, is_alone=size == 1)
            else:
                print("the ensemble has data, so nothing is restored")
        else:
            print("this volume is empty")


    def prepare(pod: str, environ: Mapping[str, str]) -> None:
        """Return when the server may start. Exits with the reason if it must not."""
        me, size = int(pod.rpartition("-")[2]), len(hosts_in(environ["ZOO_SERVERS"]))
        if me >= size:
            sys.exit(f"{pod} is not a member, because kubectl scale adds none; {RESIZE}")
        config, mark = DATA / "zoo.cfg", DATA / "restoring"
        require_access([DATA, config, *DATA.glob("*.db")], os.R_OK | os.W_OK)
        for old in (DATA / "version-2", DATA / "data/version-2"):
            require_access([old.parent], os.X_OK)  # otherwise the old data would go unnoticed
            if old.is_dir():
                require_access([old], os.R_OK | os.X_OK)
                if any(old.iterdir()):
                    import_bitnami(old, environ, is_alone=size == 1)
        if has_data() and not mark.exists():
            before = len(hosts_in(config.read_text())) if config.exists() else 0
            if 2 * size <= before:
                sys.exit(
                    f"this volume is one of {before}, and may lack writes that the others have; "
                    f"set replicaCount={before} again, and {RESIZE}"
                )
            print("this volume has data, so nothing is restored")
            return
        fill(pod, me, size, environ)
        if mark.exists():
            sys.exit(
                "a restore into this volume did not finish; set restore.from again while no member "
                f"has data, or give up the restore with: kubectl delete pvc/data-{pod} pod/{pod}"
            )


    def pod_name() -> str:
        return socket.gethostname().partition(".")[0]


    if __name__ == "__main__":
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
        prepare(pod_name(), os.environ)
