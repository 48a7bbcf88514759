"""The shell commands that send requests to a server, one function each, and their table.

A command receives the shell (output streams, JSON mode, client) and its arguments. It prints what
zkCli prints, to the same stream, and raises ShellError or ZkError on failure. In JSON mode, a read
command prints one object on one line instead.
"""

from __future__ import annotations

import base64
import binascii
import sys
from collections.abc import Callable, Iterable, Mapping
from contextlib import nullcontext
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Protocol

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.jute.codec import wrap_int
from zkd.base.jute.protocol import CreateMode, Err, WatcherType, letters
from zkd.base.jute.records import ACL, WORLD_ALL, Stat
from zkd.cli import streams
from zkd.cli.shell_follow import FollowingShell, states
from zkd.cli.shell_text import Arguments, ShellError, hex_dump, java_list, stat_lines
from zkd.config import Config, properties
from zkd.config.servers import parse_membership
from zkd.ops.client import quotas, requests
from zkd.ops.client.session import ZkError
from zkd.ops.client.subtree.lines import TTL_MAX_MS
from zkd.ops.client.subtree.portable import refuse_masked
from zkd.ops.client.subtree.reading import walk
from zkd.ops.client.text import (
    NotSent,
    Tolerated,
    check_path,
    code_message,
    data_object,
    json_line,
    parse_acl,
    some_of,
    stat_object,
)
from zkd.tree.paths import CONFIG, QUOTA
from zkd.tree.quota import render

DELETE_BATCH = 1000
REMOVAL_MAX = 10_000
"""The most znodes that deleteall deletes by one recursive removal, which delays other writes."""
WHY_WORDS_MAX = 1000
ASK_ABOVE = 1000
"""A person is asked before more znodes than that are deleted."""
FILE, MAX_REQUEST, FOLLOW = "-file", "-max-request", "-follow"
"""The long options, without their first dash. zkCli has none of them."""
READ_BYTES = 1 << 20
WATCH_MODES = ("PERSISTENT", "PERSISTENT_RECURSIVE")
_REMOVABLE = {"c": 1, "d": 2, "p": 4, "r": 5, "a": 3}
_OF_OPTION = {"n": quotas.COUNT, "b": quotas.BYTES, "N": quotas.COUNT_HARD, "B": quotas.BYTES_HARD}


@dataclass(frozen=True)
class Typist:
    """The person who types the commands at a terminal. `always`: agree to every prompt."""

    always: bool = False

    def agrees(self, text: str) -> bool:
        """Ask for yes or no."""
        return self.always or click.confirm(text, err=True)

    def secret(self, text: str) -> str:
        """Ask for a password, which is not shown."""
        return str(click.prompt(text.rstrip(": "), hide_input=True, err=True))


class Surroundings(FollowingShell, Protocol):
    """The shell, as a command sees it."""

    announce: bool
    """Whether the shell reads lines, and does not run just one command."""
    person: Typist | None
    """Who types the commands; None if a program gives them."""

    @property
    def config(self) -> Config | None:
        """The configuration of the server, if the command line names it."""

    def out(self, text: str) -> None:
        """Print to standard output. A terminal obeys nothing in it; a pipe gets it as it is."""

    def name(self, text: str) -> str:
        """A name from the tree, for `out`: on a terminal it stays on its line."""


Run = Callable[[Surroundings, Arguments], None]


@dataclass(frozen=True, slots=True)
class CommandSpec:
    """A command: how it is written, its options (name -> takes a value), what it does.

    `arguments`, `most`: the least and the greatest number of words beside options. `reads`: it can
    answer in JSON. `deletes_all`: surplus words are an error even for programs.
    """

    name: str
    usage: str
    run: Run
    options: Mapping[str, bool] = field(default_factory=dict)
    arguments: int = 0
    most: int = 1
    reads: bool = False
    deletes_all: bool = False

    @property
    def usage_line(self) -> str:
        return f"{self.name} {self.usage}"


COMMANDS: dict[str, CommandSpec] = {}


