"""A directory with a CA, and a PEM file with key and certificate for each server and client.

Running servers load replaced files by themselves.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.system import rights, textfiles
from zkd.base.system.files import make_durable, replacing
from zkd.base.system.ownership import adopt, make_folder
from zkd.config.tls import authority
from zkd.config.tls.authority import Identity
from zkd.config.tls.examine import names_of

CA_CERTIFICATE: Final = "ca.pem"
CA_KEY: Final = "ca.key"


@rights.private()
def create_ca(directory: Path) -> bool:
    """Create the directory and a CA, and return whether the CA was missing."""
    certificate, key = directory / CA_CERTIFICATE, directory / CA_KEY
    make_folder(directory)
    if key.exists():
        return False
    ca = authority.new_authority(authority.subject("zkd CA"), authority.now(), authority.CA_DAYS)
    key.write_bytes(ca.key_pem())
    certificate.write_bytes(ca.certificate_pem())
    certificate.chmod(0o644)
    adopt(certificate)
    make_durable(key, certificate)
    return True


def read_ca(directory: Path) -> Identity:
    """Return the directory's CA. Raises OperatorError."""
    if not (directory / CA_KEY).exists():
        mend = "specify a directory written by `zkd tls init`"
        raise OperatorError(f"{CA_KEY} does not exist", str(directory), mend, code="not_found")
    return _read(directory / CA_KEY, directory / CA_CERTIFICATE)


def issue(ca: Identity, directory: Path, name: str, hosts: Sequence[str], days: int) -> Path:
    """Write a new key and certificate; without `hosts` for a client. Raises OperatorError."""
    path = directory / f"{name}.pem"
    if path.exists():
        raise OperatorError(
            "the file already exists", str(path), "`zkd tls renew` replaces it", code="file_exists"
        )
    subject = authority.subject(name)
    _write(path, authority.issue(ca, subject, hosts, authority.now(), days, serves=bool(hosts)))
    return path


def renew(ca: Identity, path: Path, within: float, days: int) -> tuple[bool, int]:
    """Reissue a certificate that expires `within` this number of days or is not valid yet, with the
    same key and names. Return whether it was reissued, and its days left. OperatorError."""
    old, now = _read(path), authority.now()
    left = (old.certificate.not_valid_after_utc - now).days
    if left > within and old.certificate.not_valid_before_utc <= now:
        return False, left
    hosts = [name for _, name in names_of(old.certificate)]
    subject, serves = old.certificate.subject, authority.is_for_servers(old.certificate)
    _write(path, authority.issue(ca, subject, hosts, now, days, key=old.key, serves=serves))
    return True, days


def _read(*paths: Path) -> Identity:
    try:
        return authority.read_identity(b"".join(textfiles.pem(one.read_bytes()) for one in paths))
    except (OSError, ValueError) as e:
        what = f"cannot read a key and its certificate: {e}"
        raise OperatorError(what, ", ".join(map(str, paths)), "see `zkd tls init`") from None


@rights.private()
def _write(path: Path, identity: Identity) -> None:
    """Replace a file in one step, because a running server may read it. If root writes it, the
    server's user can read a server's file; a client's file stays root's."""
    with replacing(path, sync="content and name") as file:
        if path.exists():
            rights.keep_access(file.fileno(), path.stat())
        elif names_of(identity.certificate):
            adopt(Path(file.name))
        file.write(identity.key_pem() + identity.certificate_pem())
