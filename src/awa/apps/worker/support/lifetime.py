"""The limits after which a worker process claims no more jobs, so that it can be replaced."""

import mmap
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from awa.core.units.formatting import quantity, size


@dataclass(slots=True)
class Lifetime:
    """Counts claims, and calls `on_limit` with the name and description of the first limit.

    While the job limit is waived, the memory limit can follow it.
    """

    max_jobs: int | None
    max_bytes: int | None
    pool_pids: Callable[[], list[int]]
    on_limit: Callable[[tuple[str, str]], None]
    _claimed: int = 0
    _reserved: int = 0
    _over: bool = False
    _is_job_limit_waived: bool = False
    _exceeds_memory: bool = False

    def reserve(self, jobs: int) -> int:
        """Return how many of these jobs a claim may take. Queues claim at the same time."""
        self.check_memory()
        if self._exceeds_memory:
            return 0
        if self.max_jobs is not None and not self._is_job_limit_waived:
            jobs = max(min(jobs, self.max_jobs - self._claimed - self._reserved), 0)
        self._reserved += jobs
        return jobs

    def settle(self, reserved: int, claimed: int) -> None:
        """Record the result of a claim."""
        self._reserved -= reserved
        self._claimed += claimed
        if self._claimed == self.max_jobs and not self._over:
            self._end("max_jobs", f"has taken {quantity(self._claimed)}")

    def waive_job_limit(self, *, is_waived: bool) -> None:
        """Allow claims beyond the job limit, or refuse them again. The memory limit stays."""
        self._is_job_limit_waived = is_waived

    def check_memory(self) -> None:
        """Check the memory limit, but only after the first job: restarting earlier is useless."""
        if self.max_bytes is None or not self._claimed or self._exceeds_memory:
            return
        if self._over and not self._is_job_limit_waived:
            return
        if (used := _resident_bytes([os.getpid(), *self.pool_pids()])) > self.max_bytes:
            self._exceeds_memory = True
            self._end(
                "max_memory",
                f"uses {size(used)} after {quantity(self._claimed)}, more than --max-memory",
            )

    def _end(self, reason: str, description: str) -> None:
        self._over = True
        self.on_limit((reason, description))


def _resident_bytes(pids: list[int]) -> int:
    """Return the memory of these processes. Without /proc, return the peak of this one."""
    if sys.platform != "linux":
        import resource

        unit = 1 if sys.platform == "darwin" else 1024
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit
    pages = 0
    for pid in pids:
        with suppress(FileNotFoundError, ProcessLookupError):  # it has just ended
            pages += int(Path(f"/proc/{pid}/statm").read_bytes().split()[1])
    return pages * mmap.PAGESIZE