def command(
    name: str, usage: str, flags: Iterable[str] = "", valued: Iterable[str] = (), **more: Any
) -> Callable[[Run], Run]:
    """Put a function into the table; `flags` are the options without a value."""
    options = dict.fromkeys(flags, False) | dict.fromkeys(valued, True)

    def add(run: Run) -> Run:
        COMMANDS[name] = CommandSpec(name, usage, run, options, **more)
        return run

    return add


def _deprecated_watch(shell: Surroundings, a: Arguments, old: str, new: str) -> bool:
    """Whether a watch is asked for, by -w or as zkCli once did by a second word."""
    if len(a.words) > 1:
        shell.err(f"'{old}' has been deprecated. Please use '{new}' instead.")
        return True
    return a.has("w")


def _answer(shell: Surroundings, fields: Mapping[str, Any], *lines: str) -> None:
    """Print the answer of a command: the fields as JSON, or else the lines."""
    if shell.as_json:
        print(json_line(fields))
    else:
        shell.out("\n".join(lines))


def _show_stat(shell: Surroundings, a: Arguments, stat: Stat) -> None:
    if a.has("s") and not shell.as_json:
        shell.out("\n".join(stat_lines(stat)))


# -- reading -------------------------------------------------------------------------------------


@command("ls", "[-s] [-w] [-R] path", (*"swR", FOLLOW), arguments=1, most=2, reads=True)
def ls(shell: Surroundings, a: Arguments) -> None:
    """List the children of a znode; -s: with its stat, -w: set a watch, -R: list the whole subtree.
    Znodes whose children are not readable are reported last, and the command fails. --follow: list
    the children again after each change, until Ctrl-C."""
    path = check_path(a.words[0])
    watch = _deprecated_watch(shell, a, "ls path [watch]", "ls [-w] path")
    if a.has("R") and a.has(FOLLOW):
        raise ShellError("--follow cannot be combined with -R; use addWatch in the shell")
    if a.has("R"):
        _ls_subtree(shell, path, watch)
    elif a.has(FOLLOW):
        for state in states(shell, path, shell.client.children, lambda stat: stat.pzxid):
            _show_children(shell, a, path, *state)
    else:
        _show_children(shell, a, path, *shell.client.children(path, watch))


def _show_children(
    shell: Surroundings, a: Arguments, path: str, names: list[str], stat: Stat
) -> None:
    names.sort()
    extra = {"stat": stat_object(stat)} if a.has("s") else {}
    _answer(shell, {"path": path, "children": names} | extra, java_list(map(shell.name, names)))
    _show_stat(shell, a, stat)


def _ls_subtree(shell: Surroundings, path: str, watch: bool) -> None:
    """List the readable znodes. If an ACL hides some, name them at the end and fail."""
    refused: list[str] = []
    paths = walk(shell.client, path, watch, refused)
    if shell.as_json:
        listing = {"path": path, "paths": list(paths)}
        _answer(shell, listing | ({"not_readable": refused} if refused else {}))
    else:
        for child in paths:
            shell.out(shell.name(child))
    if refused:
        raise ShellError(_left_out(refused))


def _left_out(refused: list[str]) -> str:
    return (
        "not shown, because this session has no read permission: the children of "
        f"{some_of(refused)}"
    )


@command("ls2", "path [watch]", "w", arguments=1, most=2, reads=True)
def ls2(shell: Surroundings, a: Arguments) -> None:
    """Deprecated since ZooKeeper 3.5; same as ls -s."""
    shell.err("'ls2' has been deprecated. Please use 'ls [-s] path' instead.")
    a.options["s"] = ""
    ls(shell, a)


@command("get", "[-s] [-w] [-b] [-x] path", (*"swbx", FOLLOW), arguments=1, most=2, reads=True)
def get(shell: Surroundings, a: Arguments) -> None:
    """Show the data of a znode; -s: with its stat, -w: set a watch, -b: in base64, -x: in hex,
    --follow: show the data again after each change, until Ctrl-C."""
    path = check_path(a.words[0])
    watch = _deprecated_watch(shell, a, "get path [watch]", "get [-s] [-w] path")
    if a.has(FOLLOW):
        for state in states(shell, path, shell.client.get, lambda stat: stat.mzxid):
            _show_data(shell, a, path, *state)
    else:
        _show_data(shell, a, path, *shell.client.get(path, watch))


