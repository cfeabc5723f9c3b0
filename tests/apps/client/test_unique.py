"""Unique jobs in the client: conflicts, options of tasks, and cancelling by key."""

import asyncio
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

import awa
from tests.fixtures.refusals import details

BY_ACCOUNT: awa.UniqueOpts = {"by_args": ["account"]}


@dataclass
class Sync:
    account: int = 7
    full: bool = False


@dataclass
class Other:
    account: str = "seven"


async def other_handler(job: awa.Job[Other]) -> None: ...


async def test_duplicate_is_rejected_with_the_id_of_the_existing_job(
    client: awa.AsyncClient,
) -> None:
    job = await client.insert(Sync(), unique_opts=BY_ACCOUNT)
    assert job.insertion == "inserted"
    with pytest.raises(awa.UniqueConflict) as conflict:
        await client.insert(Sync(full=True), unique_opts=BY_ACCOUNT)
    assert conflict.value.job_id == job.id
    assert [seen.id for seen in await client.list_jobs()] == [job.id]


async def test_transaction_can_continue_after_a_unique_conflict(
    client: awa.AsyncClient,
) -> None:
    await client.insert(Sync(), unique_opts=BY_ACCOUNT)
    async with client.transaction() as tx:
        await tx.execute("CREATE TABLE accounts (id int)")
        for refused in (
            tx.insert(Sync(), unique_opts=BY_ACCOUNT),
            tx.insert_many([Sync(8), Sync()], unique_opts=BY_ACCOUNT),
        ):
            with pytest.raises(awa.UniqueConflict):
                await refused
        await tx.execute("INSERT INTO accounts VALUES (7)")
        await tx.insert(Sync(9), unique_opts=BY_ACCOUNT)
    seen = [job.args["account"] for job in await client.list_jobs()]
    assert seen == [9, 7]


async def test_deadlock_of_unique_inserts_is_reported_with_a_hint(
    client: awa.AsyncClient,
) -> None:
    """Two transactions take two keys in opposite order. PostgreSQL aborts one of them."""
    both_have_one = asyncio.Barrier(2)

    async def take(first: int, second: int) -> None:
        async with client.transaction() as tx:
            await tx.insert(Sync(first), unique_opts=BY_ACCOUNT)
            await both_have_one.wait()
            await tx.insert(Sync(second), unique_opts=BY_ACCOUNT)

    ended = await asyncio.gather(take(1, 2), take(2, 1), return_exceptions=True)
    (deadlock,) = (problem for problem in ended if isinstance(problem, awa.DatabaseError))
    assert deadlock.details == {"retryable": True, "sqlstate": "40P01"}
    assert deadlock.hint is not None
    assert "insert_many" in deadlock.hint
    # Both jobs are from the transaction that was not aborted.
    assert {job.args["account"] for job in await client.list_jobs()} <= {1, 2}
    assert len(await client.list_jobs()) == 2


async def test_insert_returns_the_existing_job_if_it_is_ignored_or_replaces_it(
    client: awa.AsyncClient,
) -> None:
    job = await client.insert(Sync(), queue="first", tags=["a"], unique_opts=BY_ACCOUNT)
    ignored = await client.insert(
        Sync(full=True), unique_opts={**BY_ACCOUNT, "on_conflict": "ignore"}
    )
    assert (ignored.id, ignored.insertion, ignored.queue) == (job.id, "ignored", "first")
    assert ignored.args == Sync()
    later = datetime.now(UTC) + timedelta(hours=1)
    replaced = await client.insert(
        Sync(full=True),
        priority=1,
        run_at=later,
        unique_opts={**BY_ACCOUNT, "on_conflict": "replace"},
    )
    assert (replaced.id, replaced.insertion, replaced.queue) == (job.id, "replaced", "first")
    assert (replaced.state, replaced.priority, replaced.run_at) == ("scheduled", 1, later)
    assert (replaced.args, replaced.tags) == (Sync(full=True), ("a",))
    seen = await client.get_job(job.id)
    assert seen.args == {"account": 7, "full": True}


