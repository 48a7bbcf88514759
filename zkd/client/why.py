"""Explains whether an ACL allows a request, for the shell's `why`.

The explanation uses only what the caller can get: the ACL as getACL shows it, whoAmI, and the
server's CONFIG if the caller has named it. It sends no write. Entries are matched by the server's
own code. Where that needs a plugin or a hash that is not at hand, the verdict is "unknown".
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from importlib.metadata import entry_points
from typing import TYPE_CHECKING, Final, Literal

from zkd.client import requests
from zkd.client.session import Client, ZkError
from zkd.client.text import Refused, permissions
from zkd.config.default_acls import PREFIX
from zkd.config.roles import DIGEST_ID
from zkd.jute.protocol import Err, Op, Perm
from zkd.plugins import loader
from zkd.plugins.api import ENTRY_POINT_GROUP, Origin
from zkd.plugins.auth import AuthRegistry
from zkd.tree import acl as acls
from zkd.tree.acl import SUPER, UNDECIDED, Identity
from zkd.tree.default_acls import DefaultAcls
from zkd.tree.errors import Undecided
from zkd.tree.paths import parent_and_name

if TYPE_CHECKING:
    from zkd.config import Config

Entry = tuple[int, str, str]
Verdict = Literal["allowed", "refused", "unknown"]

OPERATIONS: Final = {
    **dict.fromkeys(("get", "getData", "ls", "getChildren", "stat", "exists"), Perm.READ),
    **dict.fromkeys(("getAllChildrenNumber", "check", "watch"), Perm.READ),
    **dict.fromkeys(("set", "setData"), Perm.WRITE),
    "create": Perm.CREATE,
    "delete": Perm.DELETE,
    "getAcl": Perm.READ | Perm.ADMIN,
    "setAcl": Perm.ADMIN,
}
"""The permissions of which an operation needs one."""
_NAMES: Final = {
    Perm.READ: "READ", Perm.WRITE: "WRITE", Perm.CREATE: "CREATE", Perm.DELETE: "DELETE",
    Perm.ADMIN: "ADMIN",
}  # fmt: skip
_EXISTS: Final = ("stat", "exists")
_BUILT_IN: Final = ("digest", "ip", "sasl", "x509")
_MASK: Final = ":x"
_ANYONE: Final = ("world", "anyone")
_NAME_CONFIG: Final = "specify the server's CONFIG with -s"


@dataclass(slots=True)
class Explanation:
    """The answer of `why`. It contains no hash. `acl_of` is the znode whose ACL decides; `entry`
    and `identity` are set if an entry allows the request."""

    operation: str
    path: str
    acl_of: str
    permission: str
    identities: list[str]
    verdict: Verdict = "unknown"
    reason: str = ""
    entry: str | None = None
    identity: str | None = None
    notes: list[str] = field(default_factory=list)

    def lines(self) -> list[str]:
        """The explanation as text."""
        return [
            f"{self.verdict}: {self.reason}",
            f"{self.operation} {self.path} needs {self.permission} in the ACL of {self.acl_of}",
            f"identities: {', '.join(self.identities)}",
            *(f"note: {note}" for note in self.notes),
        ]


def identity_of(text: str) -> Identity:
    """The identity in `scheme:id`. Raises Refused, which does not quote it."""
    scheme, colon, id_ = text.partition(":")
    if not scheme or not colon or not (id_ or scheme == SUPER):
        raise Refused("--as needs SCHEME:ID, such as sasl:ann or ip:10.0.0.7")
    if scheme == "digest" and ":" in id_ and not DIGEST_ID.fullmatch(id_):
        raise Refused("--as takes digest:USER or digest:USER:HASH, not a password")
    return scheme, id_


def explain(
    client: Client, operation: str, path: str, others: Sequence[Identity], config: Config | None
) -> Explanation:
    """Explain a request of `others`, or else of the session. Raises Refused and ZkError."""
    name = next((one for one in OPERATIONS if one.lower() == operation.lower()), None)
    if name is None:
        raise Refused(f"why knows these operations: {', '.join(OPERATIONS)}")
    points = entry_points(group=ENTRY_POINT_GROUP)
    usable = [one for one in points if config or loader.source_of(one).shipped]
    raw = config.raw if config else {}
    with closing(loader.gather(raw, ("auth",), usable, permissions=False)) as plugins:
        return _Inquiry(client, name, path, others, config, plugins).run()


class _Inquiry:
    """One question, and what is known about the server."""

    def __init__(
        self,
        client: Client,
        operation: str,
        path: str,
        others: Sequence[Identity],
        config: Config | None,
        plugins: loader.PluginSet,
    ) -> None:
        self.client, self.config = client, config
        self.path, self.perm = client.full(path), OPERATIONS[operation]
        self.registry = AuthRegistry(plugins, config.raw if config else {})
        self.renamed = {
            one.item.scheme for one in plugins.auth if loader.overrides(one.item, "user_name")
        }.difference(_BUILT_IN)
        """The schemes for which whoAmI may show something other than the ID."""
        self.is_own = not others
        self.identities = list(others) or self._own_identities()
        of_parent = self.perm in (Perm.CREATE, Perm.DELETE)
        self.answer = Explanation(
            operation,
            self.path,
            parent_and_name(self.path)[0] if of_parent else self.path,
            " or ".join(name for bit, name in _NAMES.items() if bit & self.perm),
            [self._shown(*one) for one in self.identities],
        )

    def _shown(self, scheme: str, id_: str) -> str:
        """An identity without its secret. Without its plugin, an ID is shown as getAcl shows it."""
        id_ = id_.partition(":")[0] if scheme == "digest" else self.registry.redact(scheme, id_)
        return f"{scheme}:{id_}"

    def _own_identities(self) -> list[Identity]:
        """whoAmI, with the hashes of the session's own digest logins."""
        found = self.client.who_am_i()
        if not self.registry.knows("digest"):
            return found
        found = [one for one in found if one[0] != "digest"]
        for scheme, credential in self.client.logins:
            if scheme == "digest":
                login = self.registry.login(scheme, credential.encode(), Origin("127.0.0.1", 0))
                found += [one for one in login.identities if one[0] == scheme]
        return list(dict.fromkeys(found))

    def run(self) -> Explanation:
        answer, entries = self.answer, self._entries()
        if self.config and self.config.skip_acl:
            self._decide("allowed", "skipACL is set, so the server checks no ACL")
        elif any(map(self._is_super, self.identities)):
            self._decide("allowed", "the superuser is exempt from ACLs")
        elif entries is not None:
            self._judge(entries)
        elif self.is_own and self.perm & (Perm.READ | Perm.ADMIN):
            self._decide("refused", "no entry grants this session READ or ADMIN")
        else:
            reason = f"this session may not read the ACL of {answer.acl_of}"
            self._decide("unknown", f"{reason}; log in with READ or ADMIN, and use --as")
        if self.is_own and self.perm & Perm.READ:
            self._try_read()
        elif answer.verdict == "refused" and entries is not None and self.config is None:
            answer.notes.append(
                "skipACL, letAnySaslUserDoX or a superuser setting could still allow it; "
                f"to check them, {_NAME_CONFIG}"
            )
        if answer.operation in _EXISTS and answer.verdict == "refused" and not self.is_own:
            answer.notes.append("Apache ZooKeeper 3.8.0 checks no ACL for exists")
        if answer.operation in ("create", "setAcl"):
            answer.notes += self._default_acl()
        return answer

    def _decide(self, verdict: Verdict, reason: str) -> None:
        self.answer.verdict, self.answer.reason = verdict, reason

    def _entries(self) -> list[Entry] | None:
        """The ACL that decides, or None if the session may not read it."""
        place = self.answer.acl_of
        try:
            acl = self.client.call(requests.about(Op.GET_ACL, place), place).acl
        except ZkError as error:
            if error.code != Err.NO_AUTH:
                raise
            return None
        return [(one.perms, one.id.scheme or "", one.id.id or "") for one in acl or ()]

    def _is_super(self, identity: Identity) -> bool:
        scheme, id_ = identity
        if scheme == SUPER or self.is_own or self.config is None:
            return scheme == SUPER
        keys = {
            "digest": "DigestAuthenticationProvider.superDigest",
            "x509": "X509AuthenticationProvider.superUser",
        }
        if scheme == "sasl":
            raw = self.config.raw
            return any(raw[key] == id_ for key in raw if key.partition(".")[0] == "superUser")
        return self.config.raw.get(keys.get(scheme, "")) == id_

    def _judge(self, entries: list[Entry]) -> None:
        answer, doubts = self.answer, []
        if not entries:
            self._decide("allowed", "an empty ACL allows everything")
            return
        for entry, identity, found in self._candidates(entries, self.perm):
            shown = f"{self._shown(*entry[1:])}:{permissions(entry[0])}"
            if isinstance(found, str) and not self._is_proved(entries, entry, identity):
                doubts.append(f"the entry {shown} may match {self._shown(*identity)}: {found}")
                continue
            answer.entry, answer.identity = shown, self._shown(*identity)
            self._decide("allowed", f"the entry {shown} matches {answer.identity}")
            if identity[0] == "digest" and ":" not in identity[1]:
                answer.notes.append("this assumes that the user has the password of that entry")
            return
        doubts += (
            f"the plugin of the scheme {id_} has not yet identified this session"
            for scheme, id_ in self.identities
            if scheme == UNDECIDED
        )
        if doubts:
            self._decide("unknown", doubts[0])
            answer.notes += doubts[1:]
        else:
            self._decide("refused", f"no entry grants {answer.permission} to these identities")
        granting = [one for one in entries if one[0] & self.perm]
        listed = ", ".join(self._shown(*one[1:]) for one in granting) or "nobody"
        answer.notes.append(f"the ACL grants {answer.permission} to {listed}")
        if not self.is_own and any(one[1] not in ("digest", "sasl", "x509") for one in granting):
            answer.notes.append("a client's address and groups count only if --as lists them")

    def _candidates(
        self, entries: list[Entry], perm: int
    ) -> Iterator[tuple[Entry, Identity, Literal[True] | str]]:
        """The pairs that grant one of the permissions, with True, or with the reason for doubt."""
        lacks_admin = self.is_own and any(map(_is_masked, entries))
        for entry in entries:
            if not entry[0] & perm:
                continue
            if entry[1:] == _ANYONE:
                yield entry, _ANYONE, True
            if lacks_admin and entry[0] & Perm.ADMIN and entry[1] in _BUILT_IN:
                continue
            for identity in self.identities:
                if identity[0] == entry[1] and (found := self._match(entry, identity, perm)):
                    yield entry, identity, found

    def _is_proved(self, entries: list[Entry], entry: Entry, identity: Identity) -> bool:
        """Whether a masked entry must match the session, because nothing else explains why the
        session could read the ACL."""
        if not self.is_own or not _is_masked(entry):
            return False
        return [one[:2] for one in self._candidates(entries, Perm.READ)] == [(entry, identity)]

    def _match(self, entry: Entry, identity: Identity, perm: int) -> bool | str:
        """Whether an entry matches an identity of its scheme, or why that is not known."""
        (scheme, own), wanted = identity, entry[2]
        if scheme == "digest":
            if own.partition(":")[0] != wanted.partition(":")[0]:
                return False
            if ":" not in own:
                return True
            if _is_masked(entry):
                return "its hash is masked, because this session lacks ADMIN"
            if self.is_own and self.config is None and len(own) != len(wanted):
                return f"its hash is not SHA1; {_NAME_CONFIG}"
            return own == wanted
        if not self.registry.knows(scheme):
            if scheme in _BUILT_IN:
                return own == wanted or identity == ("sasl", SUPER)
            mend = "install it here" if self.config else _NAME_CONFIG
            ids = "are equal" if own == wanted else "differ"
            return f"the IDs {ids}, but the plugin of the scheme {scheme} decides; {mend}"
        if self.is_own and scheme in self.renamed:
            return "whoAmI does not show the whole ID; specify it with --as"
        try:
            return acls.check(acls.encode([entry]), perm, (identity,), self.registry, self.path)
        except Undecided:
            return f"the plugin of the scheme {scheme} has timed out"

    def _try_read(self) -> None:
        """Let the server decide a read of this session, which changes nothing."""
        answer = self.answer
        if self.perm & Perm.ADMIN:
            request = requests.about(Op.GET_ACL, self.path)
        else:
            op = Op.EXISTS if answer.operation in _EXISTS else Op.GET_DATA
            request = requests.read(op, self.path)
        verdict: Verdict = "allowed"
        try:
            self.client.call(request, self.path)
        except ZkError as error:
            if error.code != Err.NO_AUTH:
                raise
            verdict = "refused"
        if verdict != answer.verdict:
            answer.notes.insert(0, f"by the ACL alone it is {answer.verdict}: {answer.reason}")
            answer.entry = answer.identity = None
            self._decide(verdict, f"the server has just {verdict} such a read")

    def _default_acl(self) -> Iterator[str]:
        if self.config is None:
            yield f"a default ACL may replace the open ACL; to check that, {_NAME_CONFIG}"
        elif default := DefaultAcls(self.config.default_acls).of(self.path):
            entries = acls.parse(default.acl)
            shown = ",".join(
                f"{self._shown(s or '', i or '')}:{permissions(p)}" for p, s, i in entries
            )
            yield f"{PREFIX}{default.name}.acl replaces the open ACL with {shown}"
            if any(one[1] == "auth" for one in entries) and not any(
                self.registry.is_authenticated(scheme) and not self.registry.is_group(scheme, id_)
                for scheme, id_ in self.identities
            ):
                yield "auth: needs a login, so a request with the open ACL fails with InvalidACL"


def _is_masked(entry: Entry) -> bool:
    return entry[1] == "digest" and entry[2].endswith(_MASK)
