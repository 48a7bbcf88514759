"""A MinIO server on loopback, with the bucket `zkd` and a key that is limited to that bucket."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.harness.process_tree import die_with_parent
from tests.harness.servers import free_port
from tests.harness.waiting import until

SECRET = "secret-of-the-test"
ACTIONS = ["ListBucket", "GetObject", "PutObject", "DeleteObject", "AbortMultipartUpload"]


@dataclass(frozen=True)
class Minio:
    programs: Path
    home: Path
    address: str

    @property
    def environment(self) -> dict[str, str]:
        """Inherits no credentials or proxy, and turns off all that contacts other hosts."""
        off = ("MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE", "MC_UPDATE")
        return dict.fromkeys(off, "off") | {
            "HOME": str(self.home),
            "PATH": os.defpath,
            "MINIO_ROOT_USER": "admin",
            "MINIO_ROOT_PASSWORD": SECRET,
            "MC_HOST_own": f"http://admin:{SECRET}@{self.address}",
        }

    def mc(self, *words: str | Path) -> bool:
        """Run MinIO's client, in which this server is called `own`. True if it succeeds."""
        command = [self.programs / "mc", "--quiet", *words]
        options = {"env": self.environment, "cwd": self.home, "capture_output": True}
        return subprocess.run(command, check=False, **options).returncode == 0

    def remote(self, address: str = "") -> str:
        """Return rclone.conf for the limited key. `address`: the address of a proxy."""
        return (
            f"[store]\ntype = s3\nprovider = Minio\nendpoint = http://{address or self.address}\n"
            "region = us-east-1\nenv_auth = false\n"
            f"access_key_id = backup\nsecret_access_key = {SECRET}\n"
        )

    def names(self) -> list[str]:
        """Return the complete objects. Reading MinIO's directory is cheap enough for polling."""
        return [path.parent.name for path in self.home.glob("data/zkd/*/xl.meta")]


@contextmanager
def minio(home: Path) -> Iterator[Minio]:
    programs = Path(os.getenv("ZKD_CURRENT", ""))
    if not all((programs / name).is_file() for name in ("minio", "mc")):
        pytest.skip("MinIO is not installed: run make suite NAME=operation")
    home.mkdir()
    server = Minio(programs, home, f"127.0.0.1:{free_port()}")
    statement = {
        "Effect": "Allow",
        "Action": [f"s3:{action}" for action in ACTIONS],
        "Resource": ["arn:aws:s3:::zkd", "arn:aws:s3:::zkd/*"],
    }
    (home / "policy").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    command = [programs / "minio", "server", "--quiet", "--address", server.address, home / "data"]
    with subprocess.Popen(command, env=server.environment, preexec_fn=die_with_parent) as process:
        try:
            until(lambda: server.mc("mb", "own/zkd"))
            until(lambda: server.mc("admin", "user", "add", "own", "backup", SECRET))
            assert server.mc("admin", "policy", "create", "own", "bucket", home / "policy")
            assert server.mc("admin", "policy", "attach", "own", "bucket", "--user", "backup")
            yield server
        finally:
            process.kill()
