"""Hide in the result of a job what the page of its workflow hides: the values of named steps."""

from collections.abc import Mapping
from typing import Any

from awa import workflows
from awa.core.db.run import Connection
from awa.core.job import parent_in
from awa.core.query.redaction.masking import MASKED, Mask


async def without_hidden_steps(conn: Connection, job: Mapping[str, Any], mask: Mask) -> Any:
    """Return the result of a job, unless it is the value of a hidden step or repeats one."""
    result = job["result"]
    if result is None or not mask.names:
        return result
    parent_id = job.get("parent_id") or parent_in(job["metadata"])
    is_hidden, values = await workflows.hidden_steps(conn, job["id"], parent_id, mask)
    return MASKED if is_hidden else mask.without_copies([result], values)[0]
