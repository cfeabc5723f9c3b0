"""Each operation kind against a claim, in both orders.

The session that locks a job's row first gets the job.
"""

from typing import Any

import pytest

from awa.batch.submit.submit import submit
from tests.batch.kit import Row
from tests.concurrency.runners import Leader, leading
from tests.concurrency.stage import Stage

KINDS: dict[str, dict[str, Any]] = {
    "add_tags": {"tags": ["acme"]},
    "cancel": {},
    "edit_args": {"set": {"bucket": "new"}},
    "reschedule": {"shift_seconds": 3600},
    "set_concurrency": {"limit": 2},
    "set_kind": {"kind": "renamed"},
    "set_max_attempts": {"max_attempts": 5},
}
KEYED = {"set_concurrency": {"concurrency_key": "k", "concurrency_limit": 1}}


async def listed(leader: Leader, kind: str, job: int) -> Row:
    """Submit an operation for one job, and stop it when the job is listed but not changed."""
    operation = await submit(leader.conn, kind, {"ids": [job]}, KINDS[kind], hold_jobs=False)
    while operation["state"] != "running":
        assert await leader.runner.step()
        operation = await leader.sums(operation)
    return operation


@pytest.mark.parametrize("kind", KINDS)
async def test_job_is_not_claimed_while_an_operation_changes_it(stage: Stage, kind: str) -> None:
    async with leading(stage) as leader:
        claimer = await stage.actor()
        (job,) = await claimer.enqueue(**KEYED.get(kind, {}))
        operation = await listed(leader, kind, job)
        async with leader.in_a_chunk():
            assert await claimer.claim_ids() == []
        await leader.to_end()
        assert (await leader.sums(operation))["totals"] == {"processed": {"changed": 1}}
        expected = [job] if await claimer.state(job) == "available" else []
        assert await claimer.claim_ids() == expected
    await stage.audit()


@pytest.mark.lanes
@pytest.mark.parametrize("kind", KINDS)
async def test_operation_skips_a_job_that_was_claimed_first(stage: Stage, kind: str) -> None:
    async with leading(stage) as leader:
        claimer = await stage.actor()
        (job,) = await claimer.enqueue(**KEYED.get(kind, {}))
        operation = await listed(leader, kind, job)
        claiming = claimer.stopped_at("claim.before_tombstones", claimer.claim_ids())
        async with claiming as claim:
            assert await leader.runner.step()
            assert (await leader.sums(operation))["pending"] == 1
        assert claim.result() == [job]
        await leader.to_end()
        # A cancellation makes the attempt the job's last one.
        result = {"processed": {"changed": 1}} if kind == "cancel" else {"skipped": {"claimed": 1}}
        assert (await leader.sums(operation))["totals"] == result
        assert await claimer.state(job) == "running"
    await stage.audit()
