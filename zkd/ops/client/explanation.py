"""Explains whether a request is allowed, for the shell's `why` and for the console. Pure.

An explanation uses only the `Evidence` that its caller has gathered, and it contains no hash.
The verdict is the server's; the ACL is read here to name the entry. Without the server's decision,
a write is never "allowed", and an entry that needs an absent plugin or hash makes it "unknown".
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, Literal

from zkd.base.jute.protocol import Err, Perm, letters
from zkd.config import Config
from zkd.config.default_acls import PREFIX
from zkd.plugins.auth import AuthRegistry
from zkd.plugins.logins import super_identities
from zkd.tree import acl as acls
from zkd.tree.acl import SUPER, UNDECIDED, Identity
from zkd.tree.default_acls import DefaultAcls
from zkd.tree.dry_run import BUILT_IN
from zkd.tree.errors import Undecided
from zkd.tree.paths import parent_and_name

Entry = tuple[int, str, str]
Verdict = Literal["allowed", "refused", "unknown"]
Decision = tuple[int, str] | None
"""The server's error code for a request, with the reason unless that is the ACL."""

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
EXISTS: Final = ("stat", "exists")
_ANYONE: Final = ("world", "anyone")
_NAME_CONFIG: Final = "specify the server's CONFIG with -s"
_UNCHECKED: Final = "the server has not decided the request, so tenants and limits are not checked"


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


@dataclass(frozen=True, slots=True)
class Evidence:
    """The known facts about a request and about the server."""

    identities: Sequence[Identity]
    is_own: bool
    """Whether these are the identities of the asker."""
    entries: Sequence[Entry] | None
    """The deciding ACL as getACL shows it to the asker; None if getACL is refused."""
    registry: AuthRegistry
    config: Config | None
    decision: Decision = None
    renamed: Collection[str] = ()
    """The schemes for which `identities` may have something other than the ID."""
    shows_defaults: bool = True
    """Whether the asker may know the default ACLs of `config`."""


def operation_named(name: str) -> str | None:
    """The key of OPERATIONS for a name in any case."""
    return next((operation for operation in OPERATIONS if operation.lower() == name.lower()), None)


def operation_needing(perms: int) -> str | None:
    """The first key of OPERATIONS that needs exactly these permissions."""
    needing = (operation for operation, needed in OPERATIONS.items() if needed == perms)
    return next(needing, None) if perms in _NAMES else None


def deciding_path(operation: str, path: str) -> str:
    """The znode whose ACL decides an operation."""
    of_parent = OPERATIONS[operation] in (Perm.CREATE, Perm.DELETE)
    return parent_and_name(path)[0] if of_parent else path


def has_super(identities: Sequence[Identity], config: Config | None) -> bool:
    """Whether one of the identities is the superuser's, or would become it at a login."""
    raw = config.raw if config else {}
    named = {one for one in super_identities(raw).values() if one[0] not in BUILT_IN}
    named |= {("sasl", raw[key]) for key in raw if key.partition(".")[0] == "superUser"}
    named.add(("digest", raw.get("DigestAuthenticationProvider.superDigest", "")))
    named.add(("x509", raw.get("X509AuthenticationProvider.superUser", "")))
    return any(scheme == SUPER or (id_ and (scheme, id_) in named) for scheme, id_ in identities)


def explanation(operation: str, path: str, evidence: Evidence) -> Explanation:
    """Explain a request. `operation` is a key of OPERATIONS."""
    return _Inquiry(operation, path, evidence).run()


