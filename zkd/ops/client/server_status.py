"""Collects a server's responses to four-letter commands in a `ServerStatus`.

`srvr` is allowed everywhere. `mntr` and `conf` add details where the server allows them; otherwise
zkd's `info` is used. This also works with Apache ZooKeeper.
"""

from __future__ import annotations

import shlex
import ssl
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from zkd.base import releases
from zkd.base.errors import NO_REASON, Reason
from zkd.base.system import network
from zkd.config.tls.names import without_root
from zkd.ops.client.addresses import address_of, split
from zkd.ops.client.tls import Tls, WrongHost
from zkd.ops.client.words import (
    NOT_SERVING,
    REFUSED,
    ask,
    knows_info,
    numbers_in,
    parse_mntr,
    parse_srvr,
    values_in,
)
from zkd.ops.reasons import reason_lists
from zkd.telemetry.status.problems import OF_SERVICE, Problem, Symptoms, problems
from zkd.telemetry.status.reasons import (
    LEADER_ONLY,
    REASON,
    WRITES_WAIT,
    Complaint,
    complaints_in,
    kept_in,
    missing_in,
    reasons_in,
)

if TYPE_CHECKING:
    from zkd.ops.client.session import Client

PATIENCE_S = 1.0
"""How long a client tries before the servers are asked why it gets no connection."""
DIAGNOSIS_S = 1.0
_OWN_CERTIFICATE = {
    "CERTIFICATE_EXPIRED": (
        "it has expired according to the server's clock (see `zkd tls renew`), or the server's "
        "revocation list has expired"
    ),
    "CERTIFICATE_REVOKED": "it is revoked",
    "BAD_CERTIFICATE": (
        "it or the server's revocation list is damaged, or not yet valid according to the "
        "server's clock"
    ),
    "UNKNOWN_CA": "the server does not trust its CA, or has no revocation list of that CA",
}
"""The meaning of the server's TLS alerts. OpenSSL sends the same ones for a revocation list."""
_SEE_LOG = "see the server's log"
_OR_REVOKED = f"or a CA of this client's certificate is revoked; {_SEE_LOG}"
"""A further cause of a closed TLS connection. The server sends no alert for a revoked CA."""
_NO_TLS = "WRONG_VERSION_NUMBER"
WITHIN_S = 1.0
TLS, HTTP = "TLS", "HTTP"


@dataclass(slots=True)
class ServerStatus:
    """What one server answered. `facts`: values by name, without the unknown ones.

    `facts["writable"]`: False while writes wait or are refused. `error` says why, as it does for a
    server that does not serve. `facts["problems"]` lists what else needs an operator.
    """

    server: str
    serving: bool = False
    error: str | None = None
    code: str = ""
    """The code of `error`."""
    facts: dict[str, Any] = field(default_factory=dict)
    processes: dict[str, dict[str, float]] = field(default_factory=dict)
    certain: bool = True
    """Whether `error` is known, and not only what the server's silence may mean."""
    final: bool = False
    """Whether waiting cannot help, because the client's own settings do not fit this port."""
    is_port_closed: bool = False
    """Whether the host has answered that nothing listens on this port."""
    symptoms: Symptoms = field(default_factory=Symptoms)
    """The readings from which the server's own problems are derived."""
    waits: bool = False
    """Whether the server has answered that it does not serve."""
    blocker: Reason = NO_REASON
    """The reason that a zkd server gives for refusing clients or writes."""
    other_id: int | None = None
    """The member that has answered at the address of the member that was asked."""
    member: int | None = None
    """The server's ID, once the verdict on its ensemble has it."""
    listed: Sequence[Problem] = ()
    """The problems in `facts["problems"]`."""

    @property
    def usable(self) -> bool:
        """Whether every client can read and write here."""
        return self.serving and bool(self.facts.get("writable", True))

    @property
    def only_leads(self) -> bool:
        """Whether the server is a healthy leader that is configured to take no clients."""
        return self.code == LEADER_ONLY.code

    @property
    def healthy(self) -> bool:
        """Whether the server does all that it is configured to do."""
        return self.usable or self.only_leads

    def fail(self, code: str, error: str) -> None:
        """Record why clients cannot read or write at this server."""
        self.code, self.error = code, error

    def list_problems(self, found: Sequence[Problem]) -> None:
        """Set the server's problems, without those that `error` states."""
        stated = OF_SERVICE if self.serving or self.waits else {"no_answer"}
        self.listed = [problem for problem in found if problem.code not in stated]
        if self.listed or self.serving:
            self.facts |= reason_lists("problems", [one.as_reason() for one in self.listed])

    def as_object(self) -> dict[str, Any]:
        head = {"server": self.server, "serving": self.serving, "error": self.error}
        head |= {"code": self.code} if self.code else {}
        return head | self.facts | {"processes": self.processes}


