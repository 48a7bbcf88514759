"""Who may send which four-letter word. A word precedes any login, so only a certificate proves its
sender. zkd/telemetry/status/four_letter_words.py has the answers. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Final

from zkd.config.logins import client_port_accepts, strangers_are_refused

if TYPE_CHECKING:
    from zkd.config.model import Config

HARMLESS_WORDS: Final = frozenset(
    ("conf", "dirs", "envi", "hash", "isro", "mntr", "ruok", "srvr", "stat", "wchs")
)
"""The words that loopback may send by default: they show no path and no session ID."""
FOUR_LETTER_WORDS: Final = HARMLESS_WORDS.union(
    ("cons", "crst", "dump", "gtmk", "info", "lead", "srst", "stmk", "uptm", "wchc", "wchp")
)
"""All words, which `*` in a whitelist allows."""
PATH_WORDS: Final = frozenset({"dump", "wchc", "wchp"})
"""These words list paths of znodes, whatever the ACLs say."""
CHANGING_WORDS: Final = frozenset({"crst", "srst", "stmk"})
SETTING_WORDS: Final = frozenset({"conf", "dirs", "envi", "gtmk"})
NUMBER_WORDS: Final = frozenset({"srvr", "ruok", "isro", "mntr", "uptm", "info"})
"""These words show no client, session, file or host."""


def is_stranger(config: Config, *, has_certificate: bool) -> bool:
    """Whether the sender of a word has proved no identity to a server whose clients must.

    A certificate counts only if the client port serves a client that has nothing else.
    """
    is_client = has_certificate and client_port_accepts(config, {config.ssl_auth_provider})
    return not is_client and strangers_are_refused(config)


def lacks_role(config: Config, common_names: Iterable[str]) -> bool:
    """Whether `roles.required` limits the sender of a word to NUMBER_WORDS, without names.
    `common_names`: the names in the sender's verified certificate. `*` needs no certificate."""
    listed = config.four_letter_operators
    return config.roles_required and not any(
        fnmatchcase(name, pattern) for name in (*common_names, "") for pattern in listed
    )


def is_whitelisted(config: Config, word: str) -> bool:
    """Whether a key of the configuration allows a word. Only then may `mntr` show namespaces."""
    is_chosen = "4lw.loopback.whitelist" in config.raw
    nearby = config.four_letter_loopback_whitelist if is_chosen else ()
    return word in config.four_letter_whitelist or word in nearby