class _Inquiry:
    """One operation to explain, and what is known about the server."""

    def __init__(self, operation: str, path: str, evidence: Evidence) -> None:
        self.evidence, self.config, self.registry = evidence, evidence.config, evidence.registry
        self.identities, self.is_own = evidence.identities, evidence.is_own
        self._by_scheme = {
            scheme: tuple(identity for identity in self.identities if identity[0] == scheme)
            for scheme in {identity[0] for identity in self.identities}
        }
        self.path, self.perm = path, OPERATIONS[operation]
        self.answer = Explanation(
            operation,
            path,
            deciding_path(operation, path),
            " or ".join(name for bit, name in _NAMES.items() if bit & self.perm),
            [self._shown(*identity) for identity in self.identities],
        )

    def _shown(self, scheme: str, id_: str) -> str:
        """An identity without its secret. Without its plugin, an ID is shown as getAcl shows it."""
        id_ = id_.partition(":")[0] if scheme == "digest" else self.registry.redact(scheme, id_)
        return f"{scheme}:{id_}"

    def run(self) -> Explanation:
        answer, entries = self.answer, self.evidence.entries
        if self.config and self.config.skip_acl:
            self._decide("allowed", "skipACL is set, so the server checks no ACL")
        elif has_super(self.identities, None if self.is_own else self.config):
            self._decide("allowed", "the superuser is exempt from ACLs")
        elif entries is not None:
            self._judge(entries)
        elif self.is_own and self.perm & (Perm.READ | Perm.ADMIN):
            self._decide("refused", "no entry grants this session READ or ADMIN")
        else:
            reason = f"this session may not read the ACL of {answer.acl_of}"
            self._decide("unknown", f"{reason}; log in with READ or ADMIN, and use --as")
        decision = self.evidence.decision
        may_be_exempt = self.config is None and (decision is None or not self.is_own)
        if answer.verdict == "refused" and entries is not None and may_be_exempt:
            answer.notes.append(
                "skipACL, letAnySaslUserDoX or a superuser setting could still allow it; "
                f"to check them, {_NAME_CONFIG}"
            )
        if decision is not None:
            self._overrule(*decision)
        elif answer.verdict == "allowed" and not self.perm & Perm.READ:
            self._decide("unknown", f"{answer.reason}, but {_UNCHECKED}")
        if answer.operation == "watch":
            answer.notes.append("the limits on the number of watches are not checked")
        if answer.operation in EXISTS and answer.verdict == "refused" and not self.is_own:
            answer.notes.append("Apache ZooKeeper 3.8.0 checks no ACL for exists")
        if answer.operation in ("create", "setAcl") and self.evidence.shows_defaults:
            answer.notes += self._default_acl()
        return answer

    def _decide(self, verdict: Verdict, reason: str) -> None:
        self.answer.verdict, self.answer.reason = verdict, reason

    def _judge(self, entries: Sequence[Entry]) -> None:
        answer, doubts = self.answer, []
        if not entries:
            self._decide("allowed", "an empty ACL allows everything")
            return
        candidates = list(self._candidates(entries))
        is_proved = self.evidence.decision == (Err.OK, "") and len(candidates) == 1
        for entry, identity, match in candidates:
            shown = f"{self._shown(*entry[1:])}:{letters(entry[0])}"
            if isinstance(match, str) and not (is_proved and _is_masked(entry)):
                doubts.append(f"the entry {shown} may match {self._shown(*identity)}: {match}")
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
        granting = [entry for entry in entries if entry[0] & self.perm]
        listed = ", ".join(self._shown(*entry[1:]) for entry in granting) or "nobody"
        answer.notes.append(f"the ACL grants {answer.permission} to {listed}")
        named = {self._shown(*entry[1:]) for entry in granting if entry[1] == "digest"}
        if self.is_own and not doubts:
            answer.notes += (
                f"the ACL names {identity} with another password; the scheme digest accepts any "
                "password"
                for identity in answer.identities
                if identity in named
            )
        if not self.is_own and any(
            entry[1] not in ("digest", "sasl", "x509") for entry in granting
        ):
            answer.notes.append("a client's address and groups count only if --as lists them")

    def _candidates(self, entries: Sequence[Entry]) -> Iterator[tuple[Entry, Identity, bool | str]]:
        """Yield each ACL entry and identity that may grant one of the permissions. The third item
        is True for a certain match, and otherwise the reason for doubt."""
        lacks_admin = self.is_own and any(map(_is_masked, entries))
        for entry in entries:
            if not entry[0] & self.perm:
                continue
            if entry[1:] == _ANYONE:
                yield entry, _ANYONE, True
            if lacks_admin and entry[0] & Perm.ADMIN and entry[1] in BUILT_IN:
                continue
            for identity in self._possible(entry, self.perm):
                if match := self._match(entry, identity, self.perm):
                    yield entry, identity, match

    def _possible(self, entry: Entry, perm: int) -> Sequence[Identity]:
        """The identities that may match an entry. One check rules out a user's many groups."""
        scheme = entry[1]
        own = self._by_scheme.get(scheme, ())
        if scheme == "digest" or scheme in self.evidence.renamed or not self.registry.knows(scheme):
            return own
        with suppress(Undecided):
            if not acls.check(acls.encode([entry]), perm, own, self.registry, self.path):
                return ()
        return own

    def _match(self, entry: Entry, identity: Identity, perm: int) -> bool | str:
        """Whether an entry matches an identity of its scheme, or why that is not known."""
        (scheme, own), wanted = identity, entry[2]
        if scheme == "digest":
            shown = acls.masked_digest(own) if _is_masked(entry) else own
            if shown.partition(":")[0] != wanted.partition(":")[0]:
                return False
            if ":" not in own:
                return True
            if _is_masked(entry):
                return "its hash is masked, because this session lacks ADMIN"
            if self.is_own and self.config is None and len(own) != len(wanted):
                return f"its hash is not SHA1; {_NAME_CONFIG}"
            return own == wanted
        if not self.registry.knows(scheme):
            if scheme in BUILT_IN:
                return own == wanted or identity == ("sasl", SUPER)
            mend = "install it here" if self.config else _NAME_CONFIG
            ids = "are equal" if own == wanted else "differ"
            return f"the IDs {ids}, but the plugin of the scheme {scheme} decides; {mend}"
        if self.is_own and scheme in self.evidence.renamed:
            return "whoAmI does not show the whole ID; specify it with --as"
        try:
            return acls.check(acls.encode([entry]), perm, (identity,), self.registry, self.path)
        except Undecided:
            return f"the plugin of the scheme {scheme} has timed out"

    def _overrule(self, code: int, reason: str) -> None:
        answer = self.answer
        verdict: Verdict = "allowed" if code == Err.OK else "refused"
        if verdict == answer.verdict and not reason:
            return
        if self.evidence.entries is not None or answer.verdict != "unknown":
            answer.notes.insert(0, f"by the ACL alone it is {answer.verdict}: {answer.reason}")
        else:
            answer.notes.insert(0, f"this session may not read the ACL of {answer.acl_of}")
        answer.entry = answer.identity = None
        self._decide(verdict, reason or f"the server's own check has {verdict} these identities")

    def _default_acl(self) -> Iterator[str]:
        if self.config is None:
            yield f"a default ACL may replace the open ACL; to check that, {_NAME_CONFIG}"
        elif default := DefaultAcls(self.config.default_acls).of(self.path):
            entries = acls.parse(default.acl)
            shown = ",".join(f"{self._shown(s or '', i or '')}:{letters(p)}" for p, s, i in entries)
            yield f"{PREFIX}{default.name}.acl replaces the open ACL with {shown}"


def _is_masked(entry: Entry) -> bool:
    return acls.is_masked(entry[1], entry[2])
