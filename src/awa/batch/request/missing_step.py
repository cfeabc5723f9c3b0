"""Check a rerun from a step that none of its workflows has.

If another workflow of their kinds has the step, it is optional. Otherwise its name is wrong.
"""

from collections.abc import Collection
from typing import Final

from psycopg import sql

from awa.batch.kinds.rerun import EXAMINED_MAX_WORKFLOWS, Rerun
from awa.batch.operation import BatchOperation
from awa.batch.request.candidates import matching
from awa.batch.request.plan import ParsedOperation
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import TooSlow, invalid_field
from awa.core.fleet.gather import gather
from awa.core.query.filter import JobFilter
from awa.toolkit.fleet import Target

LISTED_MAX_STEPS: Final = 50
SEARCH_MAX_MS: Final = 20_000
OTHER_WORKFLOWS_MAX_MS: Final = 2_000
_LIMITS: Final = {"max_jobs": EXAMINED_MAX_WORKFLOWS, "max_names": LISTED_MAX_STEPS + 1}


async def check(target: Target, operation: ParsedOperation) -> list[str]:
    """Warn if workflows match but none has the step. Raises `ValidationError` for a wrong name."""
    spec = operation.spec
    if not isinstance(spec, Rerun) or spec.from_step is None:
        return []

    async def steps_in(_: str, conn: Connection) -> Row:
        jobs = matching(spec, operation.filter)
        async with jobs.reading(conn, SEARCH_MAX_MS, is_probe=True):
            narrowed = await jobs.narrowed(conn)
            return (await narrowed.read(conn, "kinds/steps_unless_found", **_LIMITS))[0]

    try:
        parts = (await gather(target, steps_in)).check()
    except TooSlow:  # an operation may be too large to preview, so `failure` decides at its end
        return []
    problem = _problem(spec.from_step, parts.results.values())
    if parts.unreachable or problem is None:
        return []
    if reason := await _why_accepted(target, spec, parts.results.values()):
        return [f"This makes no copies, because {problem}. {reason}"]
    raise invalid_field("from_step", problem)


async def failure(conn: Connection, operation: BatchOperation) -> str | None:
    """Return why an operation without pending items has failed. SQL submits without `check`."""
    step = operation.spec.get("from_step") if operation.op_kind == Rerun.name else None
    is_partial = operation.continues is not None or operation.total_matched == operation.max_jobs
    if step is None or operation.processed or is_partial:
        return None
    statement = run.statement("kinds/steps_unless_found").format(
        jobs=run.statement("kinds/ended_items"), filter=sql.SQL("true")
    )
    params = {"id": operation.id, "from_step": step, **_LIMITS}
    parts = await run.rows_of(conn, statement, params)
    problem = _problem(step, parts)
    if problem is None or await _why_accepted(conn, Rerun.parse(operation.spec), parts):
        return None
    return problem


async def _why_accepted(target: Target, spec: Rerun, parts: Collection[Row]) -> str | None:
    """Return why the step's name may be right, or None if no workflow of these kinds has it."""
    kinds = sorted({kind for part in parts for kind in part["kinds"]})
    params = {"from_step": spec.from_step, "kinds": kinds}

    async def has_step(_: str, conn: Connection) -> bool | None:
        jobs = matching(spec, JobFilter())
        try:
            async with jobs.reading(conn, OTHER_WORKFLOWS_MAX_MS, is_probe=True):
                return bool(await run.value(conn, "kinds/kind_has_step", params))
        except TooSlow:
            return None

    found = (await gather(target, has_step)).check()
    if any(found.results.values()):
        return "Other workflows of the same kind have that step."
    if found.unreachable or None in found.results.values():
        return "Check the step's name, because Awa couldn't search all other workflows in time."
    return None


def _problem(step: str, parts: Collection[Row]) -> str | None:
    if any(part["is_found"] for part in parts) or not any(part["has_workflows"] for part in parts):
        return None
    steps = list(dict.fromkeys(name for part in parts for name in part["steps"]))
    listed = ", ".join(steps[:LISTED_MAX_STEPS]) + (" and more" if steps[LISTED_MAX_STEPS:] else "")
    known_steps = f"their steps are: {listed}" if steps else "they have recorded no steps"
    return f"none of the matching workflows has the step {step!r}; {known_steps}"
