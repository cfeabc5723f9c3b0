"""The children of a workflow inherit its context."""

import pytest

import awa
from awa.core import context
from awa.testing import drain
from tests.workflows.reruns import open_orders, rerun

pytestmark = pytest.mark.storage

ACME = {"tenant": "acme", "user": "ada", "token": "hunter2222"}


@pytest.fixture
async def shop(database_url, conn):
    async with open_orders(database_url, conn) as shop:
        yield shop


async def for_acme(workflow, *args):
    """Enqueue with a hook that the worker doesn't have."""
    hook = awa.before_enqueue(lambda: ACME)
    try:
        return (await workflow.enqueue(*args)).id
    finally:
        context.hooks.remove(hook)


async def contexts(shop, kind):
    return [(await shop.client.get_job(job_id)).context for job_id in await shop.ids(kind)]


async def test_children_of_child_workflows_inherit_the_context(shop):
    await shop.result(await for_acme(shop.season, 2))
    await shop.result((await shop.order.enqueue(1)).id)
    assert await contexts(shop, "charge") == [ACME] * 4 + [{}]


async def test_value_of_a_hook_takes_precedence(shop, monkeypatch):
    job = await for_acme(shop.order, 1)
    monkeypatch.setattr(context, "hooks", [lambda: {"user": "worker", "host": "a"}])
    await shop.result(job)
    assert await contexts(shop, "charge") == [ACME | {"user": "worker", "host": "a"}]


async def test_hook_without_a_value_keeps_the_inherited_one(shop, monkeypatch):
    job = await for_acme(shop.order, 1)
    monkeypatch.setattr(context, "hooks", [lambda: {"tenant": None, "host": None}])
    await shop.result(job)
    assert await contexts(shop, "charge") == [ACME | {"host": None}]


async def test_follow_up_inherits_the_context_in_a_worker_without_hooks(shop):
    @shop.client.task(on_completed=lambda job: shop.mail.draft())
    async def ship() -> None: ...

    await shop.result(await for_acme(ship))
    assert await contexts(shop, "mail") == [ACME]


async def test_context_survives_continue_as_new(shop):
    @shop.client.workflow
    async def loop(rounds: int) -> None:
        await shop.pay.run()
        if rounds > 1:
            await awa.continue_as_new(rounds - 1)

    await shop.result(await for_acme(loop, 2))
    assert await contexts(shop, "pay") == [ACME] * 2


async def test_children_of_reruns_inherit_the_context(shop):
    @shop.client.workflow(kind="flow")
    async def flow() -> None:
        await shop.pay.run()
        await shop.invoice.run()

    job = await for_acme(flow)
    await shop.result(job)
    await shop.result((await rerun(shop))[1])
    await shop.operate("rerun", {"ids": [job]})
    await drain(shop.client)
    assert await contexts(shop, "invoice") == [ACME] * 3


async def test_on_cancel_job_inherits_the_context(shop):
    @shop.client.workflow
    async def booking() -> None:
        await awa.on_cancel(shop.mail.draft())
        await shop.pay.run()

    job = await for_acme(booking)
    await drain(shop.client, "default")
    await shop.client.cancel(job)
    await shop.lead()
    assert await contexts(shop, "mail") == [ACME]


async def test_workflow_replays_calls_that_were_recorded_without_the_context(shop, monkeypatch):
    @shop.client.workflow
    async def booking() -> None:
        await awa.on_cancel(shop.mail.draft())
        await shop.pay.run(1)
        await shop.pay.run(2)

    job = await for_acme(booking)
    with monkeypatch.context() as older:
        older.setattr("awa.workflows.calls.children.with_scope", lambda own, *_, **__: own)
        await drain(shop.client, "default")
    await shop.result(job)
    assert await contexts(shop, "pay") == [{}, ACME]


@pytest.mark.server
async def test_inherited_secret_is_hidden(shop, api):
    await shop.result(await for_acme(shop.order, 1))
    (child,) = await shop.ids("charge")
    for path in (f"/jobs/{child}", f"/api/jobs/{child}"):
        text = (await api.get(path)).text
        assert "acme" in text
        assert ACME["token"] not in text
