"""Give the jobs of `awa.on_cancel` their published options, if the worker lacks their tasks.

The leader enqueues these jobs in SQL, so they are completed when they are recorded.
"""

from collections.abc import Sequence
from dataclasses import replace

from awa.core.checks import check_tags
from awa.core.db.pool import Pool, connection
from awa.core.engine.inserting.published import with_published
from awa.core.errors import ValidationError
from awa.workflows.errors import WorkflowError
from awa.workflows.journal import ON_CANCEL, Entry, read_job, write_job
from awa.workflows.replay.state import RETRY_HINT


async def with_published_options(pool: Pool, entries: Sequence[Entry]) -> list[Entry]:
    """Return the entries as they are recorded. Raises WorkflowError."""
    return [
        await _completed(pool, entry) if entry.function == ON_CANCEL else entry for entry in entries
    ]


async def _completed(pool: Pool, entry: Entry) -> Entry:
    marked = read_job(entry.value or "")
    try:
        async with connection(pool) as conn:
            (job,) = await with_published(conn, [marked])
        if job is marked:  # the worker has its task
            return entry
        if inherited := marked.options.get("tags"):
            job.options["tags"] = check_tags([*inherited, *job.options["tags"]])
    except ValidationError as problem:
        raise WorkflowError(
            f"awa.on_cancel can't record its job: {problem.message}",
            hint=f"{problem.hint or 'correct the call'}; {RETRY_HINT}",
        ) from problem
    return replace(entry, value=write_job(job))
