"""Any attempt can have a time limit: its job's, its task's or its client's."""

import asyncio
import functools
import math
import threading
from datetime import timedelta

import pytest

import awa
from awa import testing
from awa.core.options import TIMEOUT_KEY
from tests.fixtures.process_tasks import act
from tests.fixtures.waiting import eventually

SHORT_S = 0.05


@pytest.fixture
def may_end():
    """Handlers hang in their thread until this is set."""
    event = threading.Event()
    yield event
    event.set()


async def hang() -> None:
    await asyncio.Event().wait()


async def last_error(client, job):
    return (await client.wait_job(job, timeout=60)).errors[-1]


async def test_thread_fails_on_time_and_keeps_its_slot(client, may_end, worker_of):
    stops, events = [], asyncio.Queue()
    client.on("failed")(events.put)

    @client.task
    async def tidy() -> None: ...

    @client.task(timeout=0.2, max_attempts=1, on_failed=lambda job: tidy.draft())
    def call_server(job: awa.Job) -> str:
        may_end.wait(120)
        stops.append(job.should_stop())
        return "too late"

    job = await call_server.enqueue()
    await client.start([("default", 1)], roles=["worker"])
    error = await last_error(client, job)
    assert (error["kind"], error["still_running"]) == ("TimeoutError", True)
    line = call_server.__wrapped__.__code__.co_firstlineno + 2
    assert error["error"].endswith(f"test_timeouts.py:{line} in call_server")
    assert isinstance((await events.get()).exception, TimeoutError)
    await eventually(lambda: worker_of(client).status().lost == 1)
    assert stops == []
    may_end.set()
    (follow_up,) = await client.list_jobs(kind="tidy")
    await client.result(follow_up)
    assert stops == [True]
    assert (await client.get_job(job.id)).state == "failed"


async def test_log_says_when_the_thread_has_ended(client, may_end, caplog):
    @client.task(timeout=SHORT_S, max_attempts=1)
    def call_server() -> None:
        may_end.wait(120)

    job = await call_server.enqueue()
    await client.start(["default"], roles=["worker"])
    await last_error(client, job)
    ended = f"the thread of job {job.id} of kind call_server has ended"
    assert ended not in caplog.text
    may_end.set()
    await eventually(lambda: ended in caplog.text)


async def test_infinite_limit_exempts_a_task():
    async def sleep() -> None:
        await asyncio.sleep(2 * SHORT_S)

    def block() -> None:
        threading.Event().wait(2 * SHORT_S)

    for client, options in (
        (awa.AsyncClient(task_timeout=SHORT_S), {"timeout": math.inf}),
        (awa.AsyncClient(task_timeout=math.inf), {}),
    ):
        for handler in (sleep, block):
            ran = await testing.run_job(client, client.task(**options)(handler).draft())
            assert ran.outcome == "completed"


async def test_retry_runs_beside_the_thread(client, may_end):
    @client.task(timeout=0.5, backoff=0)
    def call_server(job: awa.Job) -> int:
        if job.attempt == 1:
            may_end.wait(120)
        return job.attempt

    await client.start([("default", 2)])
    assert await client.result(await call_server.enqueue(), timeout=60) > 1


async def test_autoretry_for_applies_to_the_timeout_of_a_thread(client, may_end):
    task = client.task(kind="k", timeout=SHORT_S, autoretry_for=[KeyError])(
        lambda: may_end.wait(120)
    )
    await client.start(["default"], roles=["worker"])
    ended = await client.wait_job(await task.enqueue(), timeout=60)
    assert (ended.state, ended.attempt) == ("failed", 1)


async def test_shorter_deadline_of_the_queue_applies(client, may_end):
    task = client.task(kind="k", timeout=3600, max_attempts=1)(lambda: may_end.wait(120))
    await client.start([{"queue": "default", "deadline_seconds": 0.2}], roles=["worker"])
    assert (await last_error(client, await task.enqueue()))["kind"] == "DeadlineExceeded"


