"""Queues share the slots of a worker by weight and may use those that others do not need."""

import asyncio
from collections import Counter
from dataclasses import dataclass

import pytest

import awa
from awa.apps.worker.claiming.slots import SharedSlots, Slots, divide
from awa.apps.worker.support.options import QueueOptions, queue_options
from tests.fixtures.waiting import eventually


@dataclass
class Work:
    how: str = "slow"


def take(slots: Slots, jobs: int) -> int:
    """Claim jobs, at most as many as there is room for."""
    slots.wants = True
    got = min(slots.room, jobs)
    slots.take(got)
    slots.wants = got < jobs
    return got


def test_queue_uses_all_slots_while_the_others_are_idle() -> None:
    shared = SharedSlots(10)
    busy, _idle = Slots(10, shared), Slots(10, shared)
    assert take(busy, 50) == 10


def test_queue_gets_its_share_when_slots_become_free() -> None:
    shared = SharedSlots(10)
    first, second = Slots(10, shared), Slots(10, shared, weight=4)
    take(first, 50)
    assert take(second, 50) == 0
    for _ in range(8):
        first.free()
        assert take(first, 50) == 0
        assert take(second, 50) == 1
    assert (first.taken, second.taken) == (2, 8)
    # Now both have their share.
    first.free()
    assert take(second, 50) == 0
    assert take(first, 50) == 1


def test_busy_queues_use_the_slots_that_a_small_queue_does_not_need() -> None:
    shared = SharedSlots(12)
    small, *busy = (Slots(12, shared) for _ in range(3))
    assert take(small, 1) == 1
    while any(take(queue, 99) for queue in busy):
        pass
    assert sum(queue.taken for queue in busy) == 11


def test_busy_queues_share_slots_by_weight() -> None:
    shared = SharedSlots(12)
    queues = [Slots(12, shared, weight=weight) for weight in (1, 2, 3)]
    for queue in queues:
        queue.wants = True
    while any(take(queue, 99) for queue in queues):
        pass
    assert [queue.taken for queue in queues] == [2, 4, 6]


def test_every_queue_gets_a_slot_in_turn_if_there_are_more_queues_than_slots() -> None:
    shared = SharedSlots(2)
    queues = [Slots(2, shared) for _ in range(5)]
    for queue in queues:
        queue.wants = True
    served = [0] * 5
    for _ in range(40):
        for number, queue in enumerate(queues):
            if take(queue, 99):
                served[number] += 1
        for queue in queues:
            if queue.taken:
                queue.free()
                break
    assert min(served) > 0


def test_min_workers_of_a_queue_are_reserved() -> None:
    shared = SharedSlots(10)
    greedy, calm = Slots(10, shared), Slots(10, shared, least=3)
    assert take(greedy, 99) == 7
    assert take(calm, 99) == 3


def test_queue_uses_at_most_its_max_workers() -> None:
    shared = SharedSlots(10)
    bounded, other = Slots(2, shared, weight=100), Slots(10, shared)
    bounded.wants = other.wants = True
    assert take(bounded, 99) == 2
    assert take(other, 99) == 8


def test_slots_requested_by_a_claim_are_reserved_until_it_returns() -> None:
    shared = SharedSlots(10)
    first, second = Slots(10, shared), Slots(10, shared)
    first.ask(10)
    assert second.room == 0
    first.take(3)
    first.ask(0)
    assert second.room == 7


def test_shares_use_all_slots_and_respect_minimum_and_maximum() -> None:
    shared = SharedSlots(10)
    one, two, three = Slots(1, shared), Slots(10, shared, least=5), Slots(10, shared, weight=2)
    shares = divide(10, [one, two, three])
    assert shares == {one: 1.0, two: 5.0, three: 4.0}


async def test_queue_that_waits_for_room_wakes_when_another_frees_a_slot() -> None:
    shared = SharedSlots(2)
    holder, waiter = Slots(2, shared), Slots(2, shared)
    take(holder, 9)
    waiting = asyncio.create_task(waiter.wait_for_room(backlog=True))
    await asyncio.sleep(0)
    assert not waiting.done()
    holder.free()
    async with asyncio.timeout(60):
        await waiting
    assert waiter.room == 1
    assert not shared.waiting


@pytest.mark.parametrize(
    ("queues", "field", "expected"),
    [
        ([{"queue": "a", "min_workers": 6}, {"queue": "b", "min_workers": 5}], "queues", "11"),
        ([{"queue": "a", "weight": 0}], "queues[0].weight", "1"),
        ([{"queue": "a", "max_workers": 2, "min_workers": 3}], "queues[0].min_workers", "2"),
    ],
)
def test_invalid_shares_are_rejected(queues: list[object], field: str, expected: str) -> None:
    with pytest.raises(awa.ValidationError) as refused:
        queue_options(queues, 10)  # type: ignore[arg-type]
    (problem,) = refused.value.fields
    assert problem.field == field
    assert expected in problem.message


def test_max_workers_of_a_queue_defaults_to_all_slots() -> None:
    assert queue_options(["a", ("b", 200), {"queue": "c", "weight": 2}], 100) == [
        QueueOptions(queue="a", max_workers=100),
        QueueOptions(queue="b", max_workers=100),
        QueueOptions(queue="c", max_workers=100, weight=2),
    ]


async def test_handlers_of_all_queues_together_respect_max_workers(client: awa.AsyncClient) -> None:
    running: Counter[str] = Counter()
    most: Counter[str] = Counter()
    done: list[str] = []
    go = asyncio.Event()

    @client.task(Work)
    async def handle(job: awa.Job[Work]) -> None:
        running[job.queue] += 1
        most["all"] = max(most["all"], running.total())
        if done.count("light") < 20:
            most[job.queue] = max(most[job.queue], running[job.queue])
        if len(done) < 4:
            await go.wait()
        await asyncio.sleep(0)
        running[job.queue] -= 1
        done.append(job.queue)

    for queue in ("heavy", "light"):
        await client.insert_many([Work()] * 60, queue=queue)
    await client.start(
        [{"queue": "heavy", "weight": 3}, {"queue": "light"}], max_workers=8, roles=["worker"]
    )

    async def both_wait() -> bool:
        return running.total() == 8

    await eventually(both_wait)
    go.set()

    async def all_done() -> bool:
        return len(done) == 120

    await eventually(all_done, invariant=True)
    assert most["all"] == 8