def _show_data(
    shell: Surroundings, a: Arguments, path: str, data: bytes | None, stat: Stat
) -> None:
    if shell.as_json:
        _answer(shell, {"path": path} | data_object(data) | {"stat": stat_object(stat)})
        return
    shown = b"null" if data is None else data
    if a.has("x"):
        shell.out(hex_dump(shown))
    elif a.has("b"):
        shell.out(base64.b64encode(shown).decode())
    else:
        is_exact = streams.is_guarded_pipe()
        shell.out(shown.decode("utf-8", "surrogateescape" if is_exact else "replace"))
    _show_stat(shell, a, stat)


@command("stat", "[-w] path", "w", arguments=1, most=2, reads=True)
def stat(shell: Surroundings, a: Arguments) -> None:
    """Show the stat of a znode; -w: set a watch."""
    path = check_path(a.words[0])
    watch = _deprecated_watch(shell, a, "stat path [watch]", "stat [-w] path")
    znode_stat = shell.client.exists(path, watch)
    if znode_stat is None:
        raise ZkError(Err.NO_NODE, path)
    _answer(shell, {"path": path, "stat": stat_object(znode_stat)}, *stat_lines(znode_stat))


@command("getAcl", "[-s] path", "s", arguments=1, reads=True)
def get_acl(shell: Surroundings, a: Arguments) -> None:
    """Show the ACL of a znode."""
    path = check_path(a.words[0])
    acl, znode_stat = shell.client.get_acl(path)
    if shell.as_json:
        rows = [
            {"scheme": e.id.scheme, "id": e.id.id, "permissions": letters(e.perms)} for e in acl
        ]
        _answer(shell, {"path": path, "acl": rows, "stat": stat_object(znode_stat)})
        return
    for entry in acl:
        scheme, ident = printable(entry.id.scheme or ""), printable(entry.id.id or "")
        shell.out(f"'{scheme},'{ident}\n: {letters(entry.perms)}")
    _show_stat(shell, a, znode_stat)


@command("getEphemerals", "path", reads=True)
def get_ephemerals(shell: Surroundings, a: Arguments) -> None:
    """List the ephemeral znodes of this session, optionally only under a path."""
    prefix = check_path(a.words[0]) if a.words else "/"
    paths = shell.client.ephemerals(prefix)
    _answer(shell, {"path": prefix, "ephemerals": paths}, java_list(map(shell.name, paths)))


@command("getAllChildrenNumber", "path", arguments=1, reads=True)
def get_all_children_number(shell: Surroundings, a: Arguments) -> None:
    """Count the descendants of a znode."""
    path = check_path(a.words[0])
    count = shell.client.descendants_count(path)
    _answer(shell, {"path": path, "count": count}, str(count))


@command("whoami", "", most=0, reads=True)
def whoami(shell: Surroundings, a: Arguments) -> None:
    """Show the identities of this session."""
    identities = shell.client.who_am_i()
    rows = [{"scheme": scheme, "user": user} for scheme, user in identities]
    lines = [f"{printable(scheme)}: {printable(user)}" for scheme, user in identities]
    _answer(shell, {"identities": rows}, "Auth scheme: User", *lines)


@command("why", "operation path [--as scheme:id ...]", "", ("-as",), arguments=2,
         most=WHY_WORDS_MAX, reads=True)  # fmt: skip
def why(shell: Surroundings, a: Arguments) -> None:
    """Explain whether the server allows an operation, such as get, set, create or delete; --as: for
    other identities. With -s CONFIG, the server's plugins, superusers and default ACLs count."""
    from zkd.ops.client.why import explain, identity_of  # the plugins are slow to import

    operation, path, *more = a.words
    if more and not a.values:
        raise ShellError(COMMANDS["why"].usage_line)
    others = [identity_of(text) for text in (*a.values, *more)]
    explained = explain(shell.client, operation, check_path(path), others, shell.config)
    _answer(shell, asdict(explained), *map(printable, explained.lines()))