@pytest.mark.parametrize("waits_in", ["thread", "to_thread"])
@pytest.mark.parametrize("order", [{}, {"sequential": "continue"}])
async def test_key_waits_for_the_handler(client, world, may_end, waits_in, order):
    writes = []

    def thread(plan: str) -> None:
        if plan == "trial":
            may_end.wait(120)
        writes.append(plan)

    async def to_thread(plan: str) -> None:
        await asyncio.to_thread(thread, plan)

    handler = {"thread": thread, "to_thread": to_thread}[waits_in]
    task = client.task(handler, concurrency_key="account", max_attempts=1, **order)
    first, second = await task.options(timeout=0.2).enqueue("trial"), await task.enqueue("pro")
    await client.start(["default"], roles=["worker"])
    assert (await last_error(client, first))["kind"] == "TimeoutError"
    await world.admit()
    assert await world.fetch("SELECT job_id FROM awa.parked_jobs") == (second.id,)
    may_end.set()
    await client.result(second, timeout=60)
    assert writes == ["trial", "pro"]


async def test_workflow_waits_for_the_thread_of_its_failed_child(client, world, may_end):
    writes = []

    @client.task(max_attempts=1)
    def charge() -> None:
        may_end.wait(120)
        writes.append("charge")

    @client.workflow
    async def order() -> None:
        try:
            await charge.options(timeout=SHORT_S).run()
        except awa.ChildFailed:
            await awa.step(refund)

    def refund() -> None:
        writes.append("refund")

    job = await order.enqueue()
    await client.start(["default"])
    outlasting = "SELECT count(*) FROM awa.workflow_chores WHERE action = 'outlast'"

    async def is_waiting():
        return await world.fetch(outlasting) == (1,)

    await eventually(is_waiting)
    may_end.set()
    await client.result(job, timeout=60)
    assert writes == ["charge", "refund"]


async def test_middleware_decides_about_a_sequential_job_whose_thread_goes_on(client, may_end):
    @client.middleware
    async def never_charge_twice(job, call_next):
        try:
            return await call_next(job)
        except TimeoutError:
            asyncio.get_running_loop().call_soon(may_end.set)
            raise awa.TerminalError("the charge may have been made") from None

    @client.task(concurrency_key="account", sequential=True, timeout=0.2, backoff=0)
    async def charge() -> None:
        await asyncio.to_thread(may_end.wait, 120)

    await client.start(["default"])
    ended = await client.wait_job(await charge.enqueue(), timeout=60)
    assert (ended.state, [error["kind"] for error in ended.errors]) == ("failed", ["TerminalError"])


@pytest.mark.parametrize("in_worker", [True, False])
async def test_only_the_thread_that_an_async_handler_leaves_should_stop(client, may_end, in_worker):
    stops = []

    def call_server(job):
        may_end.wait(120)
        stops.append(job.should_stop())

    @client.task(timeout=0.2, max_attempts=1)
    async def fetch(job: awa.Job) -> None:
        try:
            await asyncio.to_thread(call_server, job)
        finally:
            stops.append(job.should_stop())  # a handler would snooze, as for a shutdown

    if in_worker:
        await client.start(["default"], roles=["worker"])
        await last_error(client, await fetch.enqueue())
    else:
        await testing.run_job(client, fetch, reraise=False)
    may_end.set()
    await eventually(lambda: len(stops) == 2)
    assert stops == [False, True]


async def test_async_handler_can_return_a_partial_result_after_a_long_cleanup(monkeypatch):
    loop = asyncio.get_running_loop()
    real_time = loop.time
    client = awa.AsyncClient()

    @client.task(timeout=SHORT_S)
    async def search() -> str:
        try:
            await hang()
        except asyncio.CancelledError:
            monkeypatch.setattr(loop, "time", lambda: real_time() + 3600)
            await asyncio.sleep(0.01)
        return "partial"

    assert (await testing.run_job(client, search)).returned == "partial"


