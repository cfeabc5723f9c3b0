"""Send the heartbeats of a process that is alive but silent, such as one that holds the GIL.

Otherwise the leader would rescue its jobs, and count a crash for each. The supervisor has no
connection, so another of its processes sends them. If there is none, it starts a stand-in.
"""

import asyncio
from collections.abc import Collection, Sequence
from time import monotonic
from typing import Final

from awa.apps.supervisor.link import STAND_IN, ProcessConfig
from awa.apps.supervisor.process import WorkerProcess

WAIT_FOR_START_S: Final = 0.2
# Each process is asked this often within AWA_RUNTIME_STALE_S.
PINGS_PER_STALE: Final = 10
STAND_IN_AFTER_S: Final = 1.0
# A stand-in ends when it hasn't been needed for this long. If it fails, it isn't replaced before
# then.
STAND_IN_IDLE_S: Final = 60.0


class UnresponsiveProcesses:
    """Tracks processes that have stopped responding. After `max_s`, a process counts as lost."""

    def __init__(
        self, processes: Collection[WorkerProcess], command: Sequence[str], max_s: float
    ) -> None:
        self._processes = processes
        self._command = command
        self._max_s = max_s
        self._stand_in: WorkerProcess | None = None
        self._needed_s = 0.0

    async def run(self) -> None:
        """Keep the runtimes of silent processes alive until cancelled."""
        try:
            while True:
                limits = [process.received.get("stale_after_s") for process in self._processes]
                if interval_s := min(filter(None, limits), default=0.0) / PINGS_PER_STALE:
                    await asyncio.gather(self._check(interval_s), asyncio.sleep(interval_s))
                else:
                    await asyncio.sleep(WAIT_FOR_START_S)
                if monotonic() - self._needed_s > STAND_IN_IDLE_S:
                    await self._end_stand_in()
        finally:
            await self._end_stand_in()

    async def _check(self, timeout_s: float) -> None:
        processes = sorted(self._processes, key=lambda process: process.number)
        replies = await asyncio.gather(*(child.request("ping", timeout_s) for child in processes))
        awake = [process for process, reply in zip(processes, replies, strict=True) if reply]
        silent = [
            process
            for process in processes
            if process not in awake and process.silent_s < self._max_s and process.runtimes()
        ]
        if not silent:
            return
        witnesses = [process for process in awake if process.is_working]
        runtimes = [str(runtime) for process in silent for runtime in process.runtimes()]
        for witness in witnesses or await self._stand_ins(silent):
            await witness.request("vouch", 0.0, runtimes)

    async def _stand_ins(self, silent: list[WorkerProcess]) -> list[WorkerProcess]:
        """Return the stand-in if it is ready, and start one if necessary."""
        self._needed_s = monotonic()
        # AWA_MAX_CONNECTIONS may leave no room for another process.
        has_room = all(process.received.get("overlaps") != 0 for process in silent)
        is_due = any(process.silent_s >= STAND_IN_AFTER_S for process in silent)
        if self._stand_in is None and has_room and is_due:
            config = ProcessConfig(-1, STAND_IN, processes=1, announce=False)
            self._stand_in = await WorkerProcess.launch(self._command, config)
        return [self._stand_in] if self._stand_in and self._stand_in.is_working else []

    async def _end_stand_in(self) -> None:
        stand_in, self._stand_in = self._stand_in, None
        if stand_in is not None:
            stand_in.kill()
            await asyncio.wait([stand_in.exited])
