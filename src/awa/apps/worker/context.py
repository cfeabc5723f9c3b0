"""The interface between the parts of a worker."""

from typing import Protocol

from awa.apps.worker.attempts.attempt import Attempt, WorkerLedger
from awa.apps.worker.crashes.suspects import Suspects
from awa.apps.worker.processes.pool import Processes
from awa.apps.worker.reporting.finisher import Finisher
from awa.apps.worker.running.hooks import Hooks
from awa.apps.worker.support.lifetime import Lifetime
from awa.apps.worker.support.pacing import ClaimBarrier
from awa.apps.worker.support.threads import Threads
from awa.core.db.own_pool import OwnPool
from awa.core.db.reserved_connection import ReservedConnection
from awa.core.engine.working.runtimes import WorkerProblems
from awa.core.settings import Settings
from awa.core.tasks.task import Tasks


class WorkerContext(Protocol):
    """The worker, as its heartbeat, queue loops and pending follow-ups see it."""

    pool: OwnPool
    reserved: ReservedConnection
    tasks: Tasks
    settings: Settings
    threads: Threads
    processes: Processes
    barrier: ClaimBarrier
    hooks: Hooks | None
    finisher: Finisher
    ledger: WorkerLedger
    lifetime: Lifetime | None
    suspects: Suspects

    def running(self) -> list[Attempt]:
        """Return the attempts whose handlers are running. May be called from any thread."""
        ...

    def tracked(self) -> set[Attempt]:
        """Return the attempts that wait for a runner, run, or wait for their end to be stored."""
        ...

    def watch_closely(self) -> None:
        """Watch for a blocked event loop, because handlers are about to run."""

    def trouble(self) -> WorkerProblems:
        """Return what keeps this worker from running jobs."""
        ...

    def beat_soon(self) -> None:
        """Send the next heartbeat now."""

    def report_slots(self) -> None:
        """Report how many attempts and slots each queue uses."""

    def stop_at_deadline(self, attempt: Attempt) -> None:
        """End an attempt whose deadline has passed."""

    async def declared_dead(self, ledger: WorkerLedger) -> None:
        """Drop the attempts that the database gave to other workers, and register again."""
