"""zkd/config/tls/issuers.py on each Python on which zkd uses it."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.harness.certificates import Authority
from zkd.config.tls import issuers

HANDSHAKES = """
import contextlib, runpy, ssl, sys

module, trusted, *peers = sys.argv[1:]

def admits(client, peer):
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(peer)
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    for side in [client.wrap_bio(back, there), server.wrap_bio(there, back, server_side=True)] * 2:
        try:
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
        except ssl.SSLCertVerificationError:
            return False
    return True

client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
client.check_hostname = False
client.load_verify_locations(trusted)
print("%d.%d" % sys.version_info[:2], sum(admits(client, peer) for peer in peers))
names = runpy.run_path(module)
names["distinguish_namesakes"](client)
print(*(admits(client, peer) for peer in peers))
"""


@pytest.mark.needs("index")
@pytest.mark.parametrize("version", issuers.TESTED_PYTHONS)
def test_each_trusted_ca_of_one_name_admits_its_peers(tmp_path: Path, version: str) -> None:
    create = ["micromamba", "create", "-qy", "-c", "conda-forge", "-p", tmp_path / "python"]
    subprocess.run([*create, f"python={version}"], check=True)
    cas = []
    for name in ("old", "new", "stranger"):
        (tmp_path / name).mkdir()
        cas.append(Authority(tmp_path / name))
    trusted = tmp_path / "both.pem"
    trusted.write_bytes(cas[0].trusted.read_bytes() + cas[1].trusted.read_bytes())
    source = Path(issuers.__file__).with_name("issuers.py")
    peers = [ca.issue_plainly("peer") for ca in cas]
    command = [tmp_path / "python/bin/python", "-Ic", HANDSHAKES, source, trusted, *peers]
    without, with_module = subprocess.check_output(command, text=True).splitlines()
    assert without == f"{version} 1"
    assert with_module == "True True False"