async def test_ignored_insert_returns_the_arguments_of_a_job_of_another_kind(
    client: awa.AsyncClient,
) -> None:
    """The holder has a different kind, or arguments from an older version of the program."""
    own: awa.UniqueOpts = {"key": "own", "on_conflict": "ignore"}
    job = await client.insert(Other(), unique_opts=own)
    for args, kind in ((Sync(), None), (Sync(), "other")):
        ignored = await client.insert(args, kind=kind, unique_opts=own)
        assert (ignored.id, ignored.kind) == (job.id, "other")
        held: Any = ignored.args
        assert held == {"account": "seven"}


async def test_insert_many_accepts_unique_and_other_jobs(client: awa.AsyncClient) -> None:
    job = await client.insert(Sync(), unique_opts=BY_ACCOUNT)
    jobs = await client.insert_many(
        [
            awa.Draft(Sync(), unique_opts={**BY_ACCOUNT, "on_conflict": "ignore"}),
            Sync(),
            awa.Draft(Sync(8), unique_opts=BY_ACCOUNT),
        ]
    )
    assert [one.insertion for one in jobs] == ["ignored", "inserted", "inserted"]
    assert jobs[0].id == job.id
    assert jobs[2].args == Sync(8)
    with pytest.raises(awa.UniqueConflict) as conflict:
        await client.insert_many([Sync(9), Sync(8), Sync(9)], unique_opts=BY_ACCOUNT)
    assert conflict.value.details == {
        "job_id": jobs[2].id,
        "conflicts": [{"place": 1, "job_id": jobs[2].id}, {"place": 2, "job_id": None}],
    }
    assert len(await client.list_jobs()) == 3


async def test_unique_options_of_a_task_apply_to_its_jobs(client: awa.AsyncClient) -> None:
    @client.task(Sync, queue="sync", unique_opts=BY_ACCOUNT)
    async def sync(job: awa.Job[Sync]) -> None: ...

    job = await client.insert(Sync())
    for again in (
        client.insert(Sync(full=True)),
        client.insert_many([Sync(1), Sync()]),
        client.insert({"account": 7}, kind="sync"),
    ):
        with pytest.raises(awa.UniqueConflict) as conflict:
            await again
        assert conflict.value.job_id == job.id
    other = await client.insert(Sync(), unique_opts={"key": "another"})
    assert other.insertion == "inserted"
    wrong: Any = {"by_arg": True}
    with pytest.raises(awa.ValidationError, match="by_arg"):
        client.task(Other, unique_opts=wrong)(other_handler)


async def test_cancel_by_unique_key_cancels_the_job(client: awa.AsyncClient) -> None:
    job = await client.insert(Sync(), unique_opts=BY_ACCOUNT)
    with pytest.raises(awa.NotFound, match="unique key"):
        await client.cancel_by_unique_key(Sync(8), unique_opts=BY_ACCOUNT)
    with pytest.raises(awa.NotFound):
        await client.cancel_by_unique_key(Sync())
    cancelled = await client.cancel_by_unique_key(
        Sync(full=True), unique_opts=BY_ACCOUNT, reason="not needed"
    )
    assert (cancelled.id, cancelled.state) == (job.id, "cancelled")
    assert cancelled.errors[-1]["error"] == "not needed"
    with pytest.raises(awa.NotFound):
        await client.cancel_by_unique_key(Sync(), unique_opts=BY_ACCOUNT)


