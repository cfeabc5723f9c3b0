"""A job completes whatever it returns, and its reader gets that value or an error."""

import math
import re
from datetime import datetime
from decimal import Decimal
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
import pytest

import awa
from awa.testing import drain, eager


class Payment(pydantic.BaseModel):
    amount: int


class Refund(Payment):
    of_payment: int


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


class Envelope(pydantic.BaseModel):
    content: pydantic.BaseModel


class Session(Payment):
    _token: str = ""


BERLIN = datetime(2027, 3, 27, 9, tzinfo=ZoneInfo("Europe/Berlin"))
RESTORED = {"keys": {7: 20}, "decimal": {"price": Decimal("1.10")}, "zone": {"at": BERLIN}}
RESTORED |= {"set": {"ids": {1, 2}}}
UNSTORABLE = {"nan": {"mean": math.nan}, "secret": {"login": Login(password="hunter2")}}
CHANGED = {"subclass": [Refund(amount=5, of_payment=1)]}
VALUES = RESTORED | UNSTORABLE | CHANGED


def pick(name: str) -> dict | list[Payment]:
    return VALUES[name]


async def check(task, job, name):
    if name in RESTORED:
        assert repr(await task.result(job, 60)) == repr(VALUES[name])
    else:
        with pytest.raises(awa.ValidationError, match="stored" if name in UNSTORABLE else "change"):
            await task.result(job, 60)


@pytest.mark.parametrize("executor", [None, "process"])
async def test_result_is_exact_or_an_error_and_the_job_completes(client, executor, caplog):
    @client.middleware
    async def watch(job, call_next):
        seen.append(result := await call_next(job))
        return result

    seen = []
    task = client.task(
        pick,
        executor=executor,
        on_completed=lambda job: awa.Draft({}, kind="completed", queue="next"),
        on_failed=lambda job: awa.Draft({}, kind="failed", queue="next"),
    )
    jobs = {name: await task.enqueue(name) for name in VALUES}
    await client.start(["default"], roles=["worker"])
    for name, job in jobs.items():
        await check(task, job, name)
    assert [job.kind for job in await client.list_jobs(queue="next")] == ["completed"] * len(jobs)
    assert ({"7": 20} if executor else {7: 20}) in seen
    assert caplog.text.count("has completed, but its result") == len(UNSTORABLE)
    for name in UNSTORABLE:
        with pytest.raises(awa.ValidationError, match="has completed"):
            await client.result(jobs[name])


@pytest.mark.parametrize("name", VALUES)
async def test_eager_results_follow_the_same_rules(client, name):
    task = client.task(pick)
    with eager(client):
        job = await task.enqueue(name)
        assert job.state == "completed"
        await check(task, job, name)


@pytest.mark.parametrize("executor", [None, "process"])
async def test_workflow_gets_the_exact_result_of_a_child_or_fails(client, executor):
    task = client.task(pick, executor=executor)

    @client.workflow
    async def flow(name: str) -> str:
        return repr(await task.run(name))

    jobs = {name: await flow.enqueue(name) for name in VALUES}
    await client.start(["default"])
    for name, job in jobs.items():
        if name in RESTORED:
            assert await flow.result(job, 60) == repr(VALUES[name])
        else:
            with pytest.raises(awa.JobFailed, match="stored" if name in UNSTORABLE else "change"):
                await flow.result(job, 60)
    assert {job.state for job in await client.list_jobs(kind="pick")} == {"completed"}


async def test_result_of_a_workflow_follows_the_same_rules(client):
    @client.workflow
    async def flow(name: str) -> dict | list[Payment]:
        return VALUES[name]

    jobs = {name: await flow.enqueue(name) for name in VALUES}
    await drain(client)
    for name, job in jobs.items():
        await check(flow, job, name)


class Point(NamedTuple):
    x: int


@pytest.mark.parametrize(
    ("hint", "value", "remedy"),
    [
        (float, Decimal("1.10"), "Decimal"),
        (dict[str, float], {"price": Decimal("1.10")}, "Decimal"),
        (str, UUID(int=7), "UUID"),
        (Any, [Point(1)], "Point"),
        (dict[str, int], {7: 20}, "dict[int, int]"),
        (dict, {BERLIN.date(): Decimal(1)}, "dict[date, Decimal]"),
    ],
)
async def test_annotation_that_changes_the_value_is_an_error(client, hint, value, remedy):
    @client.task
    def produce() -> hint:
        return value

    with eager(client), pytest.raises(awa.ValidationError, match=re.escape(f"such as {remedy}")):
        await produce.result(await produce.enqueue())


async def test_field_that_json_empties_is_an_error(client):
    @client.task
    def wrap() -> Envelope:
        return Envelope(content=Payment(amount=1))

    with eager(client), pytest.raises(awa.ValidationError, match="content"):
        await wrap.result(await wrap.enqueue())


async def test_private_attributes_are_not_stored(client, conn):
    @client.task
    def log_in() -> Session:
        session = Session(amount=1)
        session._token = "hunter2"
        return session

    await log_in.enqueue()
    await drain(client)
    stored = await (await conn.execute("SELECT r::text FROM awa.job_results r")).fetchall()
    assert len(stored) == 1
    assert "hunter2" not in str(stored)


async def test_generator_whose_code_never_ran_fails_its_job(client):
    @client.task
    def send_all() -> Any:
        return (print(number) for number in range(3))

    job = await send_all.enqueue()
    await drain(client, reraise=False)
    with pytest.raises(awa.JobFailed, match="generator"):
        await client.result(job, 0)
