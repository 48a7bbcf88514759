"""Stores a member's ensemble configurations in dataDir/members.json, before it acts on them.

A reconfiguration is also written to the dynamic file beside zoo.cfg, if that is permitted.
"""

from __future__ import annotations

import contextlib

from zkd.base.errors import OperatorError
from zkd.config import Config, dynamic_files, remembered, wildcards
from zkd.config.remembered import Remembered
from zkd.config.servers import Membership, ServerLine
from zkd.telemetry.logs import Log
from zkd.zab.electing.lists import Served, share_a_server


class Configurations:
    """Loads the ensemble configurations for a new Zab core, and stores the core's changes."""

    def __init__(self, config: Config, log: Log) -> None:
        """Load members.json. Raises OperatorError if the file is damaged."""
        self._config = config
        self._log = log
        kept = remembered.read(config.data_dir)
        self.committed = remembered.in_force(config.listed, kept)
        """The committed ensemble configuration, which this server uses."""
        self.seen: Membership | None = None
        """A newer configuration that was proposed and is not known to be committed."""
        self.lists: tuple[Served, ...] = ()
        """The member lists of recent leaders, each with an epoch that has used the list."""
        self._given = remembered.last_given(config.listed, kept)
        if kept is not None:
            self.lists = tuple(Served(membership, epoch) for epoch, membership in kept.lists)
            if self.committed is kept.active:
                self.seen = kept.seen
                if self._given != kept.given:
                    with contextlib.suppress(OperatorError):  # the next change reports it
                        self._keep()

    def servers(self) -> dict[int, ServerLine]:
        """Return the server lines of the committed, proposed and earlier configurations by ID. The
        committed line wins. An earlier configuration is ignored if it shares no other server with
        the committed one: the data directory may be a copy, with another ensemble's addresses."""
        sid = self._config.my_id or 0
        lists = [served.membership for served in self.lists]
        known = [members for members in lists if share_a_server(sid, members, self.committed)]
        known += [self.seen, self.committed] if self.seen is not None else [self.committed]
        lines = {sid: line for members in known for sid, line in members.servers.items()}
        return {sid: wildcards.named(line, self._config.listed) for sid, line in lines.items()}

    def saw(self, membership: Membership) -> None:
        """Store a configuration that is proposed and not committed yet."""
        self.seen = membership
        self._keep()

    def count_by(self, lists: tuple[Served, ...]) -> None:
        """Store the member lists of recent leaders. To lead with a different list, a server also
        needs a majority of each stored list, so that it cannot lead with an outdated history."""
        self.lists = lists
        self._keep()

    def activate(self, membership: Membership) -> None:
        """Store a committed configuration, and use it from now on."""
        self.committed = membership
        if self.seen is not None and self.seen.version <= membership.version:
            self.seen = None
        self._keep()
        if self._config.reconfig_enabled and membership.version:
            self._write_files()

    def _keep(self) -> None:
        lists = tuple((served.epoch, served.membership) for served in self.lists)
        kept = Remembered(self.committed, self._config.listed, self.seen, lists, self._given)
        remembered.write(self._config.data_dir, kept)

    def _write_files(self) -> None:
        """Write the dynamic configuration file, and point zoo.cfg at it, as ZooKeeper does."""
        config, sid = self._config, self._config.my_id or 0
        membership = wildcards.local_view(self.committed, config.listed, sid)
        known = sid in membership.servers
        if config.source is None or not known or membership == config.listed:
            return  # a server that is not in the configuration could not start with such files
        try:
            before = config.listed.servers.get(sid)
            path = dynamic_files.write(config.source, membership, sid, before)
        except OSError as error:
            self._log.info(
                "config.files_unchanged", reason=str(error), members=str(config.data_dir)
            )
            return
        self._log.info("config.written", path=str(path))
        config.take({"listed": membership})
        self._keep()
