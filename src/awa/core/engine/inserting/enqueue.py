"""Add jobs, one or many, in the caller's transaction.

Arguments are sent as a binary array. A text array would escape every quote in them, which costs
more than the insert itself.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from typing import Any, NamedTuple

from awa.core import json
from awa.core.db import run
from awa.core.db.arrays import json_array
from awa.core.db.errors import may_have_committed, sqlstate, unknown_outcome
from awa.core.db.run import Connection
from awa.core.engine.inserting.route import Route
from awa.core.errors import DatabaseError, UniqueConflict, ValidationError
from awa.core.options import Options
from awa.core.tasks.prepare import DEPENDENT, NewJob

CHUNK_JOBS = 10_000
CHUNK_BYTES = 16 * 1024 * 1024
# Small jobs reuse a cursor, which keeps their arguments in memory until the next insert.
SMALL_JOB_BYTES = 16 * 1024


class Inserted(NamedTuple):
    """The result for one job. `state` is available or scheduled, `created_at` the database's time.

    `insertion` is inserted, or ignored or replaced for a duplicate. For a duplicate, `job_id` is
    the id of the existing job, and `state` is None.
    """

    job_id: int
    state: str | None
    created_at: datetime
    insertion: str = "inserted"


class InsertedAlike(NamedTuple):
    """The jobs of one statement."""

    job_ids: list[int]
    state: str
    created_at: datetime


async def enqueue_one(conn: Connection | Route, job: NewJob, *, alone: bool = False) -> Inserted:
    """Add one job. Raises UniqueConflict if it is a duplicate.

    `alone` means that the caller has no open transaction.
    """
    if DEPENDENT & job.options.keys() or isinstance(conn, Route):
        (inserted,) = await enqueue_many(conn, [job], alone=alone)
        return inserted
    if alone and len(job.args_json) <= SMALL_JOB_BYTES and conn not in run.needs_transaction:
        params = {"args": json_array([job.args_json]), "options": json.dumps(job.options).decode()}
        try:
            ((ids, state, at),) = await run.frequent_tuples(conn, "engine/enqueue_alone", params)
        except DatabaseError as error:
            _raise_if_unknown(error)
            raise
    else:
        ((ids, state, at),) = await enqueue_alike(conn, job.options, [job.args_json], alone=alone)
    return Inserted(ids[0], state, at)


async def enqueue_many(
    conn: Connection | Route, jobs: Sequence[NewJob], *, alone: bool = False
) -> list[Inserted]:
    """Add jobs, up to 10,000 or 16 MiB per statement, and return them in the order given.

    Raises UniqueConflict if one is a duplicate, and adds none. Unique jobs must fit into one
    statement. `alone` means that the caller has no open transaction.
    """
    shared = jobs[0].options if jobs else {}
    are_alike = not DEPENDENT & shared.keys() and all(job.options == shared for job in jobs)
    if are_alike and not isinstance(conn, Route):
        alike = await enqueue_alike(conn, shared, [job.args_json for job in jobs])
        return [Inserted(job_id, state, at) for ids, state, at in alike for job_id in ids]
    if any("unique_opts" in job.options for job in jobs) and not fits_one_statement(
        (len(job.args_json) for job in jobs), len(jobs)
    ):
        raise ValidationError(
            f"a set with unique jobs can have at most {CHUNK_JOBS} jobs and 16 MiB of arguments, "
            f"but this one has {len(jobs)} jobs",
            hint="insert them in smaller sets",
        )
    inserted: list[Inserted] = []
    for chunk in chunks(jobs, lambda job: len(job.args_json)):
        rows = await _enqueue_chunk(conn, chunk, alone=alone)
        if rows and rows[0][-1] == "conflict":
            raise _conflict(jobs, rows)
        inserted += [Inserted(*row) for _, *row in rows]
    return inserted


async def _enqueue_chunk(
    conn: Connection | Route, jobs: Sequence[NewJob], *, alone: bool
) -> Sequence[tuple[Any, ...]]:
    if isinstance(conn, Route):
        return await conn.enqueue(jobs)
    return await run.tuples(conn, "engine/enqueue_many", _params(jobs, alone=alone))


def _params(jobs: Sequence[NewJob], *, alone: bool = False) -> dict[str, object]:
    options = [job.options for job in jobs]
    if alone:
        options[0] = options[0] | {"alone": True}
    return {
        "args": json_array([job.args_json for job in jobs]),
        "options": json.dumps(options).decode(),
    }


async def enqueue_follow_ups(conn: Connection, jobs: Sequence[NewJob]) -> None:
    """As `enqueue_many`, but leaves out duplicates, and waits for no transaction with their key."""
    if not any("unique_opts" in job.options for job in jobs):
        await enqueue_many(conn, jobs)
        return
    for chunk in chunks(jobs, lambda job: len(job.args_json)):
        await run.value(conn, "awa.enqueue_follow_ups", _params(chunk))


async def enqueue_alike(
    conn: Connection, options: Options, args_json: Sequence[bytes], *, alone: bool = False
) -> list[InsertedAlike]:
    """Add jobs that differ only in their arguments and have no unique or concurrency keys.

    `alone` means that the caller has no open transaction. Each statement then commits by itself and
    wakes idle workers afterwards.
    """
    # enqueue_alone commits, which isn't possible inside a transaction.
    alone = alone and conn not in run.needs_transaction
    statement = "engine/enqueue_alone" if alone else "engine/enqueue"
    inserted: list[InsertedAlike] = []
    for chunk in chunks(args_json, len):
        params = {"args": json_array(chunk), "options": json.dumps(options).decode()}
        try:
            rows = await run.tuples(conn, statement, params, binary=True)
        except DatabaseError as error:
            if alone:
                _raise_if_unknown(error)
            raise
        inserted += [InsertedAlike(*row) for row in rows]
    return inserted


def _raise_if_unknown(error: DatabaseError) -> None:
    """Report an error of engine/enqueue_alone that may have come after its commit, such as a
    statement timeout that expired while the commit waited for the disk.
    """
    if sqlstate(error) is not None and may_have_committed(error):
        raise unknown_outcome(error.message, error) from error.__cause__


def fits_one_statement(sizes: Iterable[int], jobs: int) -> bool:
    """Return whether this many jobs with arguments of these sizes fit into one statement."""
    return jobs <= CHUNK_JOBS and sum(sizes) <= CHUNK_BYTES


def chunks[J](jobs: Sequence[J], size_of: Callable[[J], int]) -> Iterator[Sequence[J]]:
    """Yield parts of at most 10,000 jobs and 16 MiB of arguments; a single job may be larger."""
    chunk: list[J] = []
    size = 0
    for job in jobs:
        size += size_of(job)
        if chunk and (len(chunk) >= CHUNK_JOBS or size > CHUNK_BYTES):
            yield chunk
            chunk = []
            size = size_of(job)
        chunk.append(job)
    if chunk:
        yield chunk


def _conflict(jobs: Sequence[NewJob], rows: Sequence[tuple[Any, ...]]) -> UniqueConflict:
    """Return the error for jobs whose unique keys are taken. The message describes the first."""
    conflicts = [{"place": index - 1, "job_id": job_id} for index, job_id, *_ in rows]
    index = conflicts[0]["place"]
    holder = conflicts[0]["job_id"]
    holder_name = "an earlier job of the list" if holder is None else f"job {holder}"
    replaces = jobs[index].options["unique_opts"].get("on_conflict") == "replace"
    return UniqueConflict(
        f"{holder_name} holds the unique key"
        if len(jobs) == 1
        else f"job {index} of the list: {holder_name} holds its unique key",
        hint="only a waiting job can be replaced"
        if replaces
        else 'to get the job that holds it instead of this error, add "on_conflict": "ignore" to '
        'unique_opts; to replace a waiting job, "replace"',
        details={"conflicts": conflicts},
        job_id=holder,
    )