async def test_cancel_by_unique_key_accepts_arguments_key_or_options(
    client: awa.AsyncClient,
) -> None:
    @client.task(Sync, queue="sync", unique_opts={**BY_ACCOUNT, "by_queue": True})
    async def sync(job: awa.Job[Sync]) -> None: ...

    noon = datetime(2030, 1, 1, 12, tzinfo=UTC)
    jobs: list[awa.Job[Any]] = [
        await client.insert(Sync()),
        await client.insert(Sync(), unique_opts={"key": "own"}),
        await client.insert({}, kind="alone", unique_opts={"by_args": False}),
        await client.insert(Sync(), run_at=noon, unique_opts={"by_period": 60}),
    ]
    cancelled = [
        await client.cancel_by_unique_key({"account": 7}, kind="sync"),
        await client.cancel_by_unique_key(key="own"),
        await client.cancel_by_unique_key(kind="alone", unique_opts={"by_args": False}),
        await client.cancel_by_unique_key(Sync(), run_at=noon, unique_opts={"by_period": 60}),
    ]
    assert [job.id for job in cancelled] == [job.id for job in jobs]
    wrong: list[tuple[Sync | None, dict[str, Any]]] = [
        (None, {}),
        (None, {"key": "a", "unique_opts": {"key": "a"}}),
        (Sync(), {"unique_opts": {"x": 1}}),
    ]
    for args, options in wrong:
        with pytest.raises(awa.ValidationError):
            await client.cancel_by_unique_key(args, **options)


async def test_cancel_by_unique_key_rejects_an_ended_job(client: awa.AsyncClient) -> None:
    opts: awa.UniqueOpts = {"by_states": ["available", "cancelled"]}
    job = await client.insert(Sync(), unique_opts=opts)
    await client.cancel(job.id)
    with pytest.raises(awa.Conflict, check=details(state="cancelled")):
        await client.cancel_by_unique_key(Sync(), unique_opts=opts)


async def test_rejected_move_or_retry_names_the_job_with_the_key(client: awa.AsyncClient) -> None:
    opts: awa.UniqueOpts = {"by_queue": True}
    there = await client.insert(Sync(), queue="there", unique_opts=opts)
    here = await client.insert(Sync(), queue="here", unique_opts=opts)
    with pytest.raises(awa.UniqueConflict, match=f"job {there.id} holds") as conflict:
        await client.move_job(here.id, "there")
    assert conflict.value.job_id == there.id
    await client.cancel(here.id)
    again = await client.insert(Sync(), queue="here", unique_opts=opts)
    with pytest.raises(awa.UniqueConflict) as conflict:
        await client.retry(here.id)
    assert conflict.value.job_id == again.id
    assert (await client.get_job(here.id)).state == "cancelled"


def test_blocking_client_supports_unique_jobs(database_url: str) -> None:
    with awa.Client(database_url) as client:
        job = client.insert(Sync(), unique_opts=BY_ACCOUNT)
        with pytest.raises(awa.UniqueConflict) as conflict, client.transaction() as tx:
            tx.insert(Sync(), unique_opts=BY_ACCOUNT)
        assert conflict.value.job_id == job.id
        assert client.cancel_by_unique_key(Sync(), unique_opts=BY_ACCOUNT).id == job.id


@pytest.mark.parametrize(
    ("args", "field", "known"),
    [
        (Sync(), "acount", "'account'"),
        (Sync(), "xyz", "account, full"),
        ({"account": 1}, "acount", "'account'"),
        ({}, "acount", "'acount'"),
    ],
)
async def test_unknown_field_in_by_args_is_rejected(
    client: awa.AsyncClient, args: object, field: str, known: str
) -> None:
    """With a misspelt field, all jobs of the kind would be duplicates."""
    typo: awa.UniqueOpts = {"by_args": [field]}
    where = "unique_opts.by_args"
    with pytest.raises(awa.ValidationError) as refused:
        await client.insert(args, kind="sync", unique_opts=typo)
    assert [problem.field for problem in refused.value.fields] == [where]
    assert known in refused.value.fields[0].message
    with pytest.raises(awa.ValidationError, match="job 1"):
        await client.insert_many([{field: 1}, args], kind="sync", unique_opts=typo)
    with pytest.raises(awa.ValidationError) as refused:
        await client.cancel_by_unique_key(args, kind="sync", unique_opts=typo)
    assert known in refused.value.fields[0].message
    assert await client.list_jobs() == []


async def test_periodic_rejects_an_unknown_field_in_by_args(client: awa.AsyncClient) -> None:
    with pytest.raises(awa.ValidationError, match="'account'"):
        client.periodic(
            "nightly", "0 3 * * *", {"account": 7}, kind="sync", unique_opts={"by_args": ["acount"]}
        )
