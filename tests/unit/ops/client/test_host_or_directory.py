"""An argument that is the name of a host and of a directory."""

from __future__ import annotations

import pytest

from zkd.base.errors import OperatorError
from zkd.ops.client.addresses import config_in


def test_a_directory_does_not_hide_the_host_of_its_name(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "localhost").mkdir()
    assert config_in("localhost") is None
    for path in ("./localhost", "localhost/", "."):
        with pytest.raises(OperatorError, match="this directory"):
            config_in(path)
