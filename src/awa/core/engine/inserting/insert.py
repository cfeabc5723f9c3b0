"""Insert jobs on a connection: for the client, its transactions, the bridges and HTTP."""

from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import nullcontext, suppress
from dataclasses import replace
from typing import Any

from awa.core import context, json
from awa.core.arguments.payload import decoder, encode
from awa.core.arguments.signature import read_stored
from awa.core.db import citus
from awa.core.db.run import Connection
from awa.core.engine.inserting import unique
from awa.core.engine.inserting.enqueue import (
    Inserted,
    enqueue_alike,
    enqueue_many,
    enqueue_one,
    fits_one_statement,
)
from awa.core.engine.inserting.published_cache import NOTHING, published_for
from awa.core.engine.inserting.route import Route
from awa.core.engine.observing import metrics
from awa.core.errors import Conflict, SchemaNotMigrated
from awa.core.job import Job, UnreadJob, inserted_jobs, job_from_row, own_metadata, parent_in
from awa.core.options import DEFAULTS, Options
from awa.core.states import JobState
from awa.core.tasks.debounce import first_run_at
from awa.core.tasks.draft_connections import FOR_INSERTS, refuse_unused
from awa.core.tasks.prepare import Call, NewJob, arguments_of, prepare_many
from awa.core.tasks.task import Tasks
from awa.core.telemetry import tracing


async def insert_job[A](
    conn: Connection | Route,
    args: A,
    options: Options,
    tasks: Tasks | None = None,
    *,
    alone: bool = False,
) -> Job[A]:
    """Insert one job. `alone` means that the caller has no open transaction.

    Raises ValidationError and UniqueConflict. The job is not inserted then.
    """
    context.refuse_in_workflow()
    refuse_unused([args], FOR_INSERTS, used=conn)
    # Only the calls of function tasks take a route, and they bring their options.
    published = (
        NOTHING if isinstance(conn, Route) else await published_for(conn, [args], options, tasks)
    )
    new = published.prepare(args, options, tasks)
    with tracing.producer("send", [new.options], 1) as span:
        try:
            inserted = await enqueue_one(conn, new, alone=alone)
        except SchemaNotMigrated as error:
            if not isinstance(conn, Route):
                await citus.explain(conn, error)
            raise
        if span is not None:
            span.set_attribute(tracing.MESSAGE_ID, str(inserted.job_id))
    if inserted.insertion == "inserted":
        metrics.INSERTED.add(1, new.options["queue"])
        return _job(args, new.options, inserted)
    holders = await _holders(conn, {inserted.job_id})
    return _holder_job(args, new.options, holders.get(inserted.job_id), inserted)


async def insert_jobs(
    conn: Connection | Route,
    jobs: Iterable[Any],
    options: Options,
    tasks: Tasks | None = None,
    *,
    alone: bool = False,
) -> list[Job[Any]]:
    """Insert jobs and return them in order. `alone` means that the caller has no open transaction.

    Raises ValidationError and UniqueConflict. No job is inserted then.
    """
    context.refuse_in_workflow()
    inputs = list(jobs)
    refuse_unused(inputs, FOR_INSERTS, used=conn)
    if isinstance(conn, Route):
        return await insert_prepared(conn, inputs, prepare_many(inputs, options, tasks))
    published = await published_for(conn, inputs, options, tasks)
    try:
        if (alike := published.prepare_alike(inputs, options, tasks)) is not None:
            if isinstance(inputs[0], Call):
                inputs = [call.args for call in inputs]
            return await _insert_alike(conn, inputs, *alike, alone=alone)
        return await insert_prepared(
            conn, inputs, published.prepare_many(inputs, options, tasks), alone=alone
        )
    except SchemaNotMigrated as error:
        await citus.explain(conn, error)
        raise


