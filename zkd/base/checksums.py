"""CRC-32 and Adler-32 of transactions and znodes.

zlib-ng gives the same values as zlib. It uses the processor's vector instructions, and is more than
ten times as fast from 10 kB on.
"""

from __future__ import annotations

from typing import Final

from zlib_ng import zlib_ng

crc32: Final = zlib_ng.crc32
adler32: Final = zlib_ng.adler32
