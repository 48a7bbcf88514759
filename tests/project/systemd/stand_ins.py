"""Programs on the PATH of `pages.follow_here`, where there is no systemd.

`systemctl start|stop|restart|reload zkd` and `journalctl -u zkd` do for one server with the
configuration /etc/zkd/zoo.cfg what the service does: a start returns when the server serves, and a
reload when the server has logged it. `--no-block`, `enable --now` and `disable --now` work too.
`ssh zk2 COMMAND` runs the command here, and `systemctl` in it is about the server with the
configuration /etc/zkd/zk2.cfg. `pip` writes its arguments to /var/tmp/pip.log and installs nothing.
"""

from __future__ import annotations

import sys
from pathlib import Path

_SYSTEMCTL = r"""#!/bin/bash
[ "$2" = --no-block ] && { no_block=1; set -- "$1" "$3"; }
[ "$1 $2" = "disable --now" ] && set -- stop "$3"
[ "$1 $2" = "enable --now" ] && set -- start "$3"
action=$1 config=/etc/zkd/${ZKD_HOST:-zoo}.cfg pid=/var/tmp/${ZKD_HOST:-zkd}.pid
[ "$2" = zkd ] || { echo "there is only zkd here, not $2"; exit 1; }
reloads() { grep -cE 'reload\.(done|refused|needs_restart)' /var/tmp/${ZKD_HOST:-zkd}.log; }
case $action in
  reload)
    before=$(reloads)
    kill -HUP "$(cat $pid)"
    for _ in {1..600}; do [ "$(reloads)" = "$before" ] && sleep 0.05 || exit 0; done
    echo "the server has not logged the reload"; exit 1 ;;
  stop | restart) kill "$(cat $pid)"; tail --pid="$(cat $pid)" -s 0.05 -f /dev/null ;;
esac
case $action in
  start | restart)
    zkd serve $config >> /var/tmp/${ZKD_HOST:-zkd}.log 2>&1 &
    echo $! > $pid
    [ "$no_block" ] && exit 0
    zkd status $config --wait 30 > $pid.status || { cat $pid.status; exit 1; } ;;
esac
"""

_SSH = """#!/bin/sh
while [ "$1" = -o ]; do shift 2; done
export ZKD_HOST=$1
shift
exec sh -c "$*"
"""


def write(folder: Path) -> None:
    """Make all of them; `zkd` and `python3` are those that run the test."""
    texts = {
        "zkd": f'#!/bin/sh\nexec {sys.executable} -m zkd "$@"\n',
        "python3": f'#!/bin/sh\nexec {sys.executable} "$@"\n',
        "systemctl": _SYSTEMCTL,
        "ssh": _SSH,
        "pip": '#!/bin/sh\necho "$ZKD_HOST: $*" >> /var/tmp/pip.log\n',
        "journalctl": "#!/bin/sh\nexec cat /var/tmp/zkd.log\n",
    }
    for name, text in texts.items():
        (folder / name).write_text(text)
        (folder / name).chmod(0o755)
