"""Note which attempts have started, in memory that the supervisor reads after a crash.

The memory begins with a table of runtime ids, because a process has a runtime in each database of a
fleet. Cells follow. Each is 0, or holds a row of that table and the position of an attempt. The
first cell isn't 0 if the process has left an attempt unfinished at its shutdown.
"""

import mmap
import os
import sys
import tempfile
import time
from functools import partial
from typing import IO, ClassVar, Final
from uuid import UUID

RUNTIMES_MAX: Final = 1_024
# Far more than the attempts that a process can hold. Only the cells in use need memory.
CELLS_MAX: Final = 1 << 19
_POSITION_BITS: Final = 53
_ID_BYTES: Final = 16
_CELL_BYTES: Final = 8
_TABLE_BYTES: Final = RUNTIMES_MAX * _ID_BYTES
_NO_ID: Final = bytes(_ID_BYTES)

# A clock in seconds that, unlike `time.monotonic`, keeps running while the machine is suspended.
if sys.platform == "linux":
    uptime_s = partial(time.clock_gettime, time.CLOCK_BOOTTIME)
elif sys.platform == "darwin":
    uptime_s = partial(time.clock_gettime, time.CLOCK_MONOTONIC)
else:
    uptime_s = time.monotonic

_MEMORY: Final = "/dev/shm"


def new_file() -> IO[bytes]:
    """Return the file that a supervisor shares with one worker process."""
    if hasattr(os, "memfd_create"):  # some builds for Linux lack it too, such as conda-forge's
        file: IO[bytes] = os.fdopen(os.memfd_create("awa-starts"), "r+b")
    else:
        folder = _MEMORY if os.access(_MEMORY, os.W_OK) else None
        file = tempfile.TemporaryFile(dir=folder)  # noqa: SIM115 (the caller closes it)
    file.truncate(_TABLE_BYTES + _CELL_BYTES * CELLS_MAX)
    return file


def read_runtimes(file: IO[bytes]) -> list[UUID]:
    """Return the runtimes of a running process."""
    table = os.pread(file.fileno(), _TABLE_BYTES, 0)
    ids = (table[at : at + _ID_BYTES] for at in range(0, _TABLE_BYTES, _ID_BYTES))
    return [UUID(bytes=runtime_id) for runtime_id in ids if runtime_id != _NO_ID]


def read_starts(file: IO[bytes]) -> dict[UUID, list[int]]:
    """Return the runtimes of a process that has ended, and the positions of started attempts."""
    file.seek(0)
    table = file.read(_TABLE_BYTES)
    cells = file.read()[_CELL_BYTES:].rstrip(b"\0")
    ids = [table[at : at + _ID_BYTES] for at in range(0, _TABLE_BYTES, _ID_BYTES)]
    rows: dict[int, list[int]] = {
        row: [] for row, runtime_id in enumerate(ids) if runtime_id != _NO_ID
    }
    for cell in filter(None, memoryview(cells + bytes(-len(cells) % _CELL_BYTES)).cast("Q")):
        row, position = divmod(cell, 1 << _POSITION_BITS)
        rows.get(row, []).append(position)
    return {UUID(bytes=ids[row]): positions for row, positions in rows.items()}


def has_unfinished(fd: int) -> bool:
    """Return whether an attempt is running, or the process has left one at its shutdown."""
    return bool(os.pread(fd, _CELL_BYTES * CELLS_MAX, _TABLE_BYTES).strip(b"\0"))


class StartPage:
    """The shared memory, as the worker process writes it. Cell 0 stands for no cell."""

    of_process: ClassVar[StartPage | None] = None
    """None without a supervisor."""

    def __init__(self, fd: int) -> None:
        memory = memoryview(mmap.mmap(fd, 0))
        self._table = memory[:_TABLE_BYTES]
        self.cells: memoryview = memory[_TABLE_BYTES:].cast("Q")
        self.free: list[int] = []
        self._used = 0

    def add_runtime(self, runtime_id: UUID) -> int:
        """Add a runtime, and return the number to add to the positions of its attempts."""
        row = next(row for row in range(RUNTIMES_MAX) if self._id(row) == _NO_ID)
        self._id(row)[:] = runtime_id.bytes
        return row << _POSITION_BITS

    def remove_runtime(self, offset: int) -> None:
        """Remove a runtime that has ended, and has freed its cells."""
        self._id(offset >> _POSITION_BITS)[:] = _NO_ID

    def note_unfinished(self) -> None:
        """Record that the shutdown leaves an attempt that can run again."""
        self.cells[0] = 1

    def has_unfinished(self) -> bool:
        """Return whether an attempt is running, or was left at the shutdown."""
        return any(self.cells[: self._used + 1])

    def new_cell(self) -> int:
        """Return a cell that has never been used."""
        self._used += 1
        return self._used

    def _id(self, row: int) -> memoryview:
        return self._table[row * _ID_BYTES : (row + 1) * _ID_BYTES]
