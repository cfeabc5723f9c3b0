"""Refuse a rerun from a step that none of its workflows has, because the name is then wrong."""

from collections.abc import Collection
from typing import Any, Final

from psycopg import sql

from awa.batch.kinds.rerun import EXAMINED_MAX_WORKFLOWS, Rerun
from awa.batch.operation import BatchOperation
from awa.batch.selecting.candidates import matching
from awa.batch.selecting.plan import ParsedOperation
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import TooSlow, invalid_field
from awa.core.fleet.gather import gather
from awa.toolkit.fleet import Target

LISTED_MAX_STEPS: Final = 50
SEARCH_MAX_MS: Final = 20_000
_LIMITS: Final = {"max_jobs": EXAMINED_MAX_WORKFLOWS, "max_names": LISTED_MAX_STEPS + 1}


async def refuse_request(target: Target, op_kind: str, filter: Any, spec: Any) -> None:
    """As `refuse`, for a request that hasn't been parsed."""
    if op_kind == Rerun.name:
        await refuse(target, ParsedOperation.parse(op_kind, filter, spec))


async def refuse(target: Target, operation: ParsedOperation) -> None:
    """Raise `ValidationError` if workflows match, but none in any database has the step."""
    spec = operation.spec
    if not isinstance(spec, Rerun) or spec.from_step is None:
        return

    async def steps_in(_: str, conn: Connection) -> Row:
        jobs = matching(spec, operation.filter)
        async with (
            conn.transaction(force_rollback=True),  # which restores the caller's time limit
            jobs.reading(conn, SEARCH_MAX_MS, "nothing was changed"),
        ):
            narrowed = await jobs.narrowed(conn)
            return (await narrowed.read(conn, "kinds/steps_unless_found", **_LIMITS))[0]

    try:
        parts = (await gather(target, steps_in)).check()
    except TooSlow:  # an operation may be too large to preview, so `failure` decides at its end
        return
    if not parts.unreachable and (problem := _problem(spec.from_step, parts.results.values())):
        raise invalid_field("from_step", problem)


async def failure(conn: Connection, operation: BatchOperation) -> str | None:
    """Return why an operation without pending items has failed. SQL submits without `refuse`."""
    step = operation.spec.get("from_step") if operation.op_kind == Rerun.name else None
    is_partial = operation.continues is not None or operation.total_matched == operation.max_jobs
    if step is None or operation.processed or is_partial:
        return None
    statement = run.statement("kinds/steps_unless_found").format(
        jobs=run.statement("kinds/ended_items"), filter=sql.SQL("true")
    )
    params = {"id": operation.id, "from_step": step, **_LIMITS}
    return _problem(step, await run.rows_of(conn, statement, params))


def _problem(step: str, parts: Collection[Row]) -> str | None:
    if any(part["is_found"] for part in parts) or not any(part["has_workflows"] for part in parts):
        return None
    steps = list(dict.fromkeys(name for part in parts for name in part["steps"]))
    listed = ", ".join(steps[:LISTED_MAX_STEPS]) + (" and more" if steps[LISTED_MAX_STEPS:] else "")
    known_steps = f"their steps are: {listed}" if steps else "they have recorded no steps"
    return f"none of the matching workflows has the step {step!r}; {known_steps}"
