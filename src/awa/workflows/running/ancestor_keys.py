"""Refuse a child whose ancestors keep all permits of its concurrency key, since it can't start."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from awa.core.db import run
from awa.core.db.pool import Pool, connection
from awa.core.tasks.prepare import WORKFLOW_KEY
from awa.workflows.definition import AWAITS_KEY
from awa.workflows.errors import WorkflowError
from awa.workflows.journal import Entry
from awa.workflows.replay.state import RETRY_HINT

# The value of WORKFLOW_KEY with which a workflow keeps its key; see awa.keeps_key.
KEEPS_KEY: Final = "keeps_key"


def workflow_mark(metadata: Mapping[str, Any]) -> object:
    """Return the value of WORKFLOW_KEY after an attempt that began with this metadata.

    A workflow that has begun without the mark never gets it, because its children may have its key.
    """
    return metadata.get(WORKFLOW_KEY, True) if AWAITS_KEY in metadata else KEEPS_KEY


async def refuse_ancestor_keys(pool: Pool, workflow_id: int, entries: Sequence[Entry]) -> None:
    """Raise WorkflowError if a new child needs a permit that only an ancestor could free."""
    steps = {
        (key, job.options.get("concurrency_limit", 1)): entry.key
        for entry in entries
        for job in entry.jobs
        if (key := job.options.get("concurrency_key")) is not None
    }
    if not steps:
        return
    keys, limits = map(list, zip(*steps, strict=True))
    params = {"workflow": workflow_id, "keys": keys, "limits": limits}
    async with connection(pool) as conn:
        ancestor = await run.row(conn, "awa.ancestor_with_key", params)
    if ancestor is not None:  # the error doesn't name the key, which may be made of a secret
        step = next(step for (key, _), step in steps.items() if key == ancestor["key"])
        raise WorkflowError(
            f"step {step} can't start: it has the same concurrency key as the "
            f"workflow {ancestor['kind']} (job {ancestor['job_id']}), which keeps the key until it "
            "ends, so they would wait for each other forever",
            hint="if the key limits capacity, put it only on the children, and enqueue the "
            f"workflow again; otherwise give the child another key; {RETRY_HINT}",
        )
