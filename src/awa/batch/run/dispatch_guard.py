"""The dispatch guard: slow down or hold operations while they harm other users of the database.

The runner asks the guard to check about once a second. While a limit is exceeded, the runner rests
after each step, twice as long after each check. Afterwards the rests shrink slowly, because
full speed would soon exceed the limit again.

Only replication lag holds operations completely. The other signals may have causes that never end,
and an operation is often the remedy. For the same reason, waits for a worker don't count in queues
that an operation changes.
"""

from dataclasses import dataclass
from statistics import median, quantiles
from typing import Final

from awa.core.db import run
from awa.core.db.errors import is_lost_connection
from awa.core.db.run import Connection, Row
from awa.core.errors import AwaError
from awa.core.logs import Log
from awa.core.settings import Settings

log = Log("awa.operations")

CHECK_INTERVAL_S: Final = 1.0
# A hold expires unless a check renews it, so it can't outlive its leader.
HOLD_S: Final = 2.0
# Rests, as multiples of the duration of a step.
REST_MIN: Final = 0.25
REST_MAX: Final = 4.0
REST_DECAY: Final = 0.9
# Claims of the last seconds are compared with those before the operation started.
RECENT_CLAIMS_S: Final = 2.0
USUAL_CLAIMS_S: Final = 10.0
RECENT_MAX_CLAIMS: Final = 200
USUAL_MAX_CLAIMS: Final = 1_000
# The waits that are compared: the longest of ten, and the longest of a hundred.
QUANTILE_WINDOWS: Final = (10, 100)
# Waits must not double, and the guard needs a second to react.
LATE_FACTOR: Final = 1.5
# Longer waits come from a backlog, and say nothing about the database.
BACKLOG_MS: Final = 1_000
# The items from which the queues of an operation are read: evenly spaced runs of them.
SAMPLE_RUNS: Final = 200
SAMPLE_RUN_ITEMS: Final = 20


@dataclass(frozen=True, slots=True)
class ExceededLimit:
    """An exceeded limit: the name of its signal, and what was measured, as a clause."""

    signal: str
    reason: str