@command("config", "[-c] [-w] [-s]", "cws", most=0, reads=True)
def config(shell: Surroundings, a: Arguments) -> None:
    """Show the ensemble's configuration; -c: as a connect string."""
    data, znode_stat = shell.client.get(CONFIG, a.has("w"))
    text = "null" if data is None else data.decode("utf-8", "replace")
    shown = client_config(text) if a.has("c") else text
    _answer(shell, {"config": text, "stat": stat_object(znode_stat)}, shown)
    _show_stat(shell, a, znode_stat)


def client_config(text: str) -> str:
    """The version of a configuration and its servers' client addresses: "version host:port,..."."""
    version, addresses = "", []
    for line in text.splitlines():
        key, _, value = line.partition("=")
        if key.strip() == "version":
            version = value.strip()
        elif key.strip().startswith("server.") and ";" in value:
            address = value.split(";")[1].strip()
            host = value.partition(":")[0].strip()
            addresses.append(address if ":" in address else f"{host}:{address}")
    return f"{version} {','.join(addresses)}"


@command("version", "", most=0, reads=True)
def version(shell: Surroundings, a: Arguments) -> None:
    """Show the version of this shell."""
    from zkd.telemetry.status.environment import full_version

    _answer(shell, {"version": full_version()}, f"ZooKeeper CLI version: {full_version()}")


@command("sync", "path", arguments=1)
def sync(shell: Surroundings, a: Arguments) -> None:
    """Wait until this server has applied every write that any server has acknowledged."""
    shell.client.sync(check_path(a.words[0]))
    shell.out("Sync is OK")


# -- changing ------------------------------------------------------------------------------------


@command("create", "[-s] [-e] [-c] [-t ttl] path [data] [acl]", "sec",
         ("t", FILE, MAX_REQUEST), arguments=1, most=3)  # fmt: skip
def create(shell: Surroundings, a: Arguments) -> None:
    """Create a znode: -s sequential, -e ephemeral, -c container, -t with a TTL in ms. --file FILE
    replaces the data argument; see set for it and for --max-request."""
    mode = _create_mode(a)
    ttl_ms = a.number("t", 0, "-t argument must be a long value")
    if a.has("t") and not 0 < ttl_ms <= TTL_MAX_MS:
        raise ShellError(f"ttl must be positive and cannot be larger than: {TTL_MAX_MS}")
    path = a.words[0]
    check_path(path + "0" if a.has("s") else path)
    acl = _acl(shell, a.words[2]) if len(a.words) > 2 else WORLD_ALL
    data = a.words[1].encode() if len(a.words) > 1 else None
    if a.has(FILE):
        data = _file(shell, a, requests.create(shell.client.full(path), b"", acl, mode, ttl_ms))
    try:
        shell.err(f"Created {printable(shell.client.create(path, data, acl, mode, ttl_ms))}")
    except ZkError as error:
        if error.code == Err.EPHEMERAL_ON_LOCAL_SESSION:
            shell.err("Unable to create ephemeral node on a local session")
        elif error.code == Err.INVALID_ACL:
            shell.err(code_message(error))
        raise


def _create_mode(a: Arguments) -> int:
    """The CreateMode that the options ask for."""
    ephemeral, sequential, container, ttl = (a.has(option) for option in "esct")
    if container and (ephemeral or sequential):
        raise ShellError(
            "-c cannot be combined with -s or -e. Containers cannot be ephemeral or sequential."
        )
    if ttl and ephemeral:
        raise ShellError("TTLs cannot be used with Ephemeral znodes")
    if ttl and container:
        raise ShellError("TTLs cannot be used with Container znodes")
    if container:
        return CreateMode.CONTAINER
    if ttl and sequential:
        return CreateMode.PERSISTENT_SEQUENTIAL_WITH_TTL
    if ttl:
        return CreateMode.PERSISTENT_WITH_TTL
    return CreateMode.EPHEMERAL * ephemeral | CreateMode.PERSISTENT_SEQUENTIAL * sequential


