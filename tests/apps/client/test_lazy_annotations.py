"""An application's annotations may name what it imports only for type checkers."""

from dataclasses import dataclass
from types import ModuleType
from typing import TYPE_CHECKING

import pytest

import awa
from awa.contrib.celery.internals.transport import parameters_of
from awa.testing import run_job

if TYPE_CHECKING:
    from decimal import Decimal as Hidden

    from awa import Transaction


@pytest.fixture
def offline():
    return awa.AsyncClient()


async def test_middleware(offline):
    seen = []

    @offline.middleware
    def note(job: Hidden, call_next: Hidden):
        seen.append(call_next(job))

    @offline.task
    def answer():
        return 42

    await run_job(offline, answer.draft())
    assert seen == [42]


def test_lifespan(offline):
    def resources() -> Hidden:
        yield

    assert offline.lifespan(resources) is resources


async def test_backoff(offline):
    def delay(attempt: int, error: Hidden) -> float:
        return 7

    @offline.task(backoff=delay)
    def answer():
        return 42

    assert (await run_job(offline, answer.draft())).returned == 42


async def test_batched_function():
    @awa.batched(size=1, seconds=1)
    async def double_all(values: list[Hidden]) -> list[int]:
        return [2 * value for value in values]

    assert await double_all(21) == 42


async def test_step(offline):
    def double(value: Hidden) -> int:
        return 2 * value

    @offline.workflow
    async def flow():
        return await awa.step(double, 21)

    assert (await run_job(offline, flow.draft())).returned == 42


async def test_step_whose_result_has_such_a_type_is_refused_with_its_name(offline):
    def price() -> Hidden:
        raise AssertionError("it must not run")

    @offline.workflow
    async def flow():
        return await awa.step(price)

    with pytest.raises(awa.AwaError, match=r"return annotation can't be resolved.*Hidden"):
        await run_job(offline, flow.draft())


async def test_child_whose_result_has_such_a_type_is_refused_with_its_name(offline):
    @offline.task
    def price() -> Hidden: ...

    @offline.workflow
    async def flow():
        return await price.run()

    with pytest.raises(awa.AwaError, match=r"can't be resolved.*Hidden"):
        await run_job(offline, flow.draft())


def test_celery_task():
    def send(to: Hidden): ...

    assert parameters_of(send).names == ["to"]


async def test_step_with_such_a_transaction_is_refused(offline):
    async def mark_paid(tx: Transaction, order: int) -> None: ...

    @offline.workflow
    async def flow():
        await awa.step(mark_paid, 7)

    with pytest.raises(awa.WorkflowError, match="TYPE_CHECKING"):
        await run_job(offline, flow.draft())


async def test_step_may_have_such_a_type_of_its_own_named_transaction(offline):
    async def book(payment: Transaction) -> int:
        return payment

    @offline.workflow
    async def flow():
        return await awa.step(book, 7)

    assert (await run_job(offline, flow.draft())).returned == 7


async def test_argument_with_a_field_of_such_a_type_is_refused_with_the_remedy(offline):
    @dataclass
    class Order:
        total: Hidden

    @offline.task
    async def bill(order: Order): ...

    with pytest.raises(awa.ValidationError, match=r"Hidden.*TYPE_CHECKING"):
        await run_job(offline, bill.draft(Order(1)))


async def test_only_parameter_may_name_a_class_of_a_module_that_is_still_loading(offline):
    models = ModuleType("models")

    @offline.task
    def ship(order: models.Order):
        return order

    models.Order = int
    assert (await run_job(offline, ship.draft(7))).returned == 7
