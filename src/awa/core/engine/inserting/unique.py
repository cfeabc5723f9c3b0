"""Find the job that holds a unique key."""

from collections.abc import Sequence

from awa.core import context, json
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.engine.inserting.published_cache import published_for
from awa.core.engine.inserting.route import Route
from awa.core.engine.job_texts import decoded
from awa.core.tasks.prepare import NewJob, task_of, unscoped
from awa.core.tasks.task import Tasks


async def in_scope(conn: Connection, key: NewJob, tasks: Tasks) -> NewJob:
    """Return a key with its task's scope. Raises ValidationError if that lacks a value.

    An explicit key may come without a kind. The task is then that of the job which holds the key
    outside of all scopes, if there is one.
    """
    options = key.options
    if options["kind"] is None and (context.declared_scope() or "metadata" in options):
        job_id = await holder(conn, key._replace(options=unscoped(options)))
        jobs = {} if job_id is None else await holders(conn, [job_id]) or {}
        options = options | {"kind": next((job["kind"] for job in jobs.values()), None)}
    if (task := task_of(options["kind"], tasks)) is not None:
        options = unscoped(options) if task.is_unscoped else options
    elif options["kind"] is not None:
        published = await published_for(conn, [{}], {"kind": options["kind"]}, tasks)
        options = published.with_scope(options, has_key=True)
    context.require_scope_values(options.get("metadata", {}))
    return key._replace(options=options)


async def holder(conn: Connection, job: NewJob) -> int | None:
    """Return the id of the job that holds the key which a job like this one would have."""
    return (await holder_and_cancelled(conn, job))[0]


async def holder_and_cancelled(conn: Connection, job: NewJob) -> tuple[int | None, list[int]]:
    """As `holder`, and also return the cancelled jobs that would take the key after an undo."""
    options = job.options
    unique_opts = options.get("unique_opts", {})
    # Without a context, the call still mustn't find an older job that is somebody's work.
    metadata = {context.SCOPE_KEY: context.declared_scope()} | options.get("metadata", {})
    if metadata[context.SCOPE_KEY] or context.UNSCOPED_KEY in metadata:
        names = (context.KEY, context.SCOPE_KEY, context.UNSCOPED_KEY)
        scope = {name: metadata[name] for name in names if name in metadata}
        unique_opts = unique_opts | {"scope": scope}
    params = {
        "kind": options.get("kind"),
        "args": job.args_json.decode(),
        "queue": options["queue"],
        "unique_opts": json.dumps(unique_opts).decode(),
        "run_at": options.get("run_at"),
    }
    ((job_id, cancelled),) = await run.tuples(conn, "awa.jobs_with_key", params)
    return job_id, list(cancelled)


async def holders(conn: Connection | Route, ids: Sequence[int]) -> dict[int, Row] | None:
    """Return these jobs by id, or None if the role can't read jobs."""
    if isinstance(conn, Route):
        return conn.holders
    rows = await run.rows(conn, "engine/unique_holders", {"ids": list(ids)})
    if not all(row["readable"] for row in rows):
        return None
    return {row["id"]: decoded(row) for row in rows if row["id"] is not None}


async def deleted_holders(conn: Connection | Route, ids: Sequence[int]) -> dict[int, str]:
    """Return the last state of those jobs that were deleted, but hold their key for its period."""
    if isinstance(conn, Route):
        return conn.deleted_holders
    return dict(await run.tuples(conn, "engine/kept_keys", {"ids": list(ids)}))


async def of_job(conn: Connection, job_id: int, queue: str, state: str) -> Row | None:
    """Return what a job's key consists of and who holds it, or None for a job that isn't unique."""
    return await run.row(conn, "awa.unique_of", {"id": job_id, "queue": queue, "state": str(state)})