def _acl(shell: Surroundings, text: str) -> list[ACL]:
    acl, complaints = parse_acl(text)
    for complaint in complaints:
        shell.err(complaint)
    try:
        refuse_masked(acl, "", "getAcl shows the hash only to a user with the admin permission")
    except OperatorError as error:
        raise NotSent(f"{error.what}; {error.mend}", code=error.code) from None
    return acl


def _file(shell: Surroundings, a: Arguments, empty: requests.WireRequest) -> bytes:
    """Read the data of --file for a request that is still `empty`. An endless input is read only
    up to the limit."""
    file, data = a.options[FILE], bytearray()
    if file == "-" and shell.announce:
        raise ShellError("--file - requires the command on the command line of `zkd shell`")
    limit = shell.config.jute_maxbuffer if shell.config else requests.REQUEST_MAX
    limit = a.number(MAX_REQUEST, limit, "--max-request takes a number of bytes")
    room = limit - empty.size
    try:
        with nullcontext(sys.stdin.buffer) if file == "-" else Path(file).open("rb") as source:
            while len(data) <= room:
                if not (chunk := source.read(min(READ_BYTES, room + 1 - len(data)))):
                    return bytes(data)
                data += chunk
    except OSError as error:
        raise ShellError(f"cannot read '{printable(file)}': {error.strerror}") from None
    raise ShellError(
        f"the data is too long: jute.maxbuffer ({limit}) leaves {max(room, 0)} bytes for it; if "
        "the servers have a higher jute.maxbuffer, pass it with --max-request"
    )


@command("set", "path data [-s] [-v version] [-b]", "sb", ("v", FILE, MAX_REQUEST), arguments=2,
         most=2)  # fmt: skip
def set_data(shell: Surroundings, a: Arguments) -> None:
    """Set the data of a znode; -v: only if it has this version, -b: the data is in base64.
    --file FILE replaces the data argument with the exact bytes of FILE, or of standard input for -.
    They must fit into jute.maxbuffer: --max-request BYTES, the value in CONFIG, or 1048575."""
    path, expected, data = check_path(a.words[0]), _version(a), a.words[1].encode()
    if a.has(FILE) and a.has("b"):
        raise ShellError("-b cannot be combined with --file; use `base64 -d` and --file -")
    if a.has(FILE):
        data = _file(shell, a, requests.set_data(shell.client.full(path), b"", expected))
    if a.has("b"):
        try:
            data = base64.b64decode(data, validate=True)
        except binascii.Error as error:
            raise ShellError(f"the data is not base64: {error}") from None
    _show_stat(shell, a, shell.client.set(path, data, expected))


def _version(a: Arguments) -> int:
    complaint = "-v argument must be an int value"
    version = a.number("v", -1, complaint)
    if version != wrap_int(version):
        raise ShellError(complaint)
    return version


@command("delete", "[-v version] path", "", "v", arguments=1, most=2)
def delete(shell: Surroundings, a: Arguments) -> None:
    """Delete a znode that has no children."""
    if len(a.words) > 1:
        shell.err(
            "'delete path [version]' has been deprecated."
            " Please use 'delete [-v version] path' instead."
        )
        a.options.setdefault("v", a.words[1])
    shell.client.delete(check_path(a.words[0]), _version(a))


@command("deleteall", "path [-b batch size]", "", "b", arguments=1, deletes_all=True)
def delete_all(shell: Surroundings, a: Arguments) -> None:
    """Delete a znode and everything below it; -b: znodes per transaction (default 1000)."""
    from zkd.cli.progress import bar  # the other commands start without rich

    batch = a.number("b", DELETE_BATCH, "-b argument must be an int value")
    top, client = check_path(a.words[0]), shell.client
    if client.deletes_subtrees():
        count, limit = client.descendants_count(top) + 1, batch if "b" in a.options else REMOVAL_MAX
        _confirm_deletion(shell, top, count)
        if count <= limit and client.delete_subtree(top, limit):
            return
        paths = list(walk(client, top))
    else:
        paths = list(walk(client, top))
        _confirm_deletion(shell, top, len(paths))
    paths.reverse()
    with bar(quiet=shell.announce) as progress:
        is_deleted = client.delete_many(
            paths, max(batch, 1), lambda done: progress("deleted znodes", done, len(paths))
        )
    if not is_deleted:
        raise Tolerated("Failed to delete some node(s) in the subtree!")


