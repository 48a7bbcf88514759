"""`zkd reload PID`: the ExecReload of the units. It fails if the server refuses the file."""

from __future__ import annotations

import json
import os
import signal
import time
from pathlib import Path

import click

from zkd.base.errors import OperatorError
from zkd.server.supervisor.systemd import reload_answer

WITHIN_S = 30.0
_LOOK_AGAIN_S = 0.02


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("pid", type=click.IntRange(min=1))
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def reload(pid: int, as_json: bool) -> None:
    """Have the service's server read its configuration again, and wait for the result.

    systemd runs this command for `systemctl reload zkd`. Exit status 2: the server has refused the
    file, and keeps its settings.
    """
    answer = reload_answer(os.environ)
    if answer is None:
        mend = "run `systemctl reload zkd`; without systemd, send SIGHUP to the server"
        raise OperatorError("this command works only within the server's unit", "", mend)
    answer.unlink(missing_ok=True)
    try:
        os.kill(pid, signal.SIGHUP)
    except ProcessLookupError:
        raise OperatorError("no such process", str(pid), "start the server") from None
    result = json.loads(_awaited(answer))
    if refused := result.get("refused"):
        what = f"the server keeps its settings: {refused['what']}"
        raise OperatorError(what, refused["where"], refused["mend"])
    if as_json:
        click.echo(json.dumps(result))
    elif result["needs_restart"]:
        click.echo(f"these changes need a restart: {', '.join(result['needs_restart'])}")


def _awaited(answer: Path) -> str:
    end = time.monotonic() + WITHIN_S
    while not answer.exists():
        if time.monotonic() > end:
            what = f"the server has not answered within {WITHIN_S:.0f} s"
            mend = "look for reload.done in its log; servers before zkd 0.4 do not answer"
            raise OperatorError(what, "", mend)
        time.sleep(_LOOK_AGAIN_S)
    return answer.read_text()
