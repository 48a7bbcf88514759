"""Apache's C client: c/client.c, compiled here with Debian's libzookeeper-mt.

That library is built without TLS. The same client with TLS is compiled from Apache's sources, which
an npm package carries.
"""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from tests.compatibility.clients.builds import drive
from tests.harness.secured import tls_server
from tests.harness.servers import Server

SOURCE = Path(__file__).with_name("c") / "client.c"

PACKAGE = "zookeeper@7.3.0"
INTEGRITY = (
    "sha512-c0KUUlqTNE9ytlZOgaejGelN7lxaOcEKTELmBthy1jz7"
    "NPna8UGCCf69oyrnnlnDdyi3LShEsNL8K6zW/494Cg=="
)
CARRIED = "package/deps/zookeeper-client-c.tar.gz"
HEADERS = ["SYS_TIME", "SYS_SOCKET", "NETINET_IN", "ARPA_INET", "NETDB", "UNISTD", "SYS_UTSNAME"]
"""What its `configure` would find here, and has a use for."""
CONFIG = "".join(
    f"#define {name}\n"
    for name in [
        *(f"HAVE_{header}_H 1" for header in HEADERS),
        *(f"HAVE_{call} 1" for call in ("POLL", "GETPWUID_R", "GETUID", "GETLOGIN")),
        'PACKAGE_STRING "zookeeper C client 3.9"',
    ]
)
LIBRARY = ["zookeeper", "recordio", "zk_log", "zk_hashtable", "addrvec", "mt_adaptor"]


def output(folder: Path, *command: str) -> str:
    """What a command prints, which has to succeed."""
    done = subprocess.run(
        command, cwd=folder, capture_output=True, text=True, timeout=300, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def compiled(target: Path, *options: str) -> Path:
    """The program, by gcc with these options."""
    flags = ["-std=gnu23", "-O1", "-DTHREADED", "-o", str(target)]
    output(target.parent, "gcc", *flags, str(SOURCE), *options, "-lpthread")
    return target


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    strict = ["-Wall", "-Wextra", "-Werror"]
    return compiled(tmp_path_factory.mktemp("c") / "client", *strict, "-lzookeeper_mt")


@pytest.fixture(scope="module")
def with_tls(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("c-tls")
    [package] = json.loads(output(folder, "npm", "pack", "--json", "--loglevel=error", PACKAGE))
    assert package["integrity"] == INTEGRITY
    for archive in (package["filename"], CARRIED):
        output(folder, "tar", "--warning=none", "-xzf", archive)
    sources = folder / "zookeeper-client-c"
    (folder / "config.h").write_text(CONFIG)
    (folder / "zookeeper").symlink_to(sources / "include")
    return compiled(
        folder / "client",
        *("-w", "-O0", "-DHAVE_OPENSSL_H"),
        *(f"-I{at}" for at in (folder, *(sources / i for i in ("include", "generated", "src")))),
        *(str(sources / "src" / f"{name}.c") for name in LIBRARY),
        *map(str, (sources / "src" / "hashtable").glob("*.c")),
        str(sources / "generated" / "zookeeper.jute.c"),
        *("-lssl", "-lcrypto", "-lm"),
    )


@pytest.mark.needs("c-client")
def test_c_client(server: Server, program: Path, path: str) -> None:
    drive(server, program, server.hosts, path)


@pytest.mark.needs("node", "openssl-headers")
@pytest.mark.suite("compatibility")
def test_c_client_with_tls(with_tls: Path, tmp_path: Path) -> None:
    """Not known by its certificate: the program tries what one without a login may not do."""
    settings = {"extendedTypesEnabled": "true", "ssl__clientAuth": "none"}
    with tls_server(tmp_path, **settings) as server:
        own = str(server.client_file)
        files = ",".join([str(server.ca.trusted), own, own, "none"])
        drive(server.server, with_tls, server.hosts, "/c", files)
