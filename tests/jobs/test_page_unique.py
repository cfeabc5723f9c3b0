"""A job's page offers a retry exactly if the job's unique key allows one."""

import pytest

import awa


@pytest.mark.parametrize("has_twin", [False, True])
@pytest.mark.parametrize(
    "options",
    [
        {"unique_opts": {"by_args": True}},
        {"unique_opts": {"states": ["scheduled"]}},
        {"debounce": awa.Debounce(key="all", seconds=60)},
    ],
    ids=["unique", "unique while scheduled", "debounced"],
)
async def test_retry_is_offered_if_it_works(console, client, options, has_twin):
    @client.task(**options)
    async def sync() -> None: ...

    call = sync if "debounce" in options else sync.options(delay=60)
    job = await call.enqueue()
    await client.cancel(job)
    if has_twin:
        await call.enqueue()
    page = await console.get(f"/jobs/{job.id}")
    is_offered = any(page.all("form", action=f"/jobs/{job.id}/retry"))
    try:
        await client.retry(job)
    except awa.UniqueConflict:
        assert not is_offered
        assert page.says("holds its unique key")
    else:
        assert is_offered
