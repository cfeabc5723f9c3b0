"""An application's annotations may name what it imports only for type checkers."""

from typing import TYPE_CHECKING

import pytest

import awa
from awa.contrib.celery.internals.transport import parameters_of
from awa.testing import run_job

if TYPE_CHECKING:
    from decimal import Decimal as Hidden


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