def all_healthy(statuses: Sequence[ServerStatus]) -> bool:
    """Return whether all of these servers are healthy, and clients can use at least one."""
    return all(one.healthy for one in statuses) and any(one.usable for one in statuses)


def inquire(server: str, timeout_s: float, tls: Tls | None = None) -> ServerStatus:
    """Ask one server, "host:port"; whatever goes wrong is in the result."""
    status = ServerStatus(server)
    srvr, mntr = _ask_words(status, timeout_s, tls)
    status.symptoms = _symptoms(status, srvr, mntr)
    if status.serving:
        status.facts["writable"] = not status.error
        status.list_problems(problems(status.symptoms))
    return status


def _ask_words(status: ServerStatus, timeout_s: float, tls: Tls | None) -> tuple[str, str]:
    """Record the server's answers in `status`. Return the answers to `srvr` and `mntr`."""
    host, port = address_of(status.server)
    try:
        srvr = ask(host, port, "srvr", timeout_s, tls)
        if REFUSED in srvr:
            srvr = ""
            _by_isro(status, ask(host, port, "isro", timeout_s, tls))
        elif "Mode:" not in srvr:
            _not_serving(status, srvr)
            status.facts |= parse_srvr(srvr)
            if not status.error:
                _guess(status, tls, is_closed=True)
        if status.error:
            return srvr, ""
        mntr = ask(host, port, "mntr", timeout_s, tls)
        conf = ask(host, port, "conf", timeout_s, tls)
        is_enough = REFUSED not in mntr and REFUSED not in conf
        info = "" if is_enough or not knows_info(srvr) else ask(host, port, "info", timeout_s, tls)
    except TimeoutError:
        _guess(status, tls, is_closed=False)
        return "", ""
    except ConnectionResetError, BrokenPipeError:
        _guess(status, tls, is_closed=True)
        return "", ""
    except OSError as error:
        status.fail(*_failure(error))
        status.final = _is_final(error)
        status.is_port_closed = isinstance(error, ConnectionRefusedError)
        return "", ""
    status.serving = True
    status.facts |= parse_srvr(srvr)
    if info and REFUSED not in info:
        status.facts |= parse_mntr(info)[0]
    if REFUSED not in mntr:
        facts, status.processes = parse_mntr(mntr)
        status.facts |= facts
    if REFUSED not in conf:
        values = values_in(conf, "=")
        status.facts["data_dir"] = values.get("dataDir", "")
        status.facts["data_log_dir"] = values.get("dataLogDir", "")
        status.facts |= {name: int(values[key]) for name, key in _CONF.items() if key in values}
    if "zkd_exposed_files" in mntr:
        status.facts["exposed_files"] = _mend_exposed(status.facts)
    status.blocker = _blocker(srvr, status.facts)
    if status.blocker.text:
        status.fail(status.blocker.code or "writes_wait", status.blocker.text)
    return srvr, mntr


def reason(hosts: str, timeout_s: float, tls: Tls | None = None) -> str:
    """Return why the servers of a connect string serve no client, in their own words; empty if they
    give no reason."""
    return _reasons(inquire_all(split(hosts)[0], timeout_s, tls))


