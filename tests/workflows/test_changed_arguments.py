"""Replays repeat how steps move objects in their arguments, and how they share one."""

import asyncio
from dataclasses import dataclass

import pytest

import awa
from awa.testing import drain


@dataclass
class Cart:
    total: int


async def seen_in_replays(client, body):
    seen = []

    @client.workflow
    async def flow():
        seen.append(repr(await body()))
        await awa.receive("go")

    job = await flow.enqueue()
    await drain(client, reraise=True)
    await client.signal(job, "go")
    await drain(client, reraise=True)
    assert len(seen) > 1
    return set(seen)


def sort(carts, index):
    carts.sort(key=lambda cart: cart.total)


def group(carts, index):
    index["large"] = [(carts.pop(0), 1)]


def add(carts, index):
    carts[0] = index["new"] = Cart(3)


@pytest.mark.parametrize("change", [sort, group, add])
async def test_objects_keep_their_identity(client, change):
    async def body(call=awa.step):
        carts, index = [large := Cart(2), Cart(1)], {}
        await call(change, carts, index)
        large.total += 10
        carts[0].total += 100
        return carts, index

    async def directly(function, *args):
        function(*args)

    assert await seen_in_replays(client, body) == {repr(await body(directly))}


@pytest.mark.parametrize("order", ["ab", "ba"])
async def test_gathered_steps_share_their_arguments(client, order):
    started, ended = asyncio.Event(), asyncio.Event()

    async def work(name, log, counts, busy):
        log.append(f"{name}1")
        busy.add(name)
        if len(busy) == 2:
            started.set()
        await (started if name == "b" else ended).wait()
        log.append(f"{name}2")
        counts["done"] += 1
        busy.remove(name)
        ended.set()

    async def body():
        shared = [], {"done": 0}, set()
        await awa.gather(awa.step(work, name, *shared) for name in order)
        return shared

    expected = [f"{name}1" for name in order] + ["b2", "a2"], {"done": 2}, set()
    assert await seen_in_replays(client, body) == {repr(expected)}
