"""The files that Apache ZooKeeper's tests of TLS need, and that are not in the jar."""

from __future__ import annotations

import shutil
from pathlib import Path

from tests.harness.maven import cached, run


def provide(directory: Path) -> None:
    """Put the files into the working directory of a test class."""
    stores = cached("published-stores", Path(__file__).read_bytes(), _make_stores)
    # The copies get new permissions, because zkd refuses a key store that everyone can read.
    for store in shutil.copytree(stores, directory / "src/test/resources/data/ssl").iterdir():
        store.chmod(0o600)


def _make_stores(target: Path) -> None:
    def keytool(store: str, *arguments: str) -> None:
        common = ("-keystore", f"{store}.jks", "-storepass", "testpass", "-alias", "test")
        run("keytool", *arguments, *common, cwd=target)

    names = ("-dname", "CN=localhost", "-ext", "SAN=DNS:localhost,IP:127.0.0.1")
    for store in ("testKeyStore", "testUntrustedKeyStore"):
        keytool(store, "-genkeypair", "-keyalg", "RSA", "-validity", "7300", *names)
    keytool("testKeyStore", "-exportcert", "-file", "test.cer")
    keytool("testTrustStore", "-importcert", "-noprompt", "-file", "test.cer")
