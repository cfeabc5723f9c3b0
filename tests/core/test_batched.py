"""The handlers of many jobs share one call, and each job ends on its own."""

import asyncio
from contextvars import ContextVar

import pytest

import awa
from awa.testing import drain
from tests.fixtures.waiting import eventually

NEVER_S = 3600
tenant: ContextVar[str | None] = ContextVar("tenant", default=None)


def recording(calls, **options):
    @awa.batched(**options)
    async def double(values):
        calls.append(values)
        return [KeyError(value) if value < 0 else value * 2 for value in values]

    return double


async def waiting(function, *values):
    tasks = [asyncio.create_task(function(value)) for value in values]
    await asyncio.sleep(0)
    return tasks


async def test_each_job_has_its_own_result_and_error(client):
    double = recording(calls := [], size=3, seconds=NEVER_S)

    @client.task(max_attempts=1)
    async def index(number: int) -> int:
        return await double(number)

    jobs = await index.enqueue_many([(n,) for n in (1, 2, -3, 4, 5, 6)])
    await client.start([("default", 6)])
    ended = [await client.wait_job(job, 60) for job in jobs]
    assert [job.result for job in ended] == [2, 4, None, 8, 10, 12]
    assert ended[2].errors[0]["kind"] == "KeyError"
    assert list(map(len, calls)) == [3, 3]


async def test_batch_that_is_not_full_is_sent_after_its_time():
    double = recording(calls := [], size=2, seconds=0.01)
    assert await asyncio.gather(*map(double, (1, 2, 3))) == [2, 4, 6]
    assert calls == [[1, 2], [3]]


@pytest.mark.parametrize(
    ("outcome", "error"),
    [(OSError(), OSError), ([1], ValueError), ([1, 2, 3], ValueError), ("ab", ValueError)],
)
async def test_error_or_wrong_list_fails_every_caller(outcome, error):
    @awa.batched(size=2, seconds=NEVER_S)
    async def send(values):
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    raised = await asyncio.gather(send(1), send(2), return_exceptions=True)
    assert list(map(type, raised)) == [error, error]


async def test_cancelled_caller_leaves_its_batch():
    double = recording(calls := [], size=3, seconds=NEVER_S)
    first, second = await waiting(double, 1, 2)
    first.cancel()
    assert await asyncio.gather(second, double(3), double(4)) == [4, 6, 8]
    assert calls == [[2, 3, 4]]


async def test_cancelled_job_leaves_before_its_grace_period_ends(database_url):
    double, running = recording(calls := [], size=2, seconds=NEVER_S), []
    async with awa.AsyncClient(database_url, settings=awa.Settings(cancel_grace_s=600)) as client:

        @client.task
        async def index(job: awa.Job, number: int) -> int:
            running.append(job)
            return await double(number)

        await client.start(["default"])
        job = await index.enqueue(1)
        await eventually(lambda: running)
        await client.cancel(job.id)
        await eventually(running[0].is_cancelled)
        for other in await index.enqueue_many([(2,), (3,)]):
            await client.result(other, 60)
    assert list(map(sorted, calls)) == [[2, 3]]


async def test_call_goes_on_until_its_last_caller_has_left():
    began, ended = asyncio.Event(), asyncio.Event()

    @awa.batched(size=2, seconds=NEVER_S)
    async def hang(values):
        began.set()
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    tasks = await waiting(hang, 1, 2)
    await began.wait()
    for task in tasks:
        assert not ended.is_set()
        task.cancel()
        await asyncio.wait([task])
    assert ended.is_set()


async def test_shutdown_leaves_no_timer_and_few_slots_warn_once(client, caplog, monkeypatch):
    double, running, timers = recording(calls := [], size=5, seconds=NEVER_S), [], []
    loop = asyncio.get_running_loop()
    call_later = loop.call_later

    def noting(delay_s, *args, **options):
        timer = call_later(delay_s, *args, **options)
        timers.extend([timer] * (delay_s == NEVER_S))
        return timer

    monkeypatch.setattr(loop, "call_later", noting)

    @client.task
    async def index(number: int) -> int:
        running.append(number)
        return await double(number)

    await index.enqueue_many([(1,), (2,)])
    await client.start([("default", 2)], roles=["worker"])
    await eventually(lambda: len(running) == 2)
    assert await client.shutdown(0) == 2
    assert ([timer.cancelled() for timer in timers], calls) == ([True], [])
    assert caplog.text.count("--queue default=5") == 1


async def test_call_has_no_context_of_a_job_and_tests_do_not_wait(client):
    @awa.batched(size=100, seconds=NEVER_S)
    async def look(values):
        with pytest.raises(awa.Conflict):
            awa.current_job()
        return [tenant.get() or "nobody"]

    @client.task
    async def index() -> str:
        tenant.set("acme")
        return await look(1)

    await index.enqueue()
    assert [ran.returned for ran in await drain(client, reraise=True)] == ["nobody"]


@pytest.mark.parametrize(
    "wrong", [{"size": 0}, {"size": True}, {"seconds": -1}, {"seconds": "1"}], ids=str
)
def test_invalid_options_are_refused(wrong):
    with pytest.raises(awa.ValidationError, match=next(iter(wrong))):
        awa.batched(**{"size": 2, "seconds": 1} | wrong)


def test_synchronous_function_is_refused():
    with pytest.raises(awa.ValidationError, match="async def"):
        awa.batched(size=2, seconds=1)(lambda values: values)


class Index:
    async def method(self, values): ...
    async def with_default(self, values=()): ...
    async def __call__(self, values): ...

    @classmethod
    async def of_class(cls, values): ...

    @staticmethod
    async def static(values, limit=1): ...

    @staticmethod
    async def needs_more(values, limit): ...


@pytest.mark.parametrize("function", [Index().method, Index(), Index.of_class, Index.static])
async def test_function_that_returns_none_completes_every_caller(function):
    send = awa.batched(size=2, seconds=NEVER_S)(function)
    assert await asyncio.gather(send(1), send(2)) == [None, None]


@pytest.mark.parametrize(
    ("function", "reason"),
    [
        (Index.method, "unbound method"),
        (Index.with_default, "unbound method"),
        (Index.of_class.__func__, "unbound method"),
        (Index.needs_more, "limit"),
    ],
)
def test_function_that_needs_more_than_the_values_is_refused(function, reason):
    with pytest.raises(awa.ValidationError, match=reason):
        awa.batched(size=2, seconds=1)(function)
