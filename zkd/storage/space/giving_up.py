"""Decides how many bytes of the history and the snapshots a volume gives up. Pure.

This is the only decision that deletes an archive because of free space. Retention (history.retain,
snapshot.keep.*) depends on the size of a volume, and never on what is free at one moment. Manual
snapshots are never given up.

`decide` checks these invariants of its result:

    1. Nothing is deleted while the working reserve is whole, or beyond what makes it whole.
    2. Nothing is deleted unless the server writes, waits to write, or was ordered to purge.
    3. Nothing is deleted while another program may take the space, unless that was ordered.
    4. The last day of history goes only after all other archives.
    5. It goes only for the space without which writes would stop, and only if that yields space.
    6. It makes up for another program's files only while a write is waiting.

Another program is suspected from the moment at which its files grow into the reserve. The suspicion
ends when some space has stayed free for CALM_S, because a runaway program would have taken it. If
no space is free at all, the only test is to free some, which happens after a pause. A pause also
follows whenever freed space has gone to another program, and each such pause is twice as long.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

MIB: Final = 1 << 20
WORKING_LEAST: Final = 6 * MIB
WORKING_MIN: Final = 16 * MIB
WRITE_FACTOR: Final = 8
"""A server that writes wants WRITE_FACTOR times the bytes of its recent writes as working space,
and at least WORKING_MIN. It needs between WORKING_LEAST and WORKING_MIN, with which writes slow
down but continue."""
WAIT_BYTES: Final = MIB // 4
"""While a write waits, the need grows by this much times the square of the recent seconds of
waiting."""
RECENT_S: Final = 60.0
"""The time in which a write loses 63% of its weight among the recent writes."""
WITNESS: Final = MIB
CALM_S: Final = 5.0
NOISE_SHARE: Final = 16
NOISE_MAX: Final = WORKING_MIN // 4
"""The files of other programs count as grown beyond this part of the reserve, within WITNESS and
NOISE_MAX. Smaller differences arise because the files and the volume are measured in turn."""
PAUSE_S: Final = 600.0
PAUSE_MAX_S: Final = 6 * 3600.0


class VolumeReading(NamedTuple):
    """One measurement of a volume. All numbers are bytes, except the monotonic time `now`."""

    now: float
    free: int
    reserve: int
    working: int
    """The space for work without deleting an archive: what is free, the log and the WALs."""
    foreign: int
    """The files of other programs."""
    spare: int
    """The history before its last day, and the automatic snapshots that may be removed."""
    precious: int
    """The last day of history."""
    written: int = 0
    """What the server has written since the previous reading."""
    is_waiting: bool = False
    """Whether a full disk keeps the server from writing."""
    is_ordered: bool = False
    """Whether `zkd purge` or a start on a full disk asks for the space."""


@dataclass(frozen=True, slots=True)
class VolumeMemory:
    """What earlier readings of a volume have shown."""

    at: float = -math.inf
    """The time of the previous reading."""
    recent: float = 0.0
    """The bytes of the server's recent writes."""
    waited_s: float = 0.0
    """The recent time in which a write has waited, and archives were available."""
    foreign: int | None = None
    """The size of other programs' files, from which their growth is measured."""
    level: int | None = None
    """If another program has caused the shortage: the working space that the server maintains.
    That is what the program has left, or what a waiting write has needed since."""
    calm_since: float | None = None
    """While another program is suspected: since when space has stayed free. Otherwise None."""
    paused_until: float = -math.inf
    """Until then, nothing is deleted if no space is free, or if `is_robbed`."""
    is_robbed: bool = False
    pause_s: float = PAUSE_S
    """The length of the next pause."""
    freed: int = 0
    taken: int = 0
    """What was deleted since the last pause, and what other programs have taken since the first of
    those deletions."""

    @property
    def is_holding(self) -> bool:
        """Whether the archives are not available to the tree and the log."""
        return self.calm_since is not None


class Deletions(NamedTuple):
    """The bytes to delete, and the memory for the next reading."""

    spare: int
    precious: int
    memory: VolumeMemory


