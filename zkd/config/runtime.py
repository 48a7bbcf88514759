"""The runtime directory, which holds the sockets between the processes of one server.

It lies where systemd keeps such directories for a service, or else among the temporary files.
dataDir is the last resort, because programs that copy it fail at sockets. A file in dataDir names
the directory while the server runs, so that commands find it from any user's environment. holder.py
checks whose it is.
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import os
import stat
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from zkd.base.bus.places import (
    SOCKETS_NAME,
    SOCKETS_RECORD,
    is_answered,
    listen,
    reach,
    short_enough,
)
from zkd.base.errors import OperatorError, os_errors_as
from zkd.base.system import rights
from zkd.base.system.files import replace_bytes
from zkd.config import holder


def default_runtime_dir(data_dir: Path, environ: Mapping[str, str]) -> Path:
    """Below RUNTIME_DIRECTORY, which systemd sets for a service, or else the first of
    `other_places` in which this user can write.

    `data_dir` is absolute. Nothing is created.
    """
    base = environ.get("RUNTIME_DIRECTORY", "").split(":")[0]
    if base.startswith("/") and os.access(base, os.W_OK | os.X_OK):
        folder = Path(base) / f"zkd-{_keys(data_dir)[0]}"
        if short_enough(folder):
            return folder
    places = other_places(data_dir, environ, os.getuid())
    writable = (one for one in places if os.access(one.parent, os.W_OK | os.X_OK))
    return next(writable, data_dir / SOCKETS_NAME)


def other_places(
    data_dir: Path, environ: Mapping[str, str], user: int, key: str = ""
) -> Iterator[Path]:
    """Where a user's server may have the directory, the best place first. /dev/shm is writable in a
    read-only container, and the containers of a pod share it. `key` is one of `_keys`."""
    bases = ("/dev/shm", environ.get("TMPDIR", ""), "/tmp", "/var/tmp", f"/run/user/{user}")
    for base in dict.fromkeys(bases):
        if base.startswith("/"):
            yield Path(base) / f"zkd-{user}-{key or _keys(data_dir)[0]}"
    yield data_dir / SOCKETS_NAME


def _keys(data_dir: Path) -> list[str]:
    """The hashes of dataDir that the directory's name can end in; this process uses the first.
    Release 1.3.0 uses BLAKE2, unless a Python in FIPS mode refuses it."""
    path = os.fsencode(data_dir)
    approved = hashlib.sha256(path).hexdigest()[:12]
    try:
        return [hashlib.blake2b(path, digest_size=6).hexdigest(), approved]
    except AttributeError, TypeError, ValueError:
        return [approved]


# -- for the server --------------------------------------------------------------------------------


class InUse(OperatorError):
    """The directory has the sockets of another server."""

    code = "directory_in_use"

    def __init__(self, folder: Path) -> None:
        what = "a server with a different dataDir is using this runtime directory"
        mend = "set a different runtime.dir for each server, or leave it unset"
        super().__init__(what, str(folder), mend)


def make_runtime_dir(candidates: Iterable[Path], data_dir: Path) -> Path:
    """Make the first of these directories that can hold sockets, unless the server of another
    dataDir uses it.

    Raises OperatorError with the error of the first if none can.
    """
    refusals = []
    for folder in candidates:
        try:
            # This server's own processes may listen in a new directory at once.
            was_there = os.path.lexists(folder)
            prepare_runtime_dir(folder)
            if was_there:
                _refuse_in_use(folder, data_dir)
            _try_socket(folder)
        except OperatorError as refusal:
            refusals.append(refusal)
        else:
            return folder
    raise refusals[0]


def try_runtime_dir(directory: Path, data_dir: Path) -> None:
    """Raise the OperatorError that `make_runtime_dir` would raise, and create nothing."""
    if os.path.lexists(directory):
        _refuse_foreign(directory, directory.lstat())
        _refuse_in_use(directory, data_dir)
        return
    with _creating(directory):
        rights.try_making(directory)


def prepare_runtime_dir(directory: Path) -> None:
    """Create the directory with mode 0700, or make sure that it is this user's alone.

    Raises OperatorError if it cannot be made, or if somebody else could have made it.
    """
    with _creating(directory):
        directory.parent.mkdir(parents=True, exist_ok=True)
        with contextlib.suppress(FileExistsError):
            directory.mkdir(mode=0o700)
        status = directory.lstat()
    _refuse_foreign(directory, status)
    if stat.S_IMODE(status.st_mode) != 0o700:
        directory.chmod(0o700)


def _creating(directory: Path) -> contextlib.AbstractContextManager[None]:
    mend = "set runtime.dir to a directory that this user can create"
    return os_errors_as("the runtime directory cannot be created", directory, mend)


def _refuse_foreign(directory: Path, status: os.stat_result) -> None:
    if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.getuid():
        what = "the runtime directory is owned by another user or is not a directory"
        mend = "remove it, or set runtime.dir to a private directory"
        raise OperatorError(what, str(directory), mend, code="wrong_owner")


def _refuse_in_use(directory: Path, data_dir: Path) -> None:
    if holder.is_in_use(directory) and not holder.holds(directory, data_dir):
        raise InUse(directory)


def _try_socket(folder: Path) -> None:
    """Some network file systems and mounted directories of other systems take files only."""
    name, launch = "probe", os.getpid()
    try:
        with listen(folder, name, launch):
            path = Path(reach(folder)) / f"{name}.{launch}d"
            answered = is_answered(path)
            path.unlink()
        if answered:
            return
        why = "connecting to a socket there fails"
    except OSError as error:
        why = str(error.strerror or error)
    with contextlib.suppress(OSError):
        folder.rmdir()
    raise OperatorError(
        f"cannot create a Unix socket in the runtime directory: {why}",
        str(folder),
        "set runtime.dir to a directory on a local file system",
        code="no_unix_socket",
    )


def record(data_dir: Path, folder: Path) -> None:
    """Write into dataDir where the directory of the running server is: one line, its path, relative
    to dataDir if it is in there. Raises OSError."""
    text = folder.relative_to(data_dir) if folder.is_relative_to(data_dir) else folder
    replace_bytes(data_dir / SOCKETS_RECORD, os.fsencode(text) + b"\n", sync="nothing")


# -- for commands ----------------------------------------------------------------------------------


def of_a_running_server(
    data_dir: Path, configured: Path, services: Path = Path("/run")
) -> Path | None:
    """The directory of the server that runs on this data, None if there is none.

    `configured`: where a server that this process starts would have it. Raises PermissionError if
    this user may not look into it.
    """
    closed: Path | None = None
    for folder in dict.fromkeys(_places(data_dir, configured, services)):
        try:
            if holder.is_in_use(folder) and holder.holds(folder, data_dir):
                return folder
        except PermissionError:
            closed = closed or folder
    if closed is not None:
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(closed))
    return None


def _places(data_dir: Path, configured: Path, services: Path) -> Iterator[Path]:
    """Where it may be. What another user could have put there is left out."""
    with contextlib.suppress(FileNotFoundError, NotADirectoryError):
        path = data_dir / SOCKETS_RECORD
        folder = data_dir / os.fsdecode(path.read_bytes().rstrip(b"\n"))
        if _owner(folder) == path.stat().st_uid:
            yield folder
    if _owner(configured) in (os.getuid(), _owner(data_dir)) or not _is_public(configured.parent):
        yield configured
    yield data_dir / SOCKETS_NAME
    owner = _owner(data_dir)
    for key in _keys(data_dir):
        yield from services.glob(f"zkd*/zkd-{key}")
        if owner is not None:
            runtime = Path(f"/run/user/{owner}/zkd-{key}")
            for folder in (runtime, *other_places(data_dir, os.environ, owner, key)):
                if _owner(folder) == owner:
                    yield folder


def _is_public(folder: Path) -> bool:
    """Whether every user can create files there."""
    try:
        return bool(folder.stat().st_mode & stat.S_IWOTH)
    except OSError:
        return False


def _owner(path: Path) -> int | None:
    """Whose a file or directory is; None if it is not there or cannot be seen."""
    try:
        return path.lstat().st_uid
    except OSError:
        return None
