"""Finds some requests in a buffer for the top lists. The walk over the frames needs compiling."""

from __future__ import annotations

from typing import Final

from librt.strings import read_i32_be

REACH: Final = 512
"""The number of requests at the beginning of a buffer that can be picked."""


def picked_frames(data: bytes, count: int, picks: int, offset: float) -> list[int]:
    """The positions of `picks` evenly spaced frames among the `count` whole frames of `data`.
    `offset`, from 0 to below 1, chooses the first frame."""
    step = min(count, REACH) / picks
    found: list[int] = []
    pos = at = 0
    for number in range(picks):
        wanted = min(int((number + offset) * step), count - 1)
        while at < wanted:
            pos += 4 + int(read_i32_be(data, pos))
            at += 1
        found.append(pos)
    return found
