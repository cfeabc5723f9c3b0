"""Tell pages and commands what a retry of a workflow or a child would do."""

from typing import Final

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.engine.change import RETRY_REFUSALS

DEAD_LETTERS_MAX_JOBS: Final = 20


async def why_no_retry(conn: Connection, job_id: int) -> str | None:
    """Return why an ended workflow or child can't be retried, and what to do instead."""
    if (refusal := await run.row(conn, "workflows/retry_refusal", {"id": job_id})) is None:
        return None
    reason, hint = RETRY_REFUSALS[refusal["why"]]
    return f"{reason.format(refusal['workflow_id'])}; {hint}"


async def dead_letters_of(conn: Connection, job_id: int) -> list[int]:
    """Return the first descendants that stay failed if only their workflow is retried."""
    params = {"id": job_id, "max_rows": DEAD_LETTERS_MAX_JOBS}
    return list(await run.value(conn, "workflows/dead_letters", params))