def wait_for(
    client: Client,
    within_s: float,
    tls: Tls | None,
    tell: Callable[[str], None] = lambda why: None,
) -> str:
    """Wait until a client is connected. Returns the reason if it is not, else an empty text.

    The wait ends early if no server can ever accept the client; otherwise `tell` gets the reason.
    """
    end = time.monotonic() + within_s
    if client.wait_connected(min(PATIENCE_S, within_s)):
        return ""
    statuses = inquire_all(split(client.hosts)[0], min(within_s, DIAGNOSIS_S), tls)
    if client.wait_connected(0):
        return ""
    why = _reasons(statuses) or client.trouble or "no response"
    if all(status.final for status in statuses) or time.monotonic() >= end:
        return why
    tell(why)
    if client.wait_connected(end - time.monotonic()):
        return ""
    return reason(client.hosts, min(within_s, DIAGNOSIS_S), tls) or client.trouble or "no response"


def inquire_all(servers: Sequence[str], timeout_s: float, tls: Tls | None) -> list[ServerStatus]:
    """Ask the servers at the same time. `servers` must not be empty."""
    with ThreadPoolExecutor(len(servers)) as threads:
        return list(threads.map(lambda server: inquire(server, timeout_s, tls), servers))


def _reasons(statuses: list[ServerStatus]) -> str:
    by_server = {
        status.server: status.error for status in statuses if status.error and status.certain
    }
    reasons = sorted(set(by_server.values()))
    if len(reasons) < 2:
        return "".join(reasons)
    return "; ".join(f"{server}: {error}" for server, error in by_server.items())


def _not_serving(status: ServerStatus, srvr: str) -> None:
    """Record the first line of an answer without statistics, and the reason if zkd gives one."""
    first = srvr.strip().partition("\n")[0]
    status.blocker = next(iter(reasons_in(srvr, REASON)), NO_REASON)
    code, text = status.blocker
    if code == LEADER_ONLY.code:
        status.fail(code, f"healthy, and takes no clients: {text}")
    else:
        status.fail(code or "not_serving", f"{first}: {text}" if text else first)
    status.waits = NOT_SERVING in first


def _by_isro(status: ServerStatus, isro: str) -> None:
    """Record what the answer to `isro` says of a server that does not allow `srvr`."""
    if isro == "null":
        status.fail("not_serving", "the server is not currently serving clients")
    elif isro == "ro":
        status.facts["mode"] = "read-only"
    elif isro != "rw":
        why = "unknown: neither srvr nor isro is in its 4lw.commands.whitelist"
        status.fail("not_allowed", why)


def _guess(status: ServerStatus, tls: Tls | None, *, is_closed: bool) -> None:
    """Record the likely reason why a port has not answered. `is_closed` means that the server has
    closed the connection; otherwise it has stayed silent."""
    speaks = "" if tls is not None or is_closed else spoken_at(*address_of(status.server))
    status.final = status.certain = speaks in (TLS, HTTP)
    if speaks == TLS:
        status.fail(
            "tls_required",
            "this port uses TLS: specify --profile, or --ca (and --cert if the server requires a "
            "client certificate)",
        )
    elif speaks == HTTP:
        status.fail("wrong_port", "this port uses HTTP: specify the client port (clientPort)")
    elif is_closed:
        why = (
            "the server closed the connection without a response: the server has too many "
            "connections (maxClientCnxns, maxCnxns), or this is not a client port"
        )
        status.fail("connection_lost", why if tls is None else f"{why}, {_OR_REVOKED}")
    else:
        why = "no response in time: the server is hung or busy, or this is not a client port"
        status.fail("no_answer", why)


def _is_final(error: OSError) -> bool:
    if isinstance(error, (WrongHost, ssl.SSLCertVerificationError)):
        return True
    return any(text in (getattr(error, "reason", "") or "") for text in (_NO_TLS, "ALERT"))


