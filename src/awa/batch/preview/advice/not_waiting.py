"""Count the workflows that `awaits:` leaves out, because they may not have reached their wait."""

from functools import partial

from awa.batch.kinds.base import Kind
from awa.batch.kinds.signal import other_signals
from awa.batch.request.candidates import count_of, matching
from awa.core.db.run import Connection
from awa.core.query.filter import JobFilter
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, Coded


async def warnings(conn: Connection, spec: Kind, job_filter: JobFilter, max_ms: int) -> list[str]:
    """Return the sentence about the workflows that match all other terms, if there are any."""
    if job_filter.awaits is None:
        return []
    exclude = [*(job_filter.exclude or ()), {"awaits": job_filter.awaits}]
    others = job_filter.model_copy(update={"awaits": None, "is_workflow": True, "exclude": exclude})
    jobs = matching(spec, others)
    async with jobs.reading(conn, max_ms):
        count = count_of(await jobs.count(conn))[0].jobs
        awaited = await other_signals(partial(jobs.read, conn), job_filter.awaits) if count else ""
    text = (
        f"The term awaits: leaves out {quantity(count, 'open workflow')} not waiting for "
        f"{job_filter.awaits} now.{awaited} Some may not have reached that wait yet. To include "
        "them, replace the term with is:workflow."
    )
    return [Coded(Code.NEAR_MISSES, text, jobs=count)] if count else []