def _confirm_deletion(shell: Surroundings, top: str, count: int) -> None:
    if count > ASK_ABOVE and shell.person is not None:
        below = f"{printable(top)} has {count - 1:,} znodes below it"
        if not shell.person.agrees(f"{below}. Delete them all?"):
            raise ShellError("nothing was deleted")


@command("rmr", "path", "", "b", arguments=1, deletes_all=True)
def rmr(shell: Surroundings, a: Arguments) -> None:
    """Deprecated since ZooKeeper 3.5; same as deleteall."""
    shell.err("'rmr' has been deprecated. Please use 'deleteall' instead.")
    delete_all(shell, a)


@command("setAcl", "[-s] [-v version] [-R] path acl", "sR", "v", arguments=2, most=2)
def set_acl(shell: Surroundings, a: Arguments) -> None:
    """Set the ACL of a znode, or with -R of its whole subtree. The ACL is a comma-separated list of
    scheme:id:permissions, with the letters cdrwa."""
    path, acl, expected = check_path(a.words[0]), _acl(shell, a.words[1]), _version(a)
    if not a.has("R"):
        _show_stat(shell, a, shell.client.set_acl(path, acl, expected))
        return
    failed = 0
    refused: list[str] = []
    paths = walk(shell.client, path, refused=refused)
    for error in shell.client.set_acl_of_many(paths, acl, expected):
        failed += 1
        shell.out(code_message(error))
    if failed or refused:
        left_out = [_left_out(refused)] if refused else []
        changed = [f"the ACL of {failed} node(s) was not changed"] if failed else []
        raise (ShellError if refused else Tolerated)("\n".join(changed + left_out))


@command("reconfig",
         "[-s] [-v version] [[-file path] | [-members serverID=host:port1:port2;port3[,...]*]] | "
         "[-add serverId=host:port1:port2;port3[,...]]* [-remove serverId[,...]*]",
         "s", ("v", "file", "members", "add", "remove"), most=0)  # fmt: skip
def reconfig(shell: Surroundings, a: Arguments) -> None:
    """Change the members of a zkd or Apache ZooKeeper ensemble."""
    whole = a.has("file") or a.has("members")
    if not whole and not a.has("add") and not a.has("remove"):
        raise ShellError(COMMANDS["reconfig"].usage_line)
    if whole and (a.has("add") or a.has("remove")):
        raise ShellError(
            "Can't use -file or -members together with -add or -remove (mixing incremental"
            " and non-incremental modes is not allowed)"
        )
    if a.has("file") and a.has("members"):
        raise ShellError(
            "Can't use -file and -members together (conflicting non-incremental modes)"
        )
    try:
        expected = int(a.options.get("v", "-1"), 16)
    except ValueError:
        raise ShellError("-v must be followed by a long (configuration version)") from None
    members = _members(a.options["file"]) if a.has("file") else a.options.get("members")
    joining, leaving = a.options.get("add"), a.options.get("remove")
    lowered = [text.lower() if text else None for text in (joining, leaving, members)]
    data, stat = shell.client.reconfig(lowered[0], lowered[1], lowered[2], expected)
    shell.out(f"Committed new configuration:\n{(data or b'').decode('utf-8', 'replace')}")
    _show_stat(shell, a, stat)


def _members(file: str) -> str:
    """The membership in a dynamic configuration file, as reconfig sends it."""
    try:
        return parse_membership(properties.decode(Path(file).read_bytes())).text()
    except OSError as error:
        raise ShellError(f"Error processing {file}: {error.strerror}") from None
    except ValueError as error:
        raise ShellError(f"Error processing {file}: {error}") from None


