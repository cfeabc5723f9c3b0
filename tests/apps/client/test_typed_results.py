"""`task.result` returns the type that the task declares."""

from dataclasses import dataclass
from decimal import Decimal

import pydantic
import pytest

import awa
from awa.testing import drain, drain_sync, eager


@dataclass
class Invoice:
    total: Decimal


def bill(total: int) -> Invoice | awa.Snooze:
    return Invoice(Decimal(total))


async def test_results_of_tasks_and_workflows_have_their_type(client):
    task = client.task(bill)

    @client.workflow
    async def bill_all() -> list[Invoice]:
        return [await task.run(2)]

    job, workflow = await task.enqueue(1), await bill_all.enqueue()
    await drain(client)
    assert await task.result(job) == task.result_sync(job.id) == Invoice(Decimal(1))
    assert await bill_all.result(workflow.id) == [Invoice(Decimal(2))]
    assert await client.result(job) == {"total": "1"}


def test_result_without_an_annotation_keeps_its_classes(database_url):
    with awa.Client(database_url) as client:

        @client.task
        def untyped():
            return [bill(1), 2**70]

        job = untyped.enqueue_sync()
        drain_sync(client)
        assert untyped.result_sync(job) == [bill(1), 2**70]
        assert client.result(job) == [{"total": "1"}, 2**70]


async def test_other_kind_is_refused_before_its_job_ends(client):
    task = client.task(bill, aliases=["former"])
    other = await client.insert({}, kind="other")
    for job in (other, other.id):
        with pytest.raises(awa.ValidationError, match="kind other"):
            await task.result(job)
    former = await client.cancel(await client.insert({"total": 1}, kind="former"))
    with pytest.raises(awa.JobFailed):
        await task.result(former)
    with pytest.raises(awa.NotFound):
        await task.result(former.id + 1000)


@pytest.mark.parametrize("stored", [None, {"total": "a secret"}])
async def test_result_that_does_not_fit_is_an_error(client, stored):
    @client.task
    def changed() -> Invoice:
        return stored

    with eager(client), pytest.raises(awa.ValidationError, match="valid Invoice") as raised:
        changed.result_sync((await changed.enqueue()).id)
    assert "secret" not in str(raised.value)


async def test_result_sync_does_not_block_the_worker(client):
    task = client.task(bill)
    await client.start(["default"], roles=["worker"])
    job = await task.enqueue(1)
    assert await task.result(job) == task.result_sync(job)
    with pytest.raises(awa.Conflict, match="event loop"):
        task.result_sync(await task.options(delay=3600).enqueue(1))


class Line(pydantic.BaseModel, extra="forbid"):
    net: int
    remark: str = None

    @pydantic.computed_field
    def gross(self) -> int:
        return 2 * self.net


async def test_model_that_rejects_its_own_json_is_read_without_losing_values(client):
    returned = [Line(net=1)]

    @client.task
    def lines() -> list[Line] | int:
        return returned

    with eager(client):
        assert await lines.result(await lines.enqueue()) == returned
        for wrong in ({"remark": 7}, {"unknown": 1}):
            returned = [{"net": 1} | wrong]
            with pytest.raises(awa.ValidationError):
                await lines.result(await lines.enqueue())


class Tax(pydantic.BaseModel):
    vat: int = pydantic.Field(0, serialization_alias="VAT")

    @pydantic.computed_field(alias="isFree")
    def is_free(self) -> bool:
        return not self.vat


async def test_value_under_a_write_only_alias_is_not_replaced_by_its_default(client):
    returned = [Tax(vat=19)]

    @client.task
    def taxes() -> list[Tax]:
        return returned

    with eager(client):
        with pytest.raises(awa.ValidationError, match="vat"):
            await taxes.result(await taxes.enqueue())
        returned = [{"isFree": True, "removed": 1}]
        assert await taxes.result(await taxes.enqueue()) == [Tax()]


async def test_job_of_an_earlier_eager_block_never_gets_another_result(client):
    task = client.task(bill)
    with eager(client):
        earlier = await task.enqueue(1)
    with eager(client):
        await task.enqueue(2)
        with pytest.raises(awa.NotFound):
            await task.result(earlier)
