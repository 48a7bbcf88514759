"""Wheels that are made on the spot: the auth plugin `badge`, and libraries."""

from __future__ import annotations

import zipfile
from pathlib import Path

BADGE = """
from badge_ids import normalize
from zkd.plugins.api import AuthProvider, hookimpl

class Provider(AuthProvider):
    scheme = "badge"
    is_authenticated = True

    def authenticate(self, data, origin):
        return [(self.scheme, normalize(data))]

    def is_valid(self, acl_id):
        return True

    def matches(self, identity_id, acl_id):
        return identity_id == acl_id

@hookimpl
def zkd_auth_providers(config):
    return [Provider()]
"""


def wheel(
    folder: Path,
    name: str,
    version: str = "1",
    *,
    source: str = "",
    requires: tuple[str, ...] = (),
    plugin: str = "",
    tag: str = "py3-none-any",
    module: str = "",
) -> Path:
    """Write a wheel with one module, which is the entry point `plugin` if that is given."""
    module, info = module or name, f"{name}-{version}.dist-info"
    needs = "".join(f"Requires-Dist: {one}\n" for one in requires)
    files = {
        f"{module}.py": source,
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n{needs}",
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: {tag}\n",
        f"{info}/entry_points.txt": f"[zkd.plugins]\n{plugin} = {module}\n" if plugin else "",
    }
    files[f"{info}/RECORD"] = "".join(f"{file},,\n" for file in (*files, f"{info}/RECORD"))
    path = folder / f"{name}-{version}-{tag}.whl"
    with zipfile.ZipFile(path, "w") as archive:
        for file, text in files.items():
            archive.writestr(file, text)
    return path


def badge(folder: Path) -> tuple[Path, Path]:
    """Write the plugin with the scheme `badge`, and the library that it needs besides zkd's."""
    requires = ("zkd-server", "click", "badge_ids")
    return (
        wheel(folder, "badge", source=BADGE, requires=requires, plugin="auth.badge"),
        wheel(folder, "badge_ids", source="normalize = bytes.decode"),
    )
