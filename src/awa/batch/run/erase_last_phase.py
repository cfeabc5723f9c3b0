"""The last phase of an erasure, after its last chunk.

It reports the *remains*: the places where erased data still occurs. Each call of `is_done` does one
page of this work, and stores its progress.

1. Add the `descendants` of erased workflows as items, which further chunks erase.
2. Note the copies that reruns have made of the erased jobs.
3. Walk through all jobs, from the newest. Erase what other jobs contain of the erased Celery
   tasks, and note where the values of the filter still occur.
4. Remove matching retired schedules, search the records other than jobs, and store the report.
"""

import time
from typing import Final, NotRequired, TypedDict

from psycopg.types.json import Jsonb

from awa.batch.kinds import KINDS, Kind
from awa.batch.operation import BatchOperation
from awa.batch.request.plan import ERASED
from awa.batch.request.remains import COPY, NAMES_MAX_COUNT, UNSEARCHED, VALUES_MAX_COUNT, Remains
from awa.batch.run import erase_descendants, erase_traces
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.query.field import Trait
from awa.core.query.fields import fields_with
from awa.core.query.filter import JobFilter
from awa.core.query.finding.suspects import EVERYWHERE
from awa.core.query.finding.walk import next_range
from awa.core.query.sql import compile_filter
from awa.core.support.batch_size import AdaptiveBatchSize

FIRST_PAGE_ROWS: Final = 2_000
COPIES_PAGE_JOBS: Final = 1_000
LOCKED_MAX_TRIES: Final = 100
REMEMBERED_NAMES_MAX_COUNT: Final = 1_000  # of each place, because each page stores them again
_SCHEDULE_FIELDS: Final = fields_with(Trait.SCHEDULES)
_VALUE_FIELDS: Final = fields_with(Trait.PERSONAL) - fields_with(Trait.EXCLUDES)


class _Progress(TypedDict):
    """The position of the phase, as the operation's cursor stores it."""

    below_id: int  # the jobs below this id haven't been examined yet
    found: Remains
    copies_after: NotRequired[int | None]  # where the search for copies goes on; None at its end
    tries: NotRequired[int]  # how often a locked job has made it repeat the current page


async def is_done(conn: Connection, operation: BatchOperation, pace: AdaptiveBatchSize) -> bool:
    """Do one page of the phase, and return whether the operation may complete."""
    kind = KINDS.get(operation.op_kind, Kind)  # an unknown kind erases nothing
    if not kind.erases_records:
        return True
    if not await erase_descendants.are_listed(conn, operation.id, pace):
        return False
    began_s = time.perf_counter()
    params = {"id": operation.id}
    (work,) = await run.rows(conn, "run/remains_begin", params | {"values_max": VALUES_MAX_COUNT})
    filter_values = work["searched"]
    has_too_many_values = len(filter_values) > VALUES_MAX_COUNT
    values = [] if has_too_many_values else filter_values
    start: _Progress = {"below_id": work["below_id"], "found": {}}
    progress: _Progress = operation.cursor.get("remains") or start
    if work["has_reruns"] and progress.get("copies_after", 0) is not None:
        progress = await _note_copies(conn, operation, progress)
        await run.count(conn, "run/remains_progress", params | {"progress": Jsonb(progress)})
        return False
    if values or work["has_tasks"]:
        rows = pace.next_rows()
        progress = await _page(
            conn, operation, progress, values, rows, has_celery_tasks=work["has_tasks"]
        )
        if progress["below_id"] > 1:
            pace.took(rows, time.perf_counter() - began_s)
            await run.count(conn, "run/remains_progress", params | {"progress": Jsonb(progress)})
            return False
    await _erase_schedules(conn, operation)
    occurrences = progress["found"]
    if filter_values:
        _add(
            occurrences, await run.rows(conn, "awa.remains_in_records", {"operation": operation.id})
        )
    if has_too_many_values:
        _add(occurrences, [{"place": UNSEARCHED, "name": None}])
    for place in occurrences.values():
        del place["names"][NAMES_MAX_COUNT:]
    # An empty report means that nothing remains. Without a search for values, it would mislead.
    remains = Jsonb(occurrences) if filter_values or COPY in occurrences else None
    await run.count(conn, "run/remains_end", params | {"remains": remains})
    return True


async def _note_copies(
    conn: Connection, operation: BatchOperation, progress: _Progress
) -> _Progress:
    """Note the copies that remain of the next erased jobs."""
    after = progress.get("copies_after", 0)
    params = {"id": operation.id, "after": after, "rows": COPIES_PAGE_JOBS}
    (page,) = await run.rows(conn, "run/remains_copies", params)
    _add(progress["found"], [{"place": COPY, "name": str(job_id)} for job_id in page["ids"]])
    return progress | {"copies_after": page["after"]}


async def _page(
    conn: Connection,
    operation: BatchOperation,
    progress: _Progress,
    values: list[str],
    rows: int,
    *,
    has_celery_tasks: bool,
) -> _Progress:
    """Examine about `rows` jobs. A page is repeated while a job to erase is locked."""
    _, least = await next_range(conn, EVERYWHERE, progress["below_id"], rows)
    ids = {"from": least, "below": progress["below_id"]}
    occurrences = progress["found"]
    params = ids | {"operation": operation.id}
    if has_celery_tasks and not await run.value(conn, "awa.erase_derived", params):
        if (tries := progress.get("tries", 0)) < LOCKED_MAX_TRIES:
            return progress | {"tries": tries + 1}
        _add(occurrences, [{"place": "locked", "name": None}])
    if values:
        _add(occurrences, await run.rows(conn, "awa.remains_in_range", params | {"values": values}))
    return progress | {"below_id": least, "tries": 0}


async def _erase_schedules(conn: Connection, operation: BatchOperation) -> None:
    """Remove retired schedules, if the filter says whose data is erased and not only which jobs."""
    job_filter = JobFilter.parse(operation.filter)
    fields = erase_traces.conditions(job_filter)
    if not (fields & _VALUE_FIELDS and fields <= _SCHEDULE_FIELDS):
        return
    # The console always adds this time limit, which applies only to jobs.
    predicate = compile_filter(job_filter.model_copy(update={"created_at_lt": None}))
    statement = run.statement("run/erase_schedules").format(filter=predicate.sql)
    await run.rows_of(conn, statement, {"id": operation.id} | predicate.params)


def _add(occurrences: Remains, rows: list[Row]) -> None:
    """Count each row in its place, unless its name has been counted there.

    An edit or a workflow is found again on each page that has one of its jobs. Rows whose names
    are missing or erased always stand for different records.
    """
    counted = {(key, name) for key, place in occurrences.items() for name in place["names"]}
    for row in rows:
        place = occurrences.setdefault(row["place"], {"count": 0, "names": []})
        name = row["name"]
        is_new = (row["place"], name) not in counted
        if is_new or name == ERASED:
            place["count"] += 1
        if is_new and name is not None and len(place["names"]) < REMEMBERED_NAMES_MAX_COUNT:
            place["names"].append(name)
            counted.add((row["place"], name))
