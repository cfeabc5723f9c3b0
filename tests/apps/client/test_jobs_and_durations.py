"""Every public call takes a job in place of its ID, and a timedelta in place of seconds."""

import inspect
import re
from datetime import UTC, datetime, timedelta
from typing import is_typeddict

import pytest

import awa
from awa.apps.client.blocking import public_methods
from awa.testing import drain, eager

ABOUT_A_JOB = {
    name: list(parameters.values())[1:]
    for name, method in public_methods(awa.AsyncClient).items()
    if {"job", "job_id"} & (parameters := inspect.signature(method).parameters).keys()
}
ARGUMENTS = {
    "priority": 1,
    "queue": "other",
    "run_at": datetime(2999, 1, 1, tzinfo=UTC),
    "name": "paid",
    "set": {"number": 2},
}
HAS_UNIT = re.compile(r"(^|_)(ms|s|seconds|minutes|hours|days|percent)$")
IS_DURATION = re.compile(r"timeout|period|delay|interval|duration|(^|_)ttl")


async def note(number: int) -> None: ...


async def outcome(client, method, job):
    first, *others = ABOUT_A_JOB[method]
    arguments = {other.name: ARGUMENTS[other.name] for other in others if other.name in ARGUMENTS}
    try:
        return type(await getattr(client, method)(**{first.name: job}, **arguments))
    except (awa.Conflict, awa.NotFound, awa.JobFailed) as error:
        return type(error)


@pytest.mark.parametrize("method", ABOUT_A_JOB)
async def test_method_takes_the_job_like_its_id(client, method):
    assert ABOUT_A_JOB[method][0].annotation == "Job[Any] | int"
    first, second = await client.workflow(note).enqueue_many([(1,), (1,)])
    if method in ("result", "wait_job", "retry"):
        await client.cancel(first.id)
        await client.cancel(second.id)
    assert await outcome(client, method, first) is await outcome(client, method, second.id)


async def test_events_are_found_by_their_job(client):
    job = await client.cancel(await client.task(note).enqueue(1))
    assert await client.list_events(subject=job) == await client.list_events(subject=job.id)


@pytest.mark.parametrize("method", ABOUT_A_JOB)
async def test_call_about_an_eager_job_leaves_a_stored_job_alone(client, method, monkeypatch):
    task = client.task(note)
    stored = await client.get_job((await task.enqueue(1)).id)
    monkeypatch.setattr("awa.testing.eagerly._ids", iter([stored.id]))
    with eager(client):
        job = await task.enqueue(1)
        expected = {"get_job": awa.Job, "wait_job": awa.Job, "result": type(None)}
        for given in (job, job.id):
            actual = await outcome(client, method, given)
            assert issubclass(actual, expected.get(method, awa.Conflict))
    assert await client.get_job(stored.id) == stored


async def test_eager_and_stored_jobs_have_different_ids(client):
    task = client.task(note)
    stored = await task.enqueue(1)
    with eager(client):
        job = await task.enqueue(1)
        assert (await client.cancel(stored.id)).state == "cancelled"
        with pytest.raises(awa.NotFound):
            await client.cancel(job.id)
    with pytest.raises(awa.NotFound):
        await client.retry(job.id)


def public_options():
    things = [
        getattr(module, name)
        for module in (awa, awa.testing, awa.bridge)
        for name in module.__all__
    ]
    for thing in filter(callable, [*things, type(awa.step), type(awa.AsyncClient().bulk)]):
        owners = [thing]
        if inspect.isclass(thing) and not is_typeddict(thing):
            owners = [thing.__init__, *public_methods(thing).values()]
        for owner in owners:
            for name, hint in getattr(owner, "__annotations__", {}).items():
                if name != "return" and getattr(owner, "__module__", "").startswith("awa."):
                    yield owner, name, str(hint)


def test_every_duration_without_a_unit_is_declared_with_timedelta():
    durations = [
        (owner, name, hint)
        for owner, name, hint in public_options()
        if (IS_DURATION.search(name) or "float" in hint) and not HAS_UNIT.search(name)
    ]
    assert {"timeout", "by_period", "keep", "jitter"} <= {name for _, name, _ in durations}
    assert [option for option in durations if "timedelta" not in option[2]] == []


async def test_timeouts_take_a_timedelta(client):
    task = client.task(note, timeout=timedelta(minutes=2))
    assert client.tasks.need("note").timeout_s == 120
    job = await task.enqueue(1)
    operation = await client.move_queue("other", filter={"kind": "note"})
    for wait, subject in [
        (client.result, job),
        (client.wait_job, job),
        (task.result, job),
        (client.bulk.wait, operation),
        (client.wait_batch_operation, operation["id"]),
    ]:
        with pytest.raises(TimeoutError):
            await wait(subject, timeout=timedelta(milliseconds=1))
    await drain(client)
    await client.start(["default"], roles=["worker"])
    assert await client.shutdown(timedelta(minutes=1)) == 0


async def test_period_as_a_timedelta_gives_the_same_unique_key(client):
    task = client.task(note).options(run_at=ARGUMENTS["run_at"])
    await task.options(unique_opts={"by_period": 3600}).enqueue(1)
    with pytest.raises(awa.UniqueConflict):
        await task.options(unique_opts={"by_period": timedelta(hours=1)}).enqueue(1)
    with pytest.raises(awa.ValidationError, match="whole seconds"):
        task.options(unique_opts={"by_period": timedelta(seconds=1.5)})