def decide(reading: VolumeReading, memory: VolumeMemory) -> Deletions:
    """Decide on one reading of a volume."""
    memory = _observed(reading, memory)
    wanted, needed = (max(0, one - reading.working) for one in _targets(reading, memory))
    spare = min(wanted, reading.spare)
    precious = min(max(0, needed - spare), reading.precious)
    if reading.working + spare + precious <= 0 and not reading.is_ordered:
        precious = 0  # the server has promised more than it can free

    assert spare + precious <= max(0, reading.reserve - reading.working)
    assert not spare + precious or reading.is_ordered or reading.written or reading.is_waiting
    assert not spare + precious or reading.is_ordered or not memory.is_holding
    assert not precious or spare == reading.spare
    assert not precious or reading.is_ordered or reading.is_waiting or _is_own_need(reading, memory)
    if precious and reading.is_waiting and memory.level is not None:
        memory = replace(memory, level=max(memory.level, WORKING_LEAST + WITNESS))
    return Deletions(spare, precious, replace(memory, freed=memory.freed + spare + precious))


def _is_own_need(reading: VolumeReading, memory: VolumeMemory) -> bool:
    """Whether the working space is short, and shorter than another program has left it."""
    return reading.working < min(WORKING_MIN, WORKING_MIN if memory.level is None else memory.level)


def _targets(reading: VolumeReading, memory: VolumeMemory) -> tuple[int, int]:
    """Return the working space for which spare files are deleted, and that for precious ones."""
    if reading.is_ordered:
        return reading.reserve, reading.reserve
    if memory.is_holding or not (reading.written or reading.is_waiting):
        return reading.working, reading.working
    for_writes = int(WRITE_FACTOR * memory.recent)
    needed = min(max(for_writes, WORKING_LEAST), WORKING_MIN)
    was_robbed = memory.pause_s > PAUSE_S
    wanted = needed if was_robbed else max(for_writes, WORKING_MIN)
    if memory.level is not None:  # only replace what the server's own files have taken
        needed = min(WORKING_LEAST, memory.level - WITNESS)
    if reading.is_waiting:
        needed = max(needed, WORKING_LEAST) + int(WAIT_BYTES * memory.waited_s**2)
    wanted = max(wanted, needed)
    return min(wanted, reading.reserve), min(needed, reading.reserve)


def _observed(reading: VolumeReading, memory: VolumeMemory) -> VolumeMemory:
    """Return the memory with what a reading shows of other programs and of the server's writes."""
    now, foreign = reading.now, reading.foreign
    weight = math.exp((memory.at - now) / RECENT_S)
    recent, waited_s = memory.recent * weight + reading.written, memory.waited_s * weight
    if reading.is_waiting and not memory.is_holding:
        waited_s += RECENT_S * (1 - weight)
    if reading.working >= reading.reserve:
        return VolumeMemory(now, recent, foreign=foreign)
    is_starved = reading.free < WITNESS
    if memory.foreign is None:  # nothing is known about who has filled the volume
        level, calm_since = (reading.working, now) if is_starved else (None, None)
        return VolumeMemory(now, recent, 0.0, foreign, level, calm_since, now + PAUSE_S)
    noise = min(NOISE_MAX, max(WITNESS, reading.reserve // NOISE_SHARE))
    growth = foreign - memory.foreign
    if growth < -noise:  # another program has returned space
        return VolumeMemory(now, recent, foreign=foreign, level=memory.level)
    memory = replace(memory, at=now, recent=recent, waited_s=waited_s)
    if growth > noise:
        return _after_growth(replace(memory, level=reading.working), now, foreign, growth)
    is_over = now >= memory.paused_until
    if memory.is_robbed or (is_starved and memory.calm_since is not None):
        return replace(
            memory, is_robbed=memory.is_robbed and not is_over, calm_since=None if is_over else now
        )
    is_calm = memory.calm_since is None or now - memory.calm_since >= CALM_S
    return replace(memory, calm_since=None) if is_calm else memory


def _after_growth(memory: VolumeMemory, now: float, foreign: int, growth: int) -> VolumeMemory:
    taken = memory.taken + growth if memory.freed else 0
    memory = replace(memory, foreign=foreign, calm_since=now, taken=taken)
    if memory.freed and 2 * taken >= memory.freed:
        until, pause_s = now + memory.pause_s, min(PAUSE_MAX_S, 2 * memory.pause_s)
        return replace(
            memory, is_robbed=True, paused_until=until, pause_s=pause_s, freed=0, taken=0
        )
    return replace(memory, paused_until=max(memory.paused_until, now + PAUSE_S))