class DispatchGuard:
    """Watches the database while operations run. `rest` is how long the runner must rest after a
    step, as a multiple of its duration.
    """

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._unreadable: set[str] = set()
        self._reset()

    def _reset(self) -> None:
        self.rest = 0.0
        self._excess: ExceededLimit | None = None
        self._usual_ms: dict[tuple[str, int], float] | None = None
        self._own_queues: set[str] = set()
        self._wal: Row | None = None
        self._lock_wait_s = 0.0

    @property
    def is_holding(self) -> bool:
        """True if a replica is behind, so that the next check must renew the hold in time."""
        return self._excess is not None and self._excess.signal == "replication_lag"

    def kept_waiting(self, seconds: float) -> None:
        """Record for how long another session waited for the locks of a chunk."""
        self._lock_wait_s = max(self._lock_wait_s, seconds)

    async def check(self, conn: Connection) -> None:
        """Measure the signals, and store the result with the operations."""
        active = await run.row(conn, "run/guarded", {"age_s": CHECK_INTERVAL_S})
        if active is None:
            self._reset()
            return
        excess = await self._measure(conn, active)
        if excess is not None:
            self._excess = excess
            self.rest = min(REST_MAX, max(1.0, 2 * self.rest))
        elif self.rest > REST_MIN:
            self.rest *= REST_DECAY
        else:
            self._excess = None
            self.rest = 0.0
        if self._excess is None and not active["throttled"]:
            return
        params = {
            "signal": self._excess and self._excess.signal,
            "reason": self._excess and self._excess.reason,
            "hold_s": HOLD_S if excess and excess.signal == "replication_lag" else None,
        }
        for row in await run.rows(conn, "run/throttle", params):
            if row["action"] is None:
                log.info("operation %s continues at full speed", row["id"])
            else:
                message = "the dispatch guard has %s operation %s, because %s"
                log.warning(message, row["action"], row["id"], params["reason"])

    async def _measure(self, conn: Connection, active: Row) -> ExceededLimit | None:
        """Return the first exceeded limit. A signal that can't be read doesn't stop operations."""
        settings = self._settings
        excesses = []
        for signal, limit, measure in (
            ("replication_lag", settings.guard_replication_lag_s, self._replication_lag),
            ("claim_latency", settings.guard_claim_latency_ms, self._claim_latency),
            ("lock_wait", settings.guard_lock_wait_ms, self._lock_wait),
            ("wal_rate", settings.guard_wal_mb_per_s, self._wal_rate),
        ):
            try:
                if limit and (reason := await measure(conn, limit, active)):
                    excesses.append(ExceededLimit(signal, reason))
            except AwaError as error:
                if is_lost_connection(error):
                    raise
                self._cannot_read(signal, error.message)
        return excesses[0] if excesses else None

    def _cannot_read(self, signal: str, why: str) -> None:
        if signal not in self._unreadable:
            self._unreadable.add(signal)
            log.warning("the dispatch guard can't watch %s: %s", signal, why)

    async def _replication_lag(self, conn: Connection, limit: float, _: Row) -> str | None:
        replica = await run.row(conn, "run/slowest_replica")
        if replica is not None and replica["lag_s"] is None:
            self._cannot_read("replication_lag", "grant pg_read_all_stats to the database role")
        elif replica is not None and replica["lag_s"] > limit:
            return (
                f"the replica {replica['name']} was {replica['lag_s']:,.0f} s behind "
                f"(AWA_GUARD_REPLICATION_LAG_S is {limit:g})"
            )
        return None

    async def _claim_latency(self, conn: Connection, limit: float, active: Row) -> str | None:
        if self._usual_ms is None:
            before = await _claims(conn, active["started_at"], USUAL_CLAIMS_S, USUAL_MAX_CLAIMS)
            self._usual_ms = {
                (queue, one_in): quantiles(waits, n=one_in, method="inclusive")[-1]
                for queue, waits in before.items()
                for one_in in QUANTILE_WINDOWS
                if len(waits) >= one_in
            }
        if not self._usual_ms or active["searching"]:
            return None
        recent = await _claims(conn, None, RECENT_CLAIMS_S, RECENT_MAX_CLAIMS)
        for (queue, one_in), usual_ms in self._usual_ms.items():
            if queue in active["queues"] or usual_ms > BACKLOG_MS:
                continue
            waits = recent.get(queue, [])
            late = [ms for ms in waits if ms > max(limit, LATE_FACTOR * usual_ms)]
            if len(late) > max(1, len(waits) / one_in) and not await self._is_own(conn, queue):
                return (
                    f"jobs of the queue {queue} waited {median(late):,.0f} ms for a worker instead "
                    f"of {usual_ms:,.0f} ms (AWA_GUARD_CLAIM_LATENCY_MS is {limit:g})"
                )
        return None

    async def _is_own(self, conn: Connection, queue: str) -> bool:
        """Return whether the operations take jobs from this queue or add jobs to it."""
        if queue not in self._own_queues:
            params = {"runs": SAMPLE_RUNS, "items": SAMPLE_RUN_ITEMS}
            by_index, queues = map(run.statement, ("run/by_index", "run/changed_queues"))
            _, rows = await run.together(conn, [(by_index, None), (queues, params)])
            self._own_queues.update(row["queue"] for row in rows)
        return queue in self._own_queues

    async def _lock_wait(self, _conn: Connection, limit: float, _: Row) -> str | None:
        waited_ms = 1000 * self._lock_wait_s
        self._lock_wait_s = 0.0
        if waited_ms <= limit:
            return None
        return (
            f"another session waited {waited_ms:,.0f} ms for locked jobs "
            f"(AWA_GUARD_LOCK_WAIT_MS is {limit:g})"
        )

    async def _wal_rate(self, conn: Connection, limit: float, _: Row) -> str | None:
        (now,) = await run.rows(conn, "run/wal_position")
        before = self._wal
        self._wal = now
        if before is None or now["at_s"] <= before["at_s"]:
            return None
        rate = (now["mb"] - before["mb"]) / (now["at_s"] - before["at_s"])
        if rate <= limit:
            return None
        return (
            f"the server wrote {rate:,.0f} MB of WAL per second "
            f"(AWA_GUARD_WAL_MB_PER_S is {limit:g})"
        )


async def _claims(
    conn: Connection, until: object, seconds: float, claims: int
) -> dict[str, list[float]]:
    """Return by queue how many milliseconds a sample of claimed jobs had waited."""
    params = {"until": until, "seconds": seconds, "claims": claims}
    return {row["queue"]: row["ms"] for row in await run.rows(conn, "run/claim_waits", params)}
