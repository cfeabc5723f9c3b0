"""The current state of a worker. `Worker.status` can be called from any thread at any time."""

from dataclasses import dataclass, field
from uuid import UUID


@dataclass(frozen=True, slots=True)
class QueueStatus:
    """The slots of one queue. The numbers mean the same as in `WorkerStatus`."""

    queue: str
    slots: int
    busy: int
    lost: int
    claims_fail: bool = False
    """Several claims in a row have failed, or one doesn't return."""


@dataclass(frozen=True, slots=True)
class WorkerStatus:
    """The state of a worker at one moment."""

    runtime_id: UUID | None
    """None until the worker has registered. It changes after the worker was declared dead."""
    slots: int
    """The number of handlers that may run at once."""
    busy: int
    """The number of running handlers, including the lost ones."""
    lost: int
    """The number of handlers that are still running although their attempt has ended."""
    loop_blocked_s: float
    """For how many seconds the event loop hasn't responded, or 0."""
    stopping: bool
    """The worker is shutting down and claims no more jobs."""
    queues: tuple[QueueStatus, ...]
    abandoned: int = 0
    """The number of calls in threads that outlive their attempts, and take up no slot."""
    abandoned_block_a_pool: bool = False
    """These calls occupy all threads of a pool that other jobs need."""
    longest_s: float = 0.0
    """The time since the oldest of the running jobs was claimed."""
    lost_s: float = field(default=0.0, compare=False)
    """The time since the attempt of the oldest lost handler ended."""
    abandoned_ages_s: tuple[float, ...] = ()
    """The time since each of the abandoned calls was abandoned."""
    pool_blocked_s: float = 0.0
    """The age of the youngest of the calls that occupy a whole pool."""
    key_kept_s: float = field(default=0.0, compare=False)
    """The longest time for which a call in a thread has kept a concurrency key."""

    @property
    def running(self) -> int:
        """The number of running handlers, without the lost ones."""
        return self.busy - self.lost

    @property
    def lost_queues(self) -> list[str]:
        """The queues that can't run any job, because all their slots are lost."""
        has_lost_all = self.lost >= self.slots
        return [q.queue for q in self.queues if has_lost_all or q.lost >= max(q.slots, 1)]
