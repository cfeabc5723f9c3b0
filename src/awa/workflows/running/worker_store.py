"""The journals of a worker's workflows."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Protocol

from awa.core.db.pool import Pool
from awa.workflows.journal import Entry
from awa.workflows.running.store import DatabaseStore, Owner, RunnableStep


class Repeat(Protocol):
    """Runs a call, and repeats it while the database is busy."""

    async def __call__[T](
        self, pool: Pool, call: Callable[[], Awaitable[T]], *, is_idempotent: bool = False
    ) -> T: ...


class WorkerStore(DatabaseStore):
    """Uses the worker's pool, except for steps with a transaction, which are the application's."""

    def __init__(self, own_pool: Pool, of_application: DatabaseStore, repeat: Repeat) -> None:
        self._of_application = of_application
        self._repeat = repeat
        super().__init__(own_pool, of_application._transaction)

    async def ended_at(self, job_ids: Sequence[int]) -> Mapping[int, float]:
        """Return when these jobs have ended, unless they have been deleted."""
        return await self._repeat(
            self._pool, partial(super().ended_at, job_ids), is_idempotent=True
        )

    async def record(self, owner: Owner, entries: Sequence[Entry]) -> int | None:
        """Add entries and their children, all or none. Raises Conflict if the attempt has ended."""
        return await self._repeat(self._pool, partial(super().record, owner, entries))

    def run(
        self, owner: Owner, entry: Entry, step: RunnableStep, call: Callable[..., Awaitable[None]]
    ) -> Awaitable[int | None]:
        """Run an inline step. One with a transaction commits together with its entry."""
        return self._of_application.run(owner, entry, step, call)
