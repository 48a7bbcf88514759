"""What zkd says of its own installation: compiled or not, and how to have it compiled."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from zkd import __version__
from zkd.base import installation

ORIGINS = [
    (None, f"--no-binary zkd-server zkd-server=={__version__}"),
    ({"url": "file:///srv/zkd", "dir_info": {}}, "file:///srv/zkd"),
    (
        {"url": "https://host/zkd.git", "vcs_info": {"vcs": "git", "commit_id": "4caec1a"}},
        "git+https://host/zkd.git@4caec1a",
    ),
    (
        {"url": "file:///srv/zkd_server-0.2.0.tar.gz", "archive_info": {}},
        "file:///srv/zkd_server-0.2.0.tar.gz",
    ),
    (
        {"url": "file:///srv/zkd_server-0.2.0-py3-none-any.whl", "archive_info": {}},
        "SOURCES (a checkout of zkd, its sdist or its git URL)",
    ),
]


@pytest.mark.parametrize(("origin", "argument"), ORIGINS)
def test_plain_python_names_the_reason_and_the_command_that_compiles(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, origin: object, argument: str
) -> None:
    package = tmp_path / "zkd"
    package.mkdir()
    (package / "not_compiled.txt").write_text("there was no C compiler\n")
    info = tmp_path / f"zkd_server-{__version__}.dist-info"
    info.mkdir()
    (info / "METADATA").write_text(f"Name: zkd-server\nVersion: {__version__}\n")
    if origin is not None:
        (info / "direct_url.json").write_text(json.dumps(origin))
    monkeypatch.syspath_prepend(str(tmp_path))
    monkeypatch.setattr(installation, "PACKAGE", package)
    monkeypatch.setattr(installation, "COMPILED", False)
    plain = installation.plain.__wrapped__()
    assert plain is not None
    assert plain.reason == "there was no C compiler"
    assert plain.mend.partition(" --no-deps ")[2] == argument
    monkeypatch.setattr(installation, "COMPILED", True)
    assert installation.plain.__wrapped__() is None


def test_a_checkout_is_compiled_by_make(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "hatch_build.py").touch()
    monkeypatch.setattr(installation, "PACKAGE", tmp_path / "zkd")
    monkeypatch.setattr(installation, "COMPILED", False)
    plain = installation.plain.__wrapped__()
    assert plain is not None
    assert plain.mend == f"make -C {tmp_path} compile"
