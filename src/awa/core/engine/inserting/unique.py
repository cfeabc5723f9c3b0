"""Find the job that holds a unique key."""

from collections.abc import Sequence

from awa.core import context, json
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.engine.inserting.route import Route
from awa.core.engine.job_texts import decoded
from awa.core.tasks.prepare import NewJob


async def holder(conn: Connection, job: NewJob) -> int | None:
    """Return the id of the job that holds the key which a job like this one would have."""
    return (await holder_and_cancelled(conn, job))[0]


async def holder_and_cancelled(conn: Connection, job: NewJob) -> tuple[int | None, list[int]]:
    """As `holder`, and also return the cancelled jobs that would take the key after an undo."""
    options = job.options
    unique_opts = options.get("unique_opts", {})
    # Without a context, the call still mustn't find an older job that is somebody's work.
    metadata = {context.SCOPE_KEY: context.declared_scope()} | options.get("metadata", {})
    if metadata[context.SCOPE_KEY]:
        scope = {name: metadata.get(name) for name in (context.KEY, context.SCOPE_KEY)}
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
