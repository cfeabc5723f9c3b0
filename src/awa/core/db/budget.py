"""Divide AWA_MAX_CONNECTIONS among the processes of one `awa worker run`.

Each process gets a fixed share, so they needn't coordinate. One connection of a share is the
process's reserved connection, and the others are its pool.
See docs/internals/workers.md#connection-budget.
"""

from contextvars import ContextVar
from typing import Final, NamedTuple

from awa.core.errors import invalid_field

PROCESS_MIN_CONNECTIONS: Final = 2


class Layout(NamedTuple):
    """The processes that share a budget, as one of them sees them."""

    workers: int = 1
    maintenance_apart: bool = False
    is_maintenance: bool = False
    supervisor_pid: int | None = None

    @property
    def processes(self) -> int:
        """The number of processes that connect."""
        return self.workers + 1 if self.maintenance_apart else self.workers

    def overlaps(self, budget: int) -> int | None:
        """Return how many replaced processes may still run beside the others. None: any number."""
        has_room = budget >= PROCESS_MIN_CONNECTIONS * (self.processes + 1)
        return int(has_room and self.supervisor_pid is not None) if budget else None

    def share(self, budget: int) -> int | None:
        """Return the connections of this process, or None without a budget.

        Raises ValidationError if the budget is too low.
        """
        if (overlaps := self.overlaps(budget)) is None:
            return None
        if budget < (needed := PROCESS_MIN_CONNECTIONS * self.processes):
            subject = f"{self.workers} worker {'process' if self.workers == 1 else 'processes'}"
            if self.maintenance_apart:
                subject += " and the maintenance process"
            verb = "needs" if self.processes == 1 else "need"
            raise invalid_field(
                "AWA_MAX_CONNECTIONS",
                f"is {budget}, but {subject} {verb} {needed}: "
                "each has one connection for heartbeats, and one for its work",
                hint=f"set it to {needed} or more, or lower --processes",
            )
        share, rest = divmod(budget, self.processes + overlaps)
        return share + rest if self.is_maintenance else share


# Set by the commands that own their process. A program that calls `client.start` has no layout.
LAYOUT: Final[ContextVar[Layout | None]] = ContextVar("awa_layout", default=None)
