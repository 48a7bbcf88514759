"""`zkd migrate`: replace the Apache ZooKeeper server of this host."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import Any

import click

from zkd.base.escape import printable
from zkd.base.system import rights
from zkd.base.system.service_user import SERVICE_CONFIGS
from zkd.base.units import plural
from zkd.cli import options, streams, terminal
from zkd.cli.progress import bar
from zkd.config import Level
from zkd.ops.client.target import Target
from zkd.ops.migration import switch
from zkd.ops.migration.plan import MigrationOrder, MigrationPlan, make_plan
from zkd.ops.migration.record import MigrationStage, record_for
from zkd.ops.migration.settings import Fate
from zkd.ops.migration.switch_back import switch_back

_STATES = {
    "ready": "Nothing was changed. To switch this server to zkd, add --switch.",
    "blocked": "Nothing was changed.",
    "interrupted": "A migration is unfinished. Add --switch or --switch-back to finish it.",
    "migrated": "This server is migrated to zkd. --switch-back returns it to Apache ZooKeeper.",
    "switched_back": "The migration of this server is rolled back.",
}
"""The values of `state` in the JSON output, with the last line of the text output."""


@click.command()
@click.argument("source", metavar="[OLD]", required=False, type=options.FILE)
@click.option("--switch", "forward", is_flag=True, help="Stop Apache ZooKeeper, and start zkd.")
@click.option("--switch-back", "back", is_flag=True, help="Stop zkd, and start Apache ZooKeeper.")
@options.settings("Set a key of the new server; an empty VALUE removes it. May be repeated.")
@options.output("The new server's configuration file.", default=f"{SERVICE_CONFIGS}/zoo.cfg")
@options.wait("Switch back if zkd makes no progress for this long.", default="60s")
@options.yes("Switch back although sessions will end, or the settings or old files have changed.")
@options.accept_log_end("If the old log is damaged or truncated, import as much as can be read.")
@options.server(options.ANSWER_S, argument=False, new_data=True)
@options.as_json(
    "Print a JSON object with state and config, and the plan if one was made. state is ready, "
    "blocked, interrupted, migrated or switched_back. A finding with the level error is an "
    "obstacle. Each of settings has a key, value, where, note and fate, which is carried, changed "
    "or no_effect."
)
@rights.private()
def migrate(
    source: Path | None, forward: bool, back: bool, settings: dict[str, str], output: Path,
    wait: float, yes: bool, accept_log_end: bool, target: Target, as_json: bool,
) -> None:  # fmt: skip
    """Replace the Apache ZooKeeper server of this host with zkd.

    Without --switch or --switch-back, the command only prints the plan. Run it as root, on one
    member at a time. After an interruption, repeat it.

    OLD is the old server's zoo.cfg or installation directory. It is needed only if that server is
    stopped, or if several are running. --data and --log-dir choose zkd's directories. --server
    lists the client addresses of all members, if the server lines do not lead to them.

    Exit status: 1 if there are obstacles or an unfinished migration, 2 if a switch has failed.
    """
    from zkd.server.supervisor import dry_run  # imports most of the server

    if forward and back:
        raise click.UsageError("specify either --switch or --switch-back, not both")
    if forward or back:
        signal.signal(signal.SIGHUP, lambda *_: None)  # a lost terminal must not stop a switch

    def say(line: str) -> None:
        with suppress(OSError, streams.OutputLost):
            (terminal.tell if as_json else terminal.say)(printable(line) if as_json else line)

    check, config = partial(dry_run.findings, with_plugins=True), output.absolute()
    record, plan = record_for(config, source), None
    if record and record.stage is MigrationStage.MIGRATED and not back:
        options.warn_of([] if record.is_zkd_running() else ["warning: zkd is not running"])
    with bar(as_json, keeps_finished=False) as progress:
        order = MigrationOrder(
            source, config, settings, target, wait, check, say, progress, accept_log_end
        )
        if back:
            switch_back(order, is_confirmed=yes)
            state = "switched_back"
        elif record is not None and not forward:
            state = "migrated" if record.stage is MigrationStage.MIGRATED else "interrupted"
        elif forward and switch.resume(order):
            state = "migrated"
        else:
            plan = make_plan(order)
            for line in () if as_json else _lines(plan, with_settings=not forward):
                say(line)
            state = "blocked" if plan.obstacles else "migrated" if forward else "ready"
            if state == "migrated":
                switch.switch(order, plan)
    report = {"state": state, "config": str(config)} | (_report(plan) if plan else {})
    options.print_result(as_json, report, _STATES[state])
    if state in ("blocked", "interrupted"):
        raise SystemExit(1)


def _report(plan: MigrationPlan) -> dict[str, Any]:
    return {
        "old_config": plan.old.config and str(plan.old.config),
        "old_unit": plan.old.service.unit or None,
        "myid": plan.my_id,
        "data_dir": str(plan.new.reached_at(plan.new.data_dir)),
        "data_log_dir": str(plan.new.reached_at(plan.new.log_dir)),
        "settings": plan.settings(),
        "findings": plan.findings,
    }


def _lines(plan: MigrationPlan, *, with_settings: bool) -> Iterator[str]:
    old, new = plan.old, plan.new
    runs = old.service.unit or ("stopped" if old.pid is None else f"process {old.pid}")
    runner = "a systemd service" if new.by_systemd else f"zkServer.sh as {new.user.name}"
    yield f"From: Apache ZooKeeper with {old.config or 'no file'} ({runs})"
    yield f"To:   zkd with {new.config} ({runner})"
    if plan.imports:
        yield "The server is down while its data is imported."
    if with_settings:
        yield from _setting_lines(plan)
    for finding in plan.findings:
        label = "obstacle" if finding.level is Level.ERROR else finding.level
        yield f"{label}: {finding.what}"
        details = {"where": finding.where, "to fix it": finding.mend, "code": finding.code}
        yield from (f"  {name}: {text}" for name, text in details.items() if text)
    if plan.obstacles:
        yield f"The plan has {plural(len(plan.obstacles), 'obstacle')}."


def _setting_lines(plan: MigrationPlan) -> Iterator[str]:
    settings = plan.settings()
    for fate, title in ((Fate.CARRIED, "Carried over:"), (Fate.CHANGED, "Changed:")):
        yield from ("", title)
        for setting in settings:
            if setting.fate is fate:
                yield f"  {setting.key}={setting.value}" + f" ({setting.note})" * bool(setting.note)
    in_effect = plan.translation.settings
    unused = sorted({
        (s.note, f"{s.key}={s.value} in {s.where}" if s.key in in_effect else s.key)
        for s in settings if s.fate is Fate.NO_EFFECT
    })  # fmt: skip
    yield from ("", "Without effect:") if unused else ()
    for note, pairs in groupby(unused, key=lambda pair: pair[0]):
        yield f"  {', '.join(key for _, key in pairs)} ({note.rstrip('.')})"
    yield ""
