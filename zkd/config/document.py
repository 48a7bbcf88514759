"""Renders the table of keys for docs/configuration.md and for `zkd config sample`."""

from __future__ import annotations

import textwrap
from collections.abc import Iterator

from zkd.config import keys
from zkd.config.key import Key, KeyAction
from zkd.config.keys import is_pending

_WIDTH = 96
_SAMPLE_HEAD = """\
# A standalone zkd server: zkd serve FILE
#
# The format is Apache ZooKeeper's zoo.cfg. Every key is listed with its description; a value
# that is commented out is the default. Durations accept ms, s, m, h or d, and sizes KB, MB or GB.
# To validate a file: zkd config check FILE
"""
_SAMPLE_SET = {
    "dataDir": "/var/lib/zkd",
    "clientPort": "2181",
    "tickTime": "2000",
}


def markdown() -> str:
    """All keys, a table for each section; then those without effect, by reason."""
    parts: list[str] = []
    header = "| Key | Type | Default | Reload | Shared | Description |\n" + "|---" * 6 + "|"
    client_tls = {_markdown_row(key) for key in keys.TABLE if key.name.startswith("ssl.")}
    for section, rows in _sections():
        parts.append(f"### {section}\n")
        same = [key for key in rows if _as_of_client_port(key) in client_tls]
        if same:
            names = ", ".join(f"`{key.name}`" for key in same)
            link = "[the client port](#tls-of-the-client-port)"
            parts.append(f"These keys work like the `ssl.*` keys of {link}: {names}.\n")
        if own := [_markdown_row(key) for key in rows if key not in same]:
            parts += [header, *own, ""]
    parts += ["### Keys without effect\n", "| Reason | Keys |\n|---|---|", *_without_effect(), ""]
    return "\n".join(parts)


def _as_of_client_port(key: Key) -> str | None:
    """The row of another port's TLS key, under the name that it has for the client port."""
    for prefix in ("ssl.quorum.", "metricsProvider.ssl."):
        if key.name.startswith(prefix):
            return _markdown_row(key).replace(prefix, "ssl.", 1)
    return None


def _is_ignored(key: Key) -> bool:
    return key.action is KeyAction.IGNORE or is_pending(key)


def _sections() -> Iterator[tuple[str, list[Key]]]:
    """Each section once, with its keys that have an effect or are refused."""
    sections: dict[str, list[Key]] = {}
    for key in keys.TABLE:
        if not _is_ignored(key):
            sections.setdefault(key.section, []).append(key)
    yield from sections.items()


def _without_effect() -> Iterator[str]:
    reasons: dict[str, list[Key]] = {}
    for key in keys.TABLE:
        if _is_ignored(key):
            reasons.setdefault(key.note, []).append(key)
    for reason, rows in reasons.items():
        names = ", ".join(f"`{name}`" for key in rows for name in (key.name, *key.aliases))
        yield _row(reason if reason.startswith("zkd") else reason[0].upper() + reason[1:], names)


def _markdown_row(key: Key) -> str:
    names = " ".join(f"`{name}`" for name in (key.name, *key.aliases))
    default = key.shown_default() or "none"
    if key.apache:
        default += f" (Apache ZooKeeper: {key.apache})"
    remark = f"Not supported. {key.note}" if key.action is KeyAction.REFUSE else key.note
    reload = "yes" if key.reloadable else "no"
    shared = "yes" if key.name in keys.SHARED else ""
    return _row(names, key.kind.name, default, reload, shared, f"{key.help} {remark}".rstrip())


def _row(*cells: str) -> str:
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |"


def sample() -> str:
    """A configuration of a standalone server in which every applied key is explained."""
    parts = [_SAMPLE_HEAD]
    for section, rows in _sections():
        parts.append(f"\n# ---- {section}\n")
        parts += [_sample_key(key) for key in rows]
    return "\n".join(part.rstrip("\n") for part in parts) + "\n"


def _sample_key(key: Key) -> str:
    words = f"{key.help} {key.note}" if key.note else key.help
    if key.default_text or key.name in _SAMPLE_SET:
        words += f" Default: {key.shown_default()}."
    comment = textwrap.fill(
        words,
        _WIDTH,
        initial_indent="# ",
        subsequent_indent="# ",
        break_long_words=False,
        break_on_hyphens=False,
    )
    if key.name in _SAMPLE_SET:
        return f"\n{comment}\n{key.name}={_SAMPLE_SET[key.name]}"
    value = "" if key.default_text or key.default is None else key.kind.show(key.default)
    return f"\n{comment}\n#{key.name}={value}"
