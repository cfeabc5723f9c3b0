"""Share the leader's time among the due operations of a priority.

The oldest operations, up to `batch_concurrency`, take turns. The time that they use earns an equal
credit for *passing*, which goes to the operation that has used the least time. So a short operation
doesn't wait for the oldest ones to end, and takes at most twice as long as it would alone. The
oldest operations keep half of the time, however many others pass them.

An operation is compared with each one that it passes. So those at the end of a long line pass only
while a long operation holds the line up.

Nothing is estimated. The times are in the leader's memory, and the next leader starts from zero.
"""

from typing import Any, Final
from uuid import UUID

from awa.core.settings import Settings

# With more jobs left, an operation passes only those that have twice as many.
SMALL_MAX_JOBS: Final = 5_000
# Times are multiples of `batch_chunk_ms`. A leader starts with this debt, so that a few quick
# operations simply run in order.
DEBT_MAX_CHUNKS: Final = 1.0
# The longest time for which the oldest operations get no step.
CREDIT_MAX_CHUNKS: Final = 100.0
# The operations that may pass while none with a place has used `LONG_MIN_CHUNKS`.
FRONT_MAX_OPERATIONS: Final = 20
LONG_MIN_CHUNKS: Final = 10
REMEMBERED_MAX_OPERATIONS: Final = 200


class TimeShares:
    """The time that each operation has used, and the time that is left for passing."""

    def __init__(self, settings: Settings) -> None:
        self._concurrency = settings.batch_concurrency
        self._chunk_s = settings.batch_chunk_ms / 1000
        self._credit_chunks = -DEBT_MAX_CHUNKS
        self._used_chunks: dict[UUID, float] = {}

    def params(self) -> dict[str, Any]:
        """Return the parameters of `awa.next_operation`."""
        used = {key: int(chunks) for key, chunks in self._used_chunks.items() if chunks >= 1}
        return {
            "side_by_side": self._concurrency,
            "may_pass": self._concurrency > 1 and self._credit_chunks > 0,
            "small_jobs": SMALL_MAX_JOBS,
            "used_ids": list(used),
            "used": list(used.values()),
            "long_ids": [key for key, chunks in used.items() if chunks >= LONG_MIN_CHUNKS],
            "front": FRONT_MAX_OPERATIONS,
        }

    def took(self, operation_id: UUID, seconds: float, *, has_passed: bool) -> None:
        """Record a step."""
        chunks = seconds / self._chunk_s
        # Moved to the end, so that the first one is the least recent.
        self._used_chunks[operation_id] = self._used_chunks.pop(operation_id, 0.0) + chunks
        if len(self._used_chunks) > REMEMBERED_MAX_OPERATIONS:
            del self._used_chunks[next(iter(self._used_chunks))]
        credit = self._credit_chunks + (-chunks if has_passed else chunks)
        self._credit_chunks = min(max(credit, -DEBT_MAX_CHUNKS), CREDIT_MAX_CHUNKS)
