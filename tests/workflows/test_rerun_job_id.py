"""The copy of a workflow whose kept calls have received the original's `job.id`."""

from functools import partial
from uuid import NAMESPACE_OID, uuid5

import pytest

import awa
from awa.testing import drain
from awa.workflows.checking.check import Report, check
from tests.batch.kit import delete_ended
from tests.workflows.reruns import complete, open_orders, rerun


@pytest.fixture
async def shop(database_url, conn):
    async with open_orders(database_url, conn) as shop:
        yield shop


def echo(key: object) -> str:
    return str(getattr(key, "id", key))


CALLS = {
    "child": lambda shop, job: shop.pay.run(job.id),
    "fan-out": lambda shop, job: awa.gather(shop.pay.run(job.id + n) for n in range(3)),
    "child workflow": lambda shop, job: shop.order.run(1, f"order-{job.id}"),
    "hash": lambda _, job: awa.step(echo, uuid5(NAMESPACE_OID, str(job.id))),
    "job": lambda _, job: awa.step(echo, job),
    "idempotency key": lambda _, job: awa.step(echo, job.idempotency_key),
    "key in a name": lambda _, job: awa.step.options(name=f"pay-{job.idempotency_key}")(
        echo, job.id
    ),
    "partial": lambda _, job: awa.step(partial(echo, job.id)),
    "closure": lambda _, job: awa.step(lambda key=job.id: key),
    "race": lambda shop, job: awa.first(shop.pay.run(job.id), awa.receive(f"stop-{job.id}")),
    "named step": lambda _, job: awa.step.options(name=f"pay-{job.id}")(echo, job.id),
    "named fan-out": lambda shop, job: awa.gather(
        shop.pay.options(step=f"pay-{job.id}").run(n) for n in range(2)
    ),
}


@pytest.mark.parametrize("call", CALLS)
async def test_kept_call_has_its_result_and_the_repeated_step_gets_the_new_id(shop, call):
    async def body():
        job = awa.current_job()
        return [await CALLS[call](shop, job), await shop.invoice.run(job.id)]

    kept, _ = await shop.client.result(await complete(shop, body), timeout=0)
    _, copy = await rerun(shop)
    assert (await shop.result(copy), shop.ran) == ([kept, f"invoice {copy}"], ["invoice"])


async def test_signals_and_on_cancel_with_the_id_are_kept(shop):
    async def body():
        own = awa.current_job().id
        await awa.on_cancel(shop.pay.draft(own))
        payloads = []
        for _ in range(2):
            await shop.client.signal(own, f"paid-{own}", own)
            payloads.append(await awa.receive(f"paid-{own}"))
            await shop.invoice.run()
        return payloads

    original = await complete(shop, body)
    _, copy = await rerun(shop)
    assert await shop.result(copy) == [original, copy]


async def test_copies_of_copies_keep_the_calls_of_each_deleted_original(shop):
    async def body():
        return [await shop.pay.run(awa.current_job().id) for _ in range(4)]

    ids = [await complete(shop, body)]
    for number in (2, 3, 4):
        _, copy = await rerun(shop, f"pay#{number}")
        await delete_ended(shop.conn, ids[-1:])
        ids.append(copy)
        paid = await shop.result(copy)
    assert paid == [f"pay {job_id}" for job_id in ids]


async def test_check_and_worker_still_notice_a_call_that_a_deploy_has_added(shop):
    fees = []

    async def body():
        for fee in (*fees, 0):
            await shop.pay.run(awa.current_job().id + fee)
        await shop.invoice.run()

    async def unfit():
        report = Report()
        batches = check(shop.client.connection, shop.client.tasks, [copy], report)
        assert [size async for size in batches] == [1]
        return report.unfit

    await complete(shop, body)
    _, copy = await rerun(shop)
    assert await unfit() == 0
    fees.append(100)
    assert await unfit() == 1
    ran = await drain(shop.client)
    assert (type(ran[0].exception), shop.ran) == (awa.WorkflowChanged, [])


async def test_copies_of_copies_keep_the_idempotency_key_of_each_deleted_original(shop):
    async def body():
        return [await awa.step(echo, awa.current_job().idempotency_key) for _ in range(3)]

    jobs = [await shop.client.get_job(await complete(shop, body))]
    for number in (2, 3):
        _, copy = await rerun(shop, f"echo#{number}")
        await delete_ended(shop.conn, [jobs[-1].id])
        jobs.append(await shop.client.get_job(copy))
        keys = await shop.result(copy)
    assert keys == [job.idempotency_key for job in jobs]
    assert len(set(keys)) == 3