def _failure(error: OSError) -> Reason:
    if isinstance(error, ssl.SSLCertVerificationError):
        dated = any(text in error.verify_message for text in ("expired", "not yet valid"))
        clock = time.strftime(
            " at %Y-%m-%d %H:%M UTC, according to this host's clock", time.gmtime()
        )
        text = f"the server's certificate was rejected: {error.verify_message}{clock * dated}"
        return Reason("untrusted", text)
    if why := _OWN_CERTIFICATE.get((getattr(error, "reason", "") or "").partition("_ALERT_")[2]):
        text = f"the server rejected this client's certificate: {why}; {_SEE_LOG}"
        return Reason("certificate_rejected", text)
    if isinstance(error, ssl.SSLEOFError):
        no_tls = "this port does not use TLS (try without --ca)"
        text = f"the server closed the connection: {no_tls}, the server is full, {_OR_REVOKED}"
        return Reason("connection_lost", text)
    if getattr(error, "reason", "") == _NO_TLS:
        text = "this port does not use TLS, or the server closed the connection: try without --ca"
        return Reason("wrong_port", text)
    code = "wrong_host" if isinstance(error, WrongHost) else "no_connection"
    return Reason(code, str(error.strerror or error))


def _blocker(srvr: str, facts: Mapping[str, Any]) -> Reason:
    """Why a server that serves does not take writes; empty if it does."""
    given = next(iter(reasons_in(srvr, WRITES_WAIT)), NO_REASON)
    if facts.get("mode") == "read-only":
        cause = given.text or "the server has no connection to a quorum"
        return Reason("read_only", f"read-only mode: {cause}")
    return given


def _mend_exposed(facts: Mapping[str, Any]) -> str:
    """Return the command that closes the server's files to the other users of its machine."""
    folders = dict.fromkeys((facts.get("data_dir", ""), facts.get("data_log_dir", "")))
    command = " ".join(["chmod -R o=", *(shlex.quote(folder) for folder in folders if folder)])
    doctor = "zkd doctor files CONFIG"
    return f"{command}; then run {doctor}" if any(folders) else f"see {doctor}"


def _symptoms(status: ServerStatus, srvr: str, mntr: str) -> Symptoms:
    """Return the symptoms that four-letter commands show, also on Apache ZooKeeper."""
    code, mode = status.blocker.code, status.facts.get("mode", "")
    old = releases.too_old("this server", status.facts.get("version", ""))
    complaints = complaints_in(srvr) + ([Complaint(old.code, old.text)] if old else [])
    return Symptoms(
        answers=status.serving or status.waits,
        serving=status.serving,
        role="looking" if code in ("no_leader", "data_untrusted") else mode,
        disk_full=code == "disk_full",
        reason=status.blocker if status.waits else Reason(code, status.error or ""),
        kept=0 if status.serving else kept_in(srvr),
        silent=missing_in(srvr) if status.serving else (),
        complaints=complaints if status.serving else (),
        metrics=numbers_in(mntr),
        exposed_remedy=_mend_exposed(status.facts),
    )


_CONF = {
    "server_id": "serverId",
    "client_port": "clientPort",
    "tree_bytes": "dataDirSize",
    "log_bytes": "dataLogSize",
}


def spoken_at(host: str, port: int, within_s: float = WITHIN_S) -> str:
    """Return what a port speaks that has not answered a four-letter command: TLS, HTTP, or empty if
    it is neither or does not answer in time.

    A client port logs a warning for a greeting in TLS or HTTP, so it must not get one.
    """
    if _may_be_a_client_port(host, port, within_s):
        return ""
    with suppress(OSError):
        if _speaks_tls(host, port, within_s):
            return TLS
    with suppress(OSError), network.connect(host, port, within_s) as connection:
        connection.sendall(f"HEAD / HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode())
        if connection.recv(5) == b"HTTP/":
            return HTTP
    return ""


def _may_be_a_client_port(host: str, port: int, within_s: float) -> bool:
    """Return whether a port may be a client port. TLS and HTTP refuse a whole line at once."""
    try:
        with network.connect(host, port, within_s) as connection:
            connection.sendall(b"ruok\r\n\r\n")
            return connection.recv(4) in (b"imok", b"ruok")
    except ConnectionError:
        return False
    except OSError:
        return True


def _speaks_tls(host: str, port: int, within_s: float) -> bool:
    """Return whether a port speaks TLS. Any certificate will do: nothing secret is sent."""
    from zkd.config.tls.contexts import new_context

    context = new_context(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with network.connect(host, port, within_s) as connection:
        try:
            context.wrap_socket(connection, server_hostname=without_root(host)).close()
        except ssl.SSLError as error:
            return "ALERT" in (error.reason or "")  # it answers in TLS that it refuses
    return True
