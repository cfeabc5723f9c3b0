"""Find the workflows that a rerun from a step misses, because they have the step but are open."""

from typing import Final

from awa.batch.kinds import named_jobs
from awa.batch.kinds.base import Kind
from awa.batch.kinds.cancel import Cancel
from awa.batch.kinds.rerun import Rerun
from awa.batch.request.candidates import matching
from awa.core.db.run import Connection
from awa.core.query.filter import JobFilter
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code

_FIELDS_OF_THE_END: Final = frozenset({"state", "states", "finalized_at_gte", "finalized_at_lt"})


async def warnings(conn: Connection, spec: Kind, job_filter: JobFilter, max_ms: int) -> list[str]:
    """Return the warning about open workflows that match all terms but `state:` and `ended:`."""
    if not isinstance(spec, Rerun) or spec.from_step is None:
        return []
    wider = job_filter.only(JobFilter.model_fields.keys() - _FIELDS_OF_THE_END)
    jobs = matching(Cancel(running=True), wider)  # which takes every open job
    async with jobs.reading(conn, max_ms):
        rows = await jobs.read(
            conn, "kinds/with_step", from_step=spec.from_step, max_ids=named_jobs.NAMED_MAX_JOBS
        )
    if not rows:
        return []
    total = rows[0]["total"]
    text = (
        f"This leaves out {quantity(total, 'open workflow')} that already reached the step "
        f"{spec.from_step}. An open workflow continues with the recorded result, and can be rerun "
        "only after it has ended."
    )
    return [named_jobs.warning(Code.NEAR_MISSES, text, [row["id"] for row in rows], total)]
