"""`zkd config`: check and explain a configuration without starting a server."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
from rich.console import Console
from rich.text import Text

from zkd.base.escape import printable
from zkd.cli import options, terminal
from zkd.cli.tables import plain
from zkd.config import risks
from zkd.config.document import markdown, sample
from zkd.config.explain import KeyRow, rows
from zkd.config.findings import Finding, Level
from zkd.config.key import KeyAction
from zkd.config.loader import Examination
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.config_check import examine_here, risks_here, running_findings
from zkd.ops.diagnosis.text_check import examine_text
from zkd.plugins.checking import probe_back_ends
from zkd.plugins.configuration import plugin_config

INDENT = 4
_STYLES = {
    Level.ERROR: "bold red",
    Level.DANGER: "bold magenta",
    Level.WARNING: "yellow",
    Level.NOTE: "dim",
}


@click.group(cls=options.Group)
def config() -> None:
    """Check and explain a configuration file."""


@config.command()
@options.server()
@click.option("--strict", is_flag=True, help="Treat unknown keys as errors.")
@click.option(
    "--text-only", is_flag=True,
    help="Check only the text, without this host's files, addresses and plugins; for CI. The file "
    "passes if it is valid for at least one member. A dynamic file is checked only if it is "
    "beside zoo.cfg. Values that only a plugin understands are not checked. A key that only fills "
    "in a ${NAME} of the JAAS file is reported as unknown, unless you write jaas.property.NAME.",
)  # fmt: skip
@click.option("--all", "everything", is_flag=True, help="Also show the keys that are not set.")
@click.option(
    "--security", is_flag=True, help="Grade the security of the configuration from A to F."
)
@click.option(
    "--measure", "measured", is_flag=True,
    help="Connect to the other servers, measure the tree, and recommend tickTime, initLimit "
         "and syncLimit.",
)  # fmt: skip
@click.option(
    "--connect", is_flag=True,
    help="Ask the LDAP directory or the identity provider whether the settings work.",
)  # fmt: skip
@options.as_json()
@click.option("-q", "--quiet", is_flag=True, help="Print only the problems and the result.")
@options.settings("Override a key, as with `zkd serve`; may be repeated.")
def check(
    target: Target, strict: bool, everything: bool, security: bool, measured: bool, connect: bool,
    text_only: bool, as_json: bool, quiet: bool, settings: dict[str, str],
) -> None:  # fmt: skip
    """Check a server's CONFIG and explain each key.

    The command runs the steps of a start that need no port and create no file: it loads the
    plugins, key stores and logins, and tests the directories and addresses. Run it on the server's
    host, as root or as the server's user. On any other host, use --text-only.

    Exit status: 1 if there are errors.
    """
    if text_only and (measured or connect):
        raise click.UsageError("--text-only cannot be combined with --measure or --connect")
    file = target.config_file
    if target.log_dir is not None:
        settings["dataLogDir"] = str(target.log_dir)
    if text_only:
        examined = examine_text(file, settings, strict=strict)
    else:
        examined = examine_here(file, settings, strict=strict, measured=measured)
    if examined.config is not None and not text_only:
        from zkd.server.supervisor import dry_run  # imports most of the server

        tried = dry_run.findings(examined.config, with_plugins=not examined.errors)
        differing = running_findings(file, examined, settings)
        examined = replace(examined, findings=(*examined.findings, *tried, *differing))
    if connect and examined.config is not None and not examined.errors:
        probed = probe_back_ends(plugin_config(examined.config, ("auth",)))
        examined = replace(examined, findings=(*examined.findings, *probed))
    listed = rows(examined, everything=everything)
    reported = None
    if examined.config is not None and (as_json or security):
        reported = (
            risks.risks(examined.config, with_files=False)
            if text_only
            else risks_here(file, examined, settings)
        )
    if as_json:
        options.print_json(_report(file, examined, listed, reported), indent=2)
    elif reported is not None:
        _print_risks(reported)
        for error in examined.errors:
            _print_finding(Console(highlight=False), error)
    else:
        _print(file, examined, [] if quiet else listed)
    if examined.errors:
        raise SystemExit(1)


@config.command()
def keys() -> None:
    """Print a Markdown table of all configuration keys."""
    click.echo(markdown(), nl=False)


@config.command("sample")
def sample_() -> None:
    """Print a sample configuration file with the description and default of every key.

    \b
    zkd config sample > all-keys.cfg
    """
    click.echo(sample(), nl=False)


def _report(
    file: Path, examined: Examination, listed: Sequence[KeyRow], reported: list[risks.Risk] | None
) -> dict[str, Any]:
    security = None if reported is None else {"grade": risks.grade(reported), "risks": reported}
    return {
        "file": str(file),
        "ok": not examined.errors,
        "keys": listed,
        "findings": examined.findings,
        "security": security,
    }


def _print_risks(reported: Sequence[risks.Risk]) -> None:
    """Print the risks, the worst first, and the grade."""
    console = Console(highlight=False)
    for risk in reported:
        style = _STYLES[Level.ERROR if risk.grade in "DF" else Level.WARNING]
        _print_labelled(console, risk.grade, style, f"{risk.key}: {risk.what}")
        _print_below(console, plain(risk.mend, "dim"))
    best = risks.grade(reported)
    console.print(f"Grade {best}", style="green" if best == "A" else "bold")


def _print(file: Path, examined: Examination, listed: Sequence[KeyRow]) -> None:
    console = Console(highlight=False)
    console.print(plain(file, "italic"), soft_wrap=True)
    for row in listed:
        _print_row(console, row)
    console.print()
    for finding in sorted(examined.findings, key=lambda risk: list(_STYLES).index(risk.level)):
        _print_finding(console, finding)
    if examined.errors:
        console.print(f"Errors to fix: {len(examined.errors)}", style="bold red")
    else:
        console.print("The configuration is valid.", style="green")


def _print_row(console: Console, row: KeyRow) -> None:
    """Print a key with its value, and its meaning below; that fits any width."""
    place = "default" if row.is_default else _line(row.where)
    style = "dim" if row.is_default else ""
    console.print()
    console.print(plain(f"{row.key}: {row.value}", style or "bold"), end="", soft_wrap=True)
    console.print(plain(f"  ({place})" if place else "", style), soft_wrap=True)
    _print_below(console, plain(_meaning(row), style))


def _print_labelled(console: Console, label: str, style: str, text: str) -> None:
    line = Text(_fitted(console, f"{label} {printable(text)}"))
    line.stylize(style, 0, len(label))
    console.print(line, soft_wrap=True)


def _fitted(console: Console, line: str) -> str:
    return terminal.wrapped(line, console.width if console.is_terminal else None, INDENT // 2)


def _print_below(console: Console, text: Text) -> None:
    """Print an indented text: wrapped on a terminal, as one line in a pipe."""
    console.print(Text(_fitted(console, " " * INDENT + text.plain), text.style), soft_wrap=True)


def _meaning(row: KeyRow) -> str:
    """Return the help of a key, with a note if zkd does not simply apply the key."""
    own = row.zkd.removeprefix(KeyAction.APPLY).removeprefix(". ")
    return f"{row.meaning} {own[:1].upper()}{own[1:]}".rstrip()


def _line(where: str) -> str:
    """`zoo.cfg:12` -> `line 12`; other places as they are."""
    head, colon, number = where.rpartition(":")
    return f"line {number}" if colon and head and number.isdigit() else where


def _print_finding(console: Console, finding: Finding) -> None:
    place = f"{finding.where}: " if finding.where else ""
    _print_labelled(console, f"{finding.level}:", _STYLES[finding.level], place + finding.what)
    if finding.mend:
        _print_below(console, plain(finding.mend, "dim"))
