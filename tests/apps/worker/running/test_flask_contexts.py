"""Jobs don't share an application context of Flask that was pushed before the worker started."""

import threading

import pytest
from flask import Flask, g

import awa
from awa.testing import eager


def in_thread() -> int:
    g.jobs = g.get("jobs", 0) + 1
    return g.jobs


async def on_loop() -> int:
    return in_thread()


async def of_tenant(job, call_next):
    g.tenant = "acme"
    return await call_next(job)


@pytest.fixture
def app():
    return Flask(__name__)


@pytest.fixture
def run_twice(client, app):
    async def run(handler):
        task = client.task(handler, max_attempts=1)
        jobs = [await task.enqueue(), await task.enqueue()]
        with app.app_context():
            await client.start([("default", 2)], roles=["worker"])
            return [await client.result(job, 60) for job in jobs]

    return run


@pytest.mark.parametrize("handler", [in_thread, on_loop])
@pytest.mark.parametrize("middleware", [None, of_tenant])
async def test_each_job_has_its_own_context(client, run_twice, handler, middleware):
    if middleware:
        client.middleware(middleware)
    assert await run_twice(handler) == [1, 1]


async def test_thread_sees_what_async_middleware_has_set(client, run_twice):
    def tenant() -> str:
        return g.tenant

    client.middleware(of_tenant)
    assert await run_twice(tenant) == ["acme", "acme"]


async def test_context_ends_in_the_thread_of_its_handler(app, run_twice):
    ended_in = []
    app.teardown_appcontext(lambda _: ended_in.append(threading.get_ident()))

    def thread() -> int:
        return threading.get_ident()

    assert sorted(await run_twice(thread)) == sorted(ended_in[:2])


@pytest.mark.parametrize("is_async", [True, False])
@pytest.mark.parametrize("middleware", [None, of_tenant])
async def test_job_may_leave_a_context_that_it_has_pushed(client, run_twice, is_async, middleware):
    def pushes() -> int:
        Flask("of_the_job").app_context().push()
        return in_thread()

    async def pushes_on_loop() -> int:
        return pushes()

    if middleware:
        client.middleware(middleware)
    assert await run_twice(pushes_on_loop if is_async else pushes) == [1, 1]


async def test_eager_job_uses_the_context_of_its_test(client, app):
    task = client.task(in_thread)
    with app.app_context(), eager(client):
        await task.enqueue()
        assert g.jobs == 1


@pytest.mark.parametrize("step", [in_thread, on_loop])
async def test_steps_share_a_context_only_if_they_run_one_after_the_other(client, app, step):
    @client.workflow(max_attempts=1)
    async def flow() -> list[int]:
        in_turn = [await awa.step(step), await awa.step(step)]
        return [*in_turn, *await awa.gather(awa.step(step), awa.step(step))]

    with app.app_context():
        await client.start(["default"], roles=["worker"])
        assert await client.result(await flow.enqueue(), 60) == [1, 2, 3, 3]


async def test_concurrent_steps_see_the_values_of_their_job_and_leave_them_open(client, app):
    closed = []
    app.teardown_appcontext(lambda _: closed.append(g.pop("tenant", None)))
    client.middleware(of_tenant)

    def tenant() -> str:
        return g.tenant

    @client.workflow(max_attempts=1)
    async def flow() -> list[str]:
        return list(await awa.gather(awa.step(tenant), awa.step(tenant)))

    with app.app_context():
        await client.start(["default"], roles=["worker"])
        assert await client.result(await flow.enqueue(), 60) == ["acme", "acme"]
        assert closed == [None, None, "acme"]
