"""RetryAfter, Snooze and Cancel end an attempt in the same way if they are returned or raised."""

import pickle
from contextlib import contextmanager
from datetime import timedelta

import pytest

import awa
from awa import testing
from tests.fixtures.process_tasks import postpone
from tests.fixtures.waiting import eventually

TEN_MINUTES = timedelta(minutes=10)


class RateLimited(awa.RetryAfter):
    def __init__(self):
        super().__init__(TEN_MINUTES)


@contextmanager
def resource():
    yield


async def postpone_async(name: str, raises: bool):
    return postpone(name, raises)


@pytest.mark.parametrize(
    ("function", "executor"), [(postpone, None), (postpone_async, None), (postpone, "process")]
)
async def test_delay_is_a_timedelta_and_can_be_raised(client, function, executor):
    raised, events = [], []

    @client.middleware
    async def watch(job, call_next):
        try:
            with resource():
                return await call_next(job)
        except Exception as problem:
            raised.append(problem)
            raise

    for event in "retried", "snoozed":
        client.on(event)(events.append)
    task = client.task(executor=executor)(function)
    calls = [(name, raises) for name in ("RetryAfter", "Snooze") for raises in (False, True)]
    jobs = await task.enqueue_many(calls)
    await client.start([("default", 1)], roles=["worker"])
    await eventually(lambda: len(events) == 4)

    jobs = [await client.get_job(job.id) for job in jobs]
    assert [(job.attempt, job.errors) for job in jobs] == [(1, ()), (1, ()), (0, ()), (0, ())]
    assert all(TEN_MINUTES <= job.run_at - job.created_at < 2 * TEN_MINUTES for job in jobs)
    assert raised == [awa.RetryAfter(600), awa.Snooze(600)]


@pytest.mark.parametrize("grouped", [False, True])
@pytest.mark.parametrize(
    ("decision", "outcome", "delay_s"),
    [
        (RateLimited, "retried", 600),
        (lambda: awa.Snooze(seconds=TEN_MINUTES), "snoozed", 600),
        (lambda: awa.Cancel("paid"), "cancelled", None),
    ],
)
async def test_helpers_report_a_raised_outcome_as_returned(decision, outcome, delay_s, grouped):
    client = awa.AsyncClient()

    @client.task
    async def decide():
        raise ExceptionGroup("tasks", [decision()]) if grouped else decision()

    ran = await testing.run_job(client, decide)
    assert (ran.outcome, ran.delay_s, ran.exception) == (outcome, delay_s, None)
    assert ran.returned == decision() == pickle.loads(pickle.dumps(decision()))


async def test_middleware_can_raise_an_outcome():
    client = awa.AsyncClient()

    @client.middleware
    async def closed(job, call_next):
        raise awa.Snooze(TEN_MINUTES)

    ran = await testing.run_job(client, client.task(lambda: None, kind="any"))
    assert (ran.outcome, ran.delay_s) == ("snoozed", 600)


async def test_outcome_in_a_group_does_not_hide_an_error():
    client = awa.AsyncClient()

    @client.task
    async def both():
        raise ExceptionGroup("tasks", [awa.Snooze(1), KeyError("sku")])

    ran = await testing.run_job(client, both, reraise=False)
    assert (ran.outcome, ran.error["kind"]) == ("retried", "ExceptionGroup")


@pytest.mark.parametrize("delay", ["60", None, -TEN_MINUTES, timedelta.max])
def test_invalid_delay_is_rejected(delay):
    with pytest.raises(awa.ValidationError, match="seconds"):
        awa.RetryAfter(delay)


@pytest.mark.parametrize(
    ("other", "outcome"), [(awa.TerminalError("too"), "failed"), (KeyError("sku"), "retried")]
)
async def test_group_fails_at_once_if_all_its_errors_are_terminal(other, outcome):
    client = awa.AsyncClient()

    @client.task
    async def both():
        raise ExceptionGroup("tasks", [awa.TerminalError("no"), ExceptionGroup("inner", [other])])

    ran = await testing.run_job(client, both, reraise=False)
    assert (ran.outcome, ran.error["kind"]) == (outcome, "ExceptionGroup")


async def test_workflow_catches_the_terminal_error_in_the_group_of_a_step():
    client = awa.AsyncClient()

    async def charge():
        raise ExceptionGroup("tasks", [awa.TerminalError("declined")])

    @client.workflow
    async def flow():
        try:
            await awa.step(charge)
        except awa.TerminalError as error:
            return str(error)

    assert (await testing.run_job(client, flow.draft())).returned == "declined"