@command("addauth", "scheme auth", arguments=1, most=2)
def addauth(shell: Surroundings, a: Arguments) -> None:
    """Authenticate, also after every reconnect. Example: addauth digest user:password."""
    scheme, credential = a.words[0], a.words[1] if len(a.words) > 1 else ""
    if scheme == "digest" and credential and ":" not in credential and shell.person is not None:
        credential += ":" + shell.person.secret(f"password for {printable(credential)}: ")
    shell.client.add_auth(scheme, credential)


# -- watches -------------------------------------------------------------------------------------


@command("addWatch",
         f"[-m mode] path # optional mode is one of [{', '.join(WATCH_MODES)}] - "
         f"default is {WATCH_MODES[1]}", "", "m", arguments=1)  # fmt: skip
def add_watch(shell: Surroundings, a: Arguments) -> None:
    """Set a persistent watch on a znode or on its whole subtree."""
    mode = a.options.get("m", WATCH_MODES[1]).upper()
    if mode not in WATCH_MODES or len(a.words) != 1:
        raise ShellError(COMMANDS["addWatch"].usage_line)
    shell.client.add_watch(check_path(a.words[0]), mode == WATCH_MODES[1])


@command("removewatches", "path [-c|-d|-a] [-l]", "cdpral", arguments=1)
def remove_watches(shell: Surroundings, a: Arguments) -> None:
    """Remove this session's watches on a znode: -c child, -d data, -p persistent, -r recursive,
    -a all; -l: locally, even if no server responds."""
    kind = next((number for flag, number in _REMOVABLE.items() if a.has(flag)), WatcherType.ANY)
    shell.client.remove_watches(check_path(a.words[0]), kind, a.has("l"))


# -- quotas ----------------------------------------------------------------------------------------


@command("listquota", "path", arguments=1, reads=True)
def list_quota(shell: Surroundings, a: Arguments) -> None:
    """Show the quota of a path and its usage."""
    path = check_path(a.words[0])
    shell.err(f"absolute path is {quotas.limits_path(path)}")
    limits, stats = quotas.limits_and_usage(shell.client, path)
    quota = f"Output quota for {path} {render(limits).decode()}"
    usage = f"Output stat for {path} {render(stats).decode()}"
    _answer(shell, {"path": path, "limits": limits, "usage": stats}, quota, usage)


@command("setquota", "-n|-b|-N|-B val path", "", "nbNB", arguments=1)
def set_quota(shell: Surroundings, a: Arguments) -> None:
    """Limit the znodes (-n, -N) or bytes (-b, -B) in a subtree. -n and -b are soft limits, which
    only warn; -N and -B are hard limits."""
    path = check_path(a.words[0])
    if path.startswith(QUOTA):
        raise Tolerated(f"cannot set a quota under the path: {QUOTA}")
    for what, used in quotas.set_limits(shell.client, path, _wanted(a)).items():
        shell.out(f"[Warning]: the {what} quota you create is less than the existing {what}:{used}")


def _wanted(a: Arguments) -> dict[str, int]:
    """The limit that is asked for; exactly one option is allowed, as in zkCli."""
    if len(a.options) != 1:
        raise ShellError(COMMANDS["setquota"].usage_line)
    option, text = next(iter(a.options.items()))
    try:
        value = int(text)
    except ValueError:
        raise Tolerated("NumberFormatException happens when parsing the option value") from None
    if option in "nN" and value <= 0:
        raise Tolerated("the num quota must be greater than zero")
    if option in "bB" and value < 0:
        raise Tolerated("the bytes quota must be greater than or equal to zero")
    return {_OF_OPTION[option]: value}


@command("delquota", "[-n|-b|-N|-B] path", "nbNB", arguments=1)
def del_quota(shell: Surroundings, a: Arguments) -> None:
    """Remove one limit of a quota, or all limits."""
    path = check_path(a.words[0])
    if len(a.options) > 1:
        raise ShellError(COMMANDS["delquota"].usage_line)
    quotas.remove(shell.client, path, next((_OF_OPTION[option] for option in a.options), None))
