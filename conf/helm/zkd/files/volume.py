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
