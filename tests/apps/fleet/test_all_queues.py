"""The other queues of all databases share one set of slots."""

import asyncio

import awa
from tests.fixtures.waiting import eventually


async def test_other_queues_of_all_databases_share_their_slots(fleet):
    gate = asyncio.Event()
    started = []

    @fleet.task(queue="named")
    async def work() -> None:
        started.append(awa.current_job().queue)
        await gate.wait()

    await fleet.start(["named"], max_workers=1, all_queues=True, all_queues_slots=2)
    for name in "eu", "us":
        async with fleet[name].connection() as conn:
            await conn.execute(
                "SELECT awa.enqueue('work', '{}', queue => %s) FROM generate_series(1, 3)", (name,)
            )
    await eventually(lambda: len(started) >= 2)
    async with fleet["eu"].connection() as conn:
        await conn.execute("SELECT awa.enqueue('work', '{}', queue => 'named')")
    await eventually(lambda: "named" in started)
    status = fleet._node.status()
    assert (len(started), status.slots, status.busy) == (3, 3, 3)

    gate.set()

    await eventually(lambda: len(started) >= 7, invariant=True)
    assert sorted(started) == ["eu"] * 3 + ["named"] + ["us"] * 3


async def test_exceptions_apply_in_all_databases(fleet):
    started = []

    @fleet.task(queue="named")
    async def work() -> None:
        started.append(awa.current_job().queue)

    for name in "eu", "us":
        async with fleet[name].connection() as conn:
            await conn.execute(
                "SELECT awa.enqueue('work', '{}', queue => q) FROM unnest('{sms,mail}'::text[]) q"
            )

    await fleet.start(all_queues=True, except_queues=["s*"])

    await eventually(lambda: len(started) >= 2, invariant=True)
    await fleet.shutdown()
    assert started == ["mail", "mail"]