async def test_limit_covers_the_coroutine_of_a_synchronous_wrapper():
    client = awa.AsyncClient()
    task = client.task(timeout=0.2)(functools.wraps(hang)(lambda: hang()))  # noqa: PLW0108
    with pytest.raises(TimeoutError, match=r"timeout of 0\.2 s"):
        await testing.run_job(client, task)


@pytest.mark.long
async def test_process_is_killed_at_the_timeout_of_its_job(client, monkeypatch):
    monkeypatch.setattr("awa.apps.worker.attempts.stacks.PROCESS_WAIT_S", 60)
    task = client.task(executor="process", timeout=3600, max_attempts=1)(act)
    await client.start(["default"], roles=["worker"])
    error = await last_error(client, await task.options(timeout=0.5).enqueue("hang"))
    assert error["error"].startswith("killed at its timeout of 0.5 s: ")
    assert error["error"].endswith(" in act")


@pytest.mark.parametrize(
    ("of_client", "of_task", "of_job", "expected"),
    [
        (0.01, None, None, 0.01),
        (0.01, 0.02, None, 0.02),
        (3600, 0.02, None, 0.02),
        (0.01, 0.02, timedelta(milliseconds=30), 0.03),
        (None, 3600, 0.03, 0.03),
    ],
)
@pytest.mark.parametrize("is_async", [True, False])
async def test_job_overrides_task_overrides_client(
    may_end, *, of_client, of_task, of_job, expected, is_async
):
    client = awa.AsyncClient(task_timeout=of_client)
    task = client.task(hang if is_async else lambda: may_end.wait(120), kind="k", timeout=of_task)
    with pytest.raises(TimeoutError, match=f"timeout of {expected} s"):
        await testing.run_job(client, task, timeout=of_job)


async def test_default_of_the_client_does_not_apply_to_workflows():
    client = awa.AsyncClient(task_timeout=1e-6)

    async def pause() -> str:
        await asyncio.sleep(0.01)
        return "done"

    @client.workflow
    async def flow() -> str:
        return await awa.step(pause)

    assert (await testing.run_job(client, flow)).returned == "done"
    with pytest.raises(TimeoutError):
        await testing.run_job(client, flow, timeout=1e-6)


@pytest.mark.parametrize("make", [awa.AsyncClient, awa.Client, awa.Fleet])
def test_every_client_takes_a_default(make):
    client = make(task_timeout=timedelta(minutes=1))
    assert getattr(client, "aio", client).tasks.timeout_s == 60
    with pytest.raises(awa.ValidationError, match="task_timeout"):
        make(task_timeout=0)


@pytest.mark.parametrize("given", [0, -1, True, float("nan"), float("inf"), "soon", [1]])
def test_invalid_limit_is_refused(given):
    with pytest.raises(awa.ValidationError, match="timeout"):
        awa.AsyncClient().task(hang).options(timeout=given)


@pytest.mark.parametrize("order", [{}, {"sequential": "continue"}])
async def test_drain_applies_the_limit_and_keeps_the_key(client, order):
    writes = []

    @client.task(concurrency_key="account", max_attempts=1, **order)
    def set_plan(job: awa.Job, plan: str) -> None:
        while plan == "trial" and not job.should_stop():
            threading.Event().wait(0.2)
        writes.append(plan)

    await set_plan.options(timeout=SHORT_S).enqueue("trial")
    await set_plan.enqueue("pro")
    first, second = await testing.drain(client, reraise=False)
    assert (first.job.state, second.job.state) == ("failed", "completed")
    assert isinstance(first.exception, TimeoutError)
    assert writes == ["trial", "pro"]


def test_eager_mode_applies_the_limit_in_the_thread_of_the_test():
    client = awa.Client(task_timeout=SHORT_S)

    @client.task(kind="tidy", timeout=60)
    def tidy() -> None: ...

    @client.task(max_attempts=2, on_failed=lambda job: tidy.draft())
    def poll(job: awa.Job) -> str:
        while not job.should_stop():
            threading.Event().wait(0.01)
        return "too late"

    with testing.eager(client, reraise=False) as ran:
        assert poll.enqueue_sync().state == "failed"
    assert [(one.job.kind, one.outcome, one.returned) for one in ran] == [
        ("poll", "retried", None),
        ("poll", "retried", None),
        ("tidy", "completed", None),
    ]


