"""The fleet's methods that call the client of each database and combine the results."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import wraps
from typing import Any, Final, TypeVar

from awa.apps.client.client import AsyncClient
from awa.apps.fleet.members import FleetBase, Listed
from awa.batch.fleet.totals import values
from awa.core.db.run import Row
from awa.core.errors import Conflict, NotFound
from awa.core.fleet.gather import Gathered
from awa.core.job import Job
from awa.core.paging import BY_NAME, BY_TIME_AND_JOB
from awa.core.query import remarks
from awa.core.states import JobState

F = TypeVar("F", bound=Callable[..., Any])

_FLAGS: Final = ("paused", "held", "enabled", "dlq_enabled")
# How a column is combined. Other columns have the value of the first database.
_COMBINED: Final[Mapping[str, Callable[..., Any]]] = {
    **dict.fromkeys([*(state.value for state in JobState), "depth"], sum),
    **dict.fromkeys(["oldest_available_at", "oldest_at"], min),
    **dict.fromkeys(["oldest_available_age_s", "newest_at"], max),
    **dict.fromkeys(_FLAGS, all),
}


def _everywhere(method: F, combine: Callable[[Gathered[Any]], Any]) -> F:
    """Run a method of the client in all databases. It is enough if one knows the object."""

    @wraps(method)
    async def spread(self: FleetBase, *args: Any, **named: Any) -> Any:
        found = await self._each(lambda member: method(member, *args, **named))
        known = {n: error for n, error in found.errors.items() if not isinstance(error, NotFound)}
        return combine(Gathered(found.results, known) if found.results or known else found)

    return spread  # type: ignore[return-value]


def _row(found: Gathered[Row]) -> Row:
    rows = list(found.check().results.values())
    totals = {name: how(given) for name, how in _COMBINED.items() if (given := values(rows, name))}
    if found.unreachable:  # the flag may be false there
        totals |= {name: None for name in _FLAGS if totals.get(name)}
    first = {name: value for name, value in rows[0].items() if name != "warnings"}
    whole = first | totals | {"databases": found.results, "unreachable": found.unreachable}
    return remarks.added(whole, remarks.in_all(rows))


def _switched(found: Gathered[Row]) -> Row:
    """Accept that some databases had the requested state already."""
    others = {n: error for n, error in found.errors.items() if not isinstance(error, Conflict)}
    return _row(Gathered(found.results, others) if found.results or others else found)


def _rows(found: Gathered[list[Row]], column: str = "queue") -> Listed[Row]:
    groups: dict[str, dict[str, Row]] = {}
    for name, rows in found.check().results.items():
        for row in rows:
            groups.setdefault(row[column], {})[name] = row
    rows = [_row(Gathered(groups[value], found.errors)) for value in sorted(groups)]
    return Listed(rows, found.unreachable)


def _count(found: Gathered[int]) -> int:
    """Return the sum. A number can't show that a database is missing, so that is an error."""
    changed = sum(found.results.values())
    found.check_all(f"changed in the other databases: {changed:,}; repeat the call later")
    return changed


def _first(found: Gathered[Any]) -> Any:
    return next(iter(found.check().results.values()))


class FleetAdministration(FleetBase):
    """The fleet's methods for queues, dead letters, schedules and callbacks."""

    queue_stats = _everywhere(AsyncClient.queue_stats, _rows)
    pause_queue = _everywhere(AsyncClient.pause_queue, _row)
    resume_queue = _everywhere(AsyncClient.resume_queue, _row)
    drain_queue = _everywhere(AsyncClient.drain_queue, _count)
    set_enqueue_shards = _everywhere(AsyncClient.set_enqueue_shards, _row)
    set_queue_limits = _everywhere(AsyncClient.set_queue_limits, _row)

    set_dlq = _everywhere(AsyncClient.set_dlq, _row)
    dlq_depth = _everywhere(AsyncClient.dlq_depth, _rows)
    retry_all_from_dlq = _everywhere(AsyncClient.retry_all_from_dlq, _count)
    purge_dlq = _everywhere(AsyncClient.purge_dlq, _count)

    get_cron_job = _everywhere(AsyncClient.get_cron_job, _row)
    pause_cron_job = _everywhere(AsyncClient.pause_cron_job, _row)
    resume_cron_job = _everywhere(AsyncClient.resume_cron_job, _row)
    trigger_cron_job = _everywhere(AsyncClient.trigger_cron_job, _first)

    get_callback = _everywhere(AsyncClient.get_callback, _first)
    _respond = _everywhere(AsyncClient._respond, _first)

    hold_batch_operations = _everywhere(AsyncClient.hold_batch_operations, _switched)
    release_batch_operations = _everywhere(AsyncClient.release_batch_operations, _switched)
    batch_operations_held = _everywhere(AsyncClient.batch_operations_held, _row)
    purge_batch_operations = _everywhere(AsyncClient.purge_batch_operations, _count)

    async def cancel_by_unique_key(self, *args: Any, **named: Any) -> Job[Any]:
        """Cancel the holder among the jobs that were inserted without a `key` or `database`.

        Other databases may use the same unique key for other jobs. Use their clients for those.
        """
        return await (await self._home()).cancel_by_unique_key(*args, **named)

    async def dlq_page(self, *, limit: int = 50, **given: Any) -> tuple[Listed[Row], str | None]:
        """Return dead letters with their `database`, newest first, and the next cursor."""
        found = (await self._each(lambda one: one.dlq_page(limit=limit, **given))).check()
        rows = [row | {"database": n} for n, (own, _) in found.results.items() for row in own]
        rows.sort(key=lambda row: (row["dlq_at"], row["id"]), reverse=True)
        shown, last = _page(rows, limit, found)
        return shown, BY_TIME_AND_JOB.encode((last["dlq_at"], last["id"])) if last else None

    async def cron_jobs_page(
        self, *, limit: int = 50, **given: Any
    ) -> tuple[Listed[Row], str | None]:
        """Return schedules by name, and the next cursor."""
        found = await self._each(lambda one: one.cron_jobs_page(limit=limit, **given))
        lists = {name: own for name, (own, _) in found.results.items()}
        shown, last = _page(_rows(Gathered(lists, found.errors), "name"), limit, found)
        return shown, BY_NAME.encode(last["name"]) if last else None


def _page(rows: list[Row], limit: int, pages: Gathered[Any]) -> tuple[Listed[Row], Row | None]:
    """Return the first rows, and the last of them if there are more."""
    has_more = len(rows) > limit or any(cursor for _, cursor in pages.results.values())
    return Listed(rows[:limit], pages.unreachable), rows[limit - 1] if has_more else None
