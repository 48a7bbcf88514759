"""Reads and writes the directory of `zkd ensemble create`."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from zkd import config as configuration
from zkd.base import on_disk
from zkd.base.errors import OperatorError, system_code
from zkd.base.sasl import users
from zkd.base.system.files import make_durable
from zkd.config import Config, ConfigError, dynamic_files, properties
from zkd.config.tls.ca_directory import certificates_of, read_ca
from zkd.config.tls.examine import is_issued_by
from zkd.ops.ensemble.secured import names, texts
from zkd.ops.ensemble.secured.contents import Files, Secrets


def is_new(directory: Path) -> bool:
    """Whether a directory is missing or empty. OperatorError if it has other files than an
    ensemble's."""
    with reporting(directory):
        if not on_disk.exists(directory) or not any(directory.iterdir()):
            return True
        if on_disk.exists(directory / names.TEMPLATE):
            return False
    raise OperatorError(
        f"this directory is not empty, and contains no {names.TEMPLATE}",
        str(directory),
        "specify a new directory, or one written by `zkd ensemble create`",
        code="file_exists",
    )


def read_text(path: Path) -> str:
    """The text of a file that an operator may have edited. Raises OperatorError."""
    with reporting(path):
        return properties.decode(path.read_bytes())


def read_secrets(directory: Path) -> Secrets:
    """The secrets of an existing ensemble. Raises OperatorError."""
    with reporting(directory):
        ca, trusted = read_ca(directory), (directory / names.CA_CERTIFICATE).read_bytes()
        session_key = (directory / names.SESSION_KEY).read_bytes()
    password = read_text(directory / names.OPERATOR_PASSWORD).strip()
    users.read(directory / names.USERS_FILE)
    return Secrets(ca, trusted, session_key, password, users.document(directory / names.USERS_FILE))


def certificates_in(directory: Path) -> list[Path]:
    """Return the files with a key and a certificate in the directory of a CA or an ensemble."""
    patterns = ["*.pem"]
    if on_disk.exists(directory / names.TEMPLATE):
        patterns += ["*/*.pem", f"{names.USERS}/*/*.pem"]
    paths = (path for pattern in patterns for path in sorted(directory.glob(pattern)))
    own = (path for path in paths if path.parent != directory / names.SHARED_FILES)
    return [path for path in own if path.name != names.CA_CERTIFICATE]


def trust_copies(directory: Path) -> list[Path]:
    """Return the copies of ca.pem that members, users and Prometheus have."""
    hosts = (path.parent for path in directory.glob(f"*/{names.MYID}"))
    owners = (*hosts, *directory.glob(f"{names.USERS}/*"), directory / names.PROMETHEUS)
    return sorted(filter(on_disk.is_file, (owner / names.CA_CERTIFICATE for owner in owners)))


def dropped_cas(directory: Path) -> list[str]:
    """Return the names of the CAs that a copy of ca.pem has and the original lacks. Raises
    OperatorError if a member, a user or Prometheus still depends on one."""
    source, copies = directory / names.CA_CERTIFICATE, trust_copies(directory)
    kept = certificates_of(source)
    dropped = {ca for copy in copies for ca in certificates_of(copy) if ca not in kept}
    owners = {directory, *(copy.parent for copy in copies)}
    for path in certificates_in(directory) if dropped else ():
        chain = certificates_of(path) if path.parent in owners else []
        if is_issued_by(dropped, chain) and not is_issued_by(kept, chain):
            what = f"this file lacks the CA of {path}, so nothing was changed"
            mend = "keep both CAs in it until `zkd tls renew` has replaced all certificates"
            raise OperatorError(what, str(source), mend, code="untrusted")
    return sorted(ca.subject.rfc4514_string() for ca in dropped)


def shared_files(directory: Path) -> Files:
    """The files for the further settings in an ensemble's or a member's directory, by name."""
    with reporting(directory):
        paths = sorted((directory / names.SHARED_FILES).glob("*"))
        if taken := [path for path in paths if path.name in names.OF_A_MEMBER]:
            what = "each member already has another file with this name"
            raise OperatorError(what, str(taken[0]), "rename the file", code="reserved_name")
        return {path.name: path.read_bytes() for path in paths}


def checked(text: str, my_id: int, where: str) -> Config:
    """The configuration of a member that is not installed; its dataDir is a temporary one.

    Raises OperatorError for each error, and for an unknown key."""
    with tempfile.TemporaryDirectory() as name:
        scratch = Path(name)
        (scratch / names.MYID).write_text(f"{my_id}\n")
        (scratch / names.CONFIG).write_text(text, "utf-8")
        try:
            config = configuration.load(scratch / names.CONFIG, {"dataDir": name}, strict=True)
        except ConfigError as error:
            faults = "; ".join(error.lines()).replace(str(scratch / names.CONFIG), names.CONFIG)
            what = f"server {my_id} would not start: {faults}"
            raise OperatorError(what, where, code=error.code) from None
    for key in ("dataDir", "session.key"):
        if not Path(texts.values(text).get(key, "")).is_absolute():
            raise OperatorError(f"{key} must be an absolute path", where, code="relative_path")
    return config


def add(directory: Path, files: Files) -> None:
    """Write new files with mode 0600. Either all are written or none. Raises OperatorError."""
    made: list[Path] = []
    try:
        with reporting(directory):
            for name, data in files.items():
                path = directory / name
                for missing in reversed(
                    [parent for parent in path.parents if not on_disk.exists(parent)]
                ):
                    missing.mkdir(0o700)
                    made.append(missing)
                descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
                made.append(path)
                with os.fdopen(descriptor, "wb") as file:
                    file.write(data)
            make_durable(*made)
    except BaseException:
        for path in reversed(made):
            path.rmdir() if on_disk.is_dir(path) else path.unlink()
        raise


def update(directory: Path, files: Files) -> list[Path]:
    """Write the files that are missing or differ, and return them. Raises OperatorError."""
    with reporting(directory):
        missing = {
            name: data for name, data in files.items() if not on_disk.exists(directory / name)
        }
        add(directory, missing)
        changed = [directory / name for name in missing]
        for name, data in files.items():
            if (path := directory / name).read_bytes() != data:
                dynamic_files.replace_file(path, data, path)
                changed.append(path)
    return changed


@contextmanager
def reporting(where: Path) -> Iterator[None]:
    """Turn an OSError into an OperatorError that names the file."""
    try:
        yield
    except OSError as error:
        raise OperatorError(
            error.strerror or str(error), str(error.filename or where), code=system_code(error)
        ) from None