async def test_every_way_to_enqueue_stores_the_limit(client, api):
    task = client.task(hang, timeout=5)
    await task.options(timeout=90).enqueue_many([(), ()])
    await client.insert({}, kind="hang", timeout=timedelta(seconds=90))
    await client.insert_many([awa.Draft({}, kind="hang", timeout=90)])
    async with client.connection() as conn:
        await awa.bridge.insert_job(conn, task.draft(), timeout=90)
    for given in (90, "90s"):
        (await api.post("/api/jobs", json={"kind": "k", "timeout": given})).raise_for_status()
    await client.set_cron_job("python", "@yearly", task, timeout=90)
    schedule = {"cron_expr": "@yearly", "kind": "k", "timeout": 90}
    assert (await api.put("/api/cron/http", json=schedule)).json()["timeout"] == 90
    for name in ("python", "http"):
        await client.trigger_cron_job(name)
    assert [job.metadata[TIMEOUT_KEY] for job in await client.list_jobs()] == [90] * 9
    assert (await task.enqueue()).metadata == {}  # so that a deploy can change the task's limit


def test_command_line_takes_a_duration(awa, rows):
    awa("enqueue", "--kind", "k", "--timeout", "5m")
    assert rows("SELECT metadata FROM awa.jobs") == [({TIMEOUT_KEY: 300},)]


async def test_retry_and_rerun_keep_the_limit(client):
    seen = []

    @client.task(max_attempts=1)
    async def note(job: awa.Job) -> None:
        seen.append(job.metadata[TIMEOUT_KEY])
        if len(seen) == 1:
            raise KeyError

    job = await note.options(timeout=90).enqueue()
    await testing.drain(client, reraise=False)
    await client.retry(job)
    await testing.drain(client)
    await client.bulk.rerun(filter={"ids": [job.id]})
    await testing.drain(client)
    assert seen == [90, 90, 90]


async def test_replacement_brings_its_own_limit(client):
    task = client.task(hang, unique_opts={"on_conflict": "replace"})
    job = await task.options(timeout=5).enqueue()
    await task.options(timeout=90).enqueue()
    assert (await client.get_job(job.id)).metadata == {TIMEOUT_KEY: 90}
    await task.enqueue()
    assert (await client.get_job(job.id)).metadata == {}


async def test_metadata_of_the_application_is_no_limit():
    client = awa.AsyncClient()

    @client.task
    async def pause() -> None:
        await asyncio.sleep(0.01)

    ran = await testing.run_job(client, pause, metadata={"timeout": 1e-6})
    assert ran.outcome == "completed"


async def test_invalid_limit_from_sql_fails_the_job_until_it_is_retried(client, conn):
    client.task(kind="k")(lambda: None)
    await conn.execute("""SELECT awa.enqueue('k', metadata => '{"_awa_timeout": []}')""")
    (ran,) = await testing.drain(client, reraise=False)
    assert (ran.job.state, "_awa_timeout" in ran.error["error"]) == ("failed", True)
    await client.retry(ran.job)
    assert [ran.job.state for ran in await testing.drain(client)] == ["completed"]


@pytest.mark.parametrize("is_async", [True, False])
async def test_limit_applies_in_a_deleted_folder(client, may_end, is_async, tmp_path, monkeypatch):
    handler = hang if is_async else lambda: may_end.wait(120)
    task = client.task(handler, kind="k", timeout=SHORT_S, max_attempts=1)
    await client.start(["default"], roles=["worker"])
    release = tmp_path / "release"
    release.mkdir()
    with monkeypatch.context() as patch:
        patch.chdir(release)
        release.rmdir()
        ended = await client.wait_job(await task.enqueue(), timeout=20)
    assert ended.errors[-1]["kind"] == "TimeoutError"
