"""Workflows with windows and kept keys, and Awa's promises about them."""

from collections import Counter

import awa
from tests.batch.kit import value

WINDOW_PLACES = 2
HOLDS_KEY = "SELECT %s IN (SELECT job_id FROM awa.key_holders(%s))"


def define(child, with_key):
    """Return the functions of the workflows by kind. `with_key` shares the keys of workflows."""

    async def window(n: int, tenant: str, full: bool = False):
        await awa.gather((child.run(n, tenant) for _ in range(4)), limit=WINDOW_PLACES)

    async def transfer(n: int, tenant: str, full: bool = False):
        await with_key.run(n, "a" if tenant == "b" else "b")  # opposite ones form a circle

    async def approval(n: int, tenant: str, full: bool = False):
        await child.run(n, tenant)
        await awa.receive("approved")  # nobody sends it

    return {"window": window, "transfer": transfer, "approval": approval}


def check_windows(memory):
    """Check that windows keep their limits, and that no job shows how it waits for its turn."""
    under_way = Counter()
    for job in memory.jobs.values():
        assert job.run_at is None or job.run_at.year < 3000, f"a sort key is shown: {job}"
        workflow = memory.jobs.get(job.parent)
        if workflow is not None and workflow.kind == "window" and job.id not in memory.run_now:
            under_way[workflow.id] += not job.has_ended and not job.awaits_turn
    assert max(under_way.values(), default=0) <= WINDOW_PLACES, f"a window overflows: {under_way}"


async def check_key_of_parent(conn, job, memory):
    """Check that a child starts under the key of its workflow, unless an operator has decided."""
    workflow = memory.jobs.get(job.parent)
    if workflow is None or workflow.key is None or workflow.state == "cancelled":
        return
    if job.id not in memory.run_now and workflow.id not in memory.rekeyed:
        holds_key = await value(conn, HOLDS_KEY, workflow.id, workflow.key)
        assert holds_key, f"a child starts without the key of {workflow}: {job}"


def findings_for(unended, parked_ids, memory):
    """Return the codes by which the doctor must explain these waits, or None if one should end.

    Only a workflow that awaits a signal may wait for ever, and whatever waits behind its key.
    """
    stopped = {job.id for job in unended if (job.metadata.get("_awa_awaits") or {}).get("signals")}
    codes = set()
    for _ in unended:
        keys = {memory.jobs[job_id].key for job_id in stopped - parked_ids}
        for job in unended:
            workflow = memory.jobs.get(job.parent)
            if job.id in parked_ids and job.key in keys:
                codes.add("key_awaits_signal")
                stopped |= {job.id, job.parent} & memory.jobs.keys()
            elif job.awaits_turn and workflow is not None and workflow.key in keys:
                if workflow.state == "failed":
                    codes.add("children_await_key")
                stopped.add(job.id)
    return codes if stopped >= {job.id for job in unended} else None
