"""`key:` finds a job by its concurrency key, wherever the job is."""

import pytest

import awa
from awa.core.query.filter import JobFilter
from awa.core.query.redaction.masking import Mask, hidden_from_filters
from awa.core.query.sql import compile_filter


async def test_key_selects_its_jobs_in_every_state(world, client):
    own = []
    for key in ("account-4", "account-42", None):
        options = {"concurrency_key": key, "concurrency_limit": 1} if key else {}
        ids = [(await world.enqueue(queue=key or "none", **options))[0] for _ in range(6)]
        for outcome in ("completed", "failed"):
            await world.finish(await world.claim(1, key or "none"), outcome)
        await world.claim(1, key or "none")
        await client.cancel(ids[-1])
        own = ids if key == "account-42" else own

    async def found(search):
        return sorted(job.id for job in await client.list_jobs(filter=search))

    states = {job.state for job in await client.list_jobs(filter="key:account-42")}
    assert states == {"completed", "failed", "running", "available", "cancelled"}
    assert await found("key:account-42") == own
    assert len(await found("key:account-4*")) == 12
    assert await found("-key:account-42") == sorted(set(await found("")) - set(own))


def test_reader_without_hidden_values_cannot_spell_out_a_key():
    token = hidden_from_filters.set(Mask.of())
    try:
        compile_filter(JobFilter(concurrency_key_prefix="api-"))
        for guess in (
            {"concurrency_key_prefix": "api-s"},
            {"exclude": [{"concurrency_key_prefix": "a"}]},
        ):
            with pytest.raises(awa.AwaError, match="only admins"):
                compile_filter(JobFilter.parse(guess))
    finally:
        hidden_from_filters.reset(token)


def test_search_that_finds_only_other_states_reports_them(awa, rows):
    rows("SELECT awa.enqueue('apply', '{}', concurrency_key => 'a-1', concurrency_limit => 1)")
    listed = awa("job", "list", "key:a-1 state:failed").out
    assert "only jobs in other states: 1 available. To list them: awa job list key:a-1" in listed
    assert "other states" not in awa("job", "list", "key:a-2 state:failed").out
