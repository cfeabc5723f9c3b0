"""Report crashes to the database, so that the leader rescues their jobs at once.

The supervisor has no connection, and may not know the URL. So one of its processes reports them.
"""

import asyncio
from collections.abc import Collection
from time import monotonic
from typing import Final, NamedTuple, NotRequired, TypedDict

from awa.apps.supervisor.process import WorkerProcess

RETRY_S: Final = 0.2
RETRY_AFTER_FAILURE_S: Final = 1.0
REPORT_TIMEOUT_S: Final = 10.0
# By then the leader has missed the heartbeats, and rescued the jobs without the report.
REPORT_MAX_S: Final = 120.0


class CrashReport(TypedDict):
    """A crash, as the supervisor sends it to the process that stores it."""

    exit_reason: str
    started: dict[str, list[int]]  # the lane_seqs of the running attempts, by runtime id
    started_in_process: int  # their total, including the runtimes that are stored already
    ago_s: NotRequired[float]  # added when it is sent


class _Crash(NamedTuple):
    report: CrashReport
    ended_s: float


class CrashReports:
    """The crashes that no process has reported yet. `processes` are the running ones."""

    def __init__(self, processes: Collection[WorkerProcess]) -> None:
        self._processes = processes
        self._pending: list[_Crash] = []
        self._added = asyncio.Event()

    def add(self, process: WorkerProcess, exit_reason: str) -> None:
        """Report a process that has ended, if it has left runtimes behind."""
        if process.starts:
            report: CrashReport = {
                "exit_reason": exit_reason,
                "started": {str(runtime): seqs for runtime, seqs in process.starts.items()},
                "started_in_process": process.started_jobs,
            }
            self._pending.append(_Crash(report, monotonic()))
            self._added.set()

    @property
    def are_pending(self) -> bool:
        """True if a crash hasn't been stored yet."""
        return any(crash.report["started"] for crash in self._pending)

    def discard(self) -> None:
        """Leave the crashes to the leader, which notices the missing heartbeats."""
        self._pending = []

    async def run(self) -> None:
        """Report crashes until cancelled."""
        while True:
            self._added.clear()
            self._pending = [
                crash
                for crash in self._pending
                if crash.report["started"] and monotonic() - crash.ended_s < REPORT_MAX_S
            ]
            if not self._pending:
                await self._added.wait()
            elif not (working := [process for process in self._processes if process.is_working]):
                await asyncio.sleep(RETRY_S)
            elif not await self.send(min(working, key=lambda process: process.number)):
                await asyncio.sleep(RETRY_AFTER_FAILURE_S)

    async def send(self, process: WorkerProcess) -> bool:
        """Return whether the process has stored all reports."""
        reports: list[CrashReport] = [
            {**crash.report, "ago_s": monotonic() - crash.ended_s} for crash in self._pending
        ]
        stored = await process.request("crashes", REPORT_TIMEOUT_S, reports) or ()
        # The copies share `started` with the pending crashes, so those shrink too.
        for report in reports:
            for runtime in stored:
                report["started"].pop(runtime, None)
        return not any(report["started"] for report in reports)
