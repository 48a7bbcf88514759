"""The process that starts, watches and restarts the other processes of a server.

process.py         `Supervisor`: the forks, the watchdog, restarts and the stop
workers.py         the state of each child; zkd/server/child.py is the child's side
reloading.py       a reload of the configuration
client_ports.py    the listening sockets, which outlast the children
folders.py         the directories for sockets and for temporary files
systemd.py         notifications to systemd
dry_run.py         `zkd config check`: the refusals of a start, without a start
"""

import warnings

# mypyc's runtime cancels an `await` by a call that Python deprecates. Under
# PYTHONWARNINGS=error, that warning would replace the cancellation. Children inherit the filter.
warnings.filterwarnings("ignore", r"the \(type, exc, tb\) signature of throw", DeprecationWarning)
