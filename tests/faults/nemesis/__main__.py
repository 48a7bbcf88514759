"""Random faults on random ensembles under load. Exit status 1 if a promise was broken.

Runs the seed, and then the following seeds until the minutes are over: docs/development/chaos.md.
"""

from __future__ import annotations

import itertools
import shlex
import signal
import sys
import time
from pathlib import Path

import click

from tests.faults.nemesis import results, safeguards
from tests.faults.nemesis.kinds import KINDS, ON_DISKS
from tests.faults.nemesis.plan import Plan, plan
from tests.faults.nemesis.run import HEALS_WITHIN_S, Options, run
from tests.harness import disks, network, preloads
from tests.harness.servers import ROOT

RESULTS = "results.jsonl"
_SHOWN = 10
_REPEATED = ("server", "episode", "without", "heals_within", "pace")


@click.command(help=__doc__, context_settings={"show_default": True})
@click.option("--minutes", type=click.FloatRange(0), default=0, help="With 0, only one run.")
@click.option("--seed", default=1, help="The first seed.")
@click.option("--server", type=click.Choice(["zkd", "apache"]), default="zkd")
@click.option("--episode", type=int, multiple=True, help="Play only these episodes.")
@click.option(
    "--without",
    type=click.Choice(list(KINDS)),
    metavar="KIND",
    multiple=True,
    help="Leave out these kinds of faults.",
)
@click.option(
    "--heals-within",
    type=click.FloatRange(10, 600),
    default=HEALS_WITHIN_S,
    help="Seconds from the end of an episode until all members and clients work again.",
)
@click.option(
    "--pace",
    type=click.FloatRange(0, min_open=True),
    help="Mean pause of the load's workers, in seconds. The default depends on the seed.",
)
@click.option(
    "--out",
    type=click.Path(path_type=Path, file_okay=False),
    default=ROOT / "build" / "nemesis",
    help=f"The directory of {RESULTS} and of failed runs.",
)
@click.option(
    "--switch-off",
    type=click.Choice([*safeguards.SAFEGUARDS, "each"]),
    multiple=True,
    help="Only show that the nemesis fails without this safeguard of zkd.",
)
@click.option("--verbose", is_flag=True, help="Print each episode as it begins.")
@click.option("--plan", "shows_plan", is_flag=True, help="Only print the seed's plan.")
@click.option("--table", "shows_table", is_flag=True, help=f"Only print the table of {RESULTS}.")
def main(
    minutes: float,
    seed: int,
    server: str,
    episode: tuple[int, ...],
    without: tuple[str, ...],
    heals_within: float,
    pace: float | None,
    out: Path,
    switch_off: tuple[str, ...],
    verbose: bool,
    shows_plan: bool,
    shows_table: bool,
) -> None:
    def planned(seed: int) -> Plan:
        whole = plan(seed).for_apache() if server == "apache" else plan(seed)
        chosen = (whole.only(episode) if episode else whole).without(without)
        if not chosen.episodes:
            raise click.UsageError(
                f"--episode and --without leave seed {seed} no fault; see --seed {seed} --plan"
            )
        return chosen

    if shows_plan:
        click.echo(planned(seed))
        return
    if shows_table:
        if not (out / RESULTS).exists():
            raise click.UsageError(f"there is no {out / RESULTS}: run `make chaos` first")
        try:
            click.echo(results.table(results.read(out / RESULTS)))
        except ValueError as error:
            raise click.UsageError(f"{out / RESULTS}: remove the damaged line: {error}") from None
        return
    if reason := network.missing() or preloads.missing():
        raise click.UsageError(reason)
    if not set(without) >= ON_DISKS and (reason := disks.missing()):
        raise click.UsageError(f"{reason}; use --without {' --without '.join(sorted(ON_DISKS))}")
    signal.signal(signal.SIGINT, signal.default_int_handler)  # background jobs ignore it
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    options = Options(out, server, heals_within, pace, click.echo if verbose else lambda _: None)
    if switch_off:
        names = safeguards.SAFEGUARDS if "each" in switch_off else switch_off
        try:
            noticed = [safeguards.is_noticed(name, options, click.echo) for name in names]
        except safeguards.Outdated as error:
            raise click.ClickException(str(error)) from None
        sys.exit(not all(noticed))
    end, failed = time.monotonic() + 60 * minutes, []
    for number in itertools.count(seed):
        result = run(planned(number), options)
        result.append_to(out / RESULTS)
        click.echo(result)
        if result.violations:
            failed.append(number)
            for violation in result.violations[:_SHOWN]:
                click.echo(f"     {violation}")
            click.echo(f"     {len(result.violations)} in all; kept in {options.kept(number)}")
            click.echo(f"     to repeat it: {_again(number)}")
        if time.monotonic() >= end:
            break
    click.echo(f"failed seeds: {', '.join(map(str, failed)) or 'none'}")
    sys.exit(bool(failed))


def _again(seed: int) -> str:
    """The command that repeats one run of this command."""
    context = click.get_current_context()
    words = [sys.executable, "-m", "tests.faults.nemesis", "--seed", str(seed)]
    for name in _REPEATED:
        if context.get_parameter_source(name) is not click.core.ParameterSource.DEFAULT:
            given = context.params[name]
            for value in given if isinstance(given, tuple) else (given,):
                words += [f"--{name.replace('_', '-')}", str(value)]
    return shlex.join(words)


if __name__ == "__main__":
    main()