async def insert_prepared(
    conn: Connection | Route,
    inputs: list[Any],
    prepared: list[NewJob],
    *,
    alone: bool = False,
) -> list[Job[Any]]:
    """Insert the jobs that were prepared from `inputs`."""
    at_once = fits_one_statement((len(job.args_json) for job in prepared), len(prepared))
    is_atomic = at_once or not alone
    async with nullcontext() if is_atomic or isinstance(conn, Route) else conn.transaction():
        with tracing.producer("send", [job.options for job in prepared], len(prepared)):
            inserted = await enqueue_many(conn, prepared, alone=alone and at_once)
    pairs = [(job.options, row) for job, row in zip(prepared, inserted, strict=True)]
    queues = Counter(options["queue"] for options, row in pairs if row.insertion == "inserted")
    for queue, count in queues.items():
        metrics.INSERTED.add(count, queue)
    holder_ids = {row.job_id for row in inserted if row.insertion != "inserted"}
    holders = await _holders(conn, holder_ids) if holder_ids else {}
    return [
        _job(args, options, row)
        if row.insertion == "inserted"
        else _holder_job(args, options, holders.get(row.job_id), row)
        for args, (options, row) in zip(inputs, pairs, strict=True)
    ]


async def _insert_alike(
    conn: Connection,
    inputs: list[Any],
    options: Options,
    texts: list[bytes],
    *,
    alone: bool,
) -> list[Job[Any]]:
    """Insert jobs that differ only in their arguments."""
    at_once = fits_one_statement(map(len, texts), len(texts))
    async with conn.transaction() if alone and not at_once else nullcontext():
        with tracing.producer("send", [options], len(texts)):
            inserted = await enqueue_alike(conn, options, texts, alone=alone and at_once)
    metrics.INSERTED.add(len(inputs), options["queue"])
    result: list[Job[Any]] = []
    for ids, state, created_at in inserted:
        part = inputs[len(result) : len(result) + len(ids)]
        first = _job(part[0], options, Inserted(ids[0], state, created_at))
        result += inserted_jobs(ids, part, first)
    return result


async def _holders(conn: Connection | Route, ids: set[int]) -> dict[int, Job[Any] | str]:
    """Return the jobs that hold the unique keys, as they are now. A producer role gets none.

    If a job was deleted before the end of its period, only its state is known.
    """
    rows = await unique.holders(conn, sorted(ids))
    if rows is None:
        return {}
    missing = ids - rows.keys()
    states = await unique.deleted_holders(conn, sorted(missing)) if missing else {}
    if missing - states.keys():
        raise Conflict(
            f"job {min(missing - states.keys())} held the unique key and has just been deleted",
            hint="insert the job again",
        )
    return {**states, **{job_id: job_from_row(row) for job_id, row in rows.items()}}


def _holder_job(
    args: Any, options: Options, holder: Job[Any] | str | None, inserted: Inserted
) -> Job[Any]:
    """Return the holder, if possible with arguments of the type that the caller used."""
    if holder is None:
        return _job(args, options, inserted)
    if isinstance(holder, str):
        return replace(_job(args, options, inserted), state=JobState(holder))
    caller_args = arguments_of(args)
    holder_args = holder.args
    if holder.kind == options["kind"] and not isinstance(caller_args, Mapping):
        with suppress(ValueError):
            holder_args = read_stored(
                decoder(type(caller_args)), encode, json.dumps(holder_args), holder.metadata
            )
    return replace(holder, args=holder_args, insertion=inserted.insertion)


def _job(args: Any, options: Options, inserted: Inserted) -> Job[Any]:
    """Return the job that was inserted."""
    metadata = options.get("metadata")
    job_class = Job if inserted.insertion == "inserted" else UnreadJob
    return job_class(
        id=inserted.job_id,
        kind=options["kind"],
        queue=options["queue"],
        state=JobState(inserted.state or JobState.AVAILABLE),
        priority=options.get("priority", DEFAULTS["priority"]),
        attempt=0,
        max_attempts=options.get("max_attempts", DEFAULTS["max_attempts"]),
        args=arguments_of(args),
        tags=tuple(options.get("tags", ())),
        metadata=own_metadata(metadata) if metadata else {},
        parent_id=parent_in(metadata) if metadata else None,
        errors=(),
        run_at=first_run_at(options, inserted.created_at),
        created_at=inserted.created_at,
        ready_at=None if inserted.state == "scheduled" else inserted.created_at,
        insertion=inserted.insertion,
    )
