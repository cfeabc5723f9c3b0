"""Workflows that wait at each kind of call. `start` runs in an older release, `finish` in this one.

Each effect is a row of the table `effects`.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import count

import awa
from awa.testing import drain


@dataclass
class Vote:
    ok: bool


class Declined(awa.TerminalError):
    def __init__(self, code: int) -> None:
        super().__init__(f"code {code}")
        self.code = code


async def book(tx: awa.Transaction, what: str) -> None:
    await tx.execute("INSERT INTO effects VALUES ($1)", what)


async def shared(branch, state, arguments):
    await awa.gather(branch(state, argument) for argument in arguments)


def define_steps(client, *, is_new):
    """Return the steps and the task that the workflow calls."""

    async def note(what: str) -> None:
        async with client.connection() as conn:
            await conn.execute("INSERT INTO effects VALUES (%s)", [what])

    async def decline(way: str) -> None:
        await note(f"{way} decline")
        raise Declined(51)

    async def flaky() -> None:
        if not is_new:
            raise ConnectionError

    @client.task(max_attempts=1)
    async def work(what: str):
        if what.endswith("broken") and not is_new:
            raise ConnectionError
        await note(what)
        return 1, 2

    return note, decline, flaky, work


def added_ways(work):
    """Return the ways that need 0.3.1."""

    async def patched():
        is_patched = await awa.patched("new")
        await awa.receive("go")
        return is_patched

    async def covered():
        await awa.on_cancel(work.draft("refund"))
        await awa.receive("go")

    async def in_block():
        async with asyncio.timeout(86_400 * 9):
            await work.run("block")
            return await awa.receive("go")

    return {
        "race": (
            lambda: awa.first(awa.receive("go"), awa.sleep(86_400 * 9)),
            [0, {"ok": True}],
        ),
        "patched": (patched, True),
        "on_cancel": (covered, None),
        "block": (in_block, {"ok": True}),
    }


def define(client, *, is_new, has_additions):
    """Return the workflow, and the result of each of its ways. 0.3 lacks the additions."""
    note, decline, flaky, work = define_steps(client, is_new=is_new)
    later = work.options(queue="later")

    async def numbered(numbers, name):
        for _ in range(2):
            await awa.step(note, f"numbered {name} {next(numbers)}")
        await later.run(f"numbered {name}")

    async def limited(limit, n):
        async with limit:
            await (work if n else later).run(f"limited {n}")
            await awa.step(note, f"limited after {n}")

    async def handled():
        with suppress(awa.ChildFailed):
            await work.run("handled broken")
        with suppress(awa.SignalTimedOut):
            await awa.receive("never", timeout=0)
        try:
            await awa.step(decline, "handled")
        except Declined as error:
            return error.code, await awa.receive("go", Vote) == Vote(True)

    async def removed():
        if not is_new:
            await work.options(step="audit").run("removed")
        await awa.receive("go")

    ways = {
        "child": (lambda: later.run("child"), [1, 2]),
        "fan-out": (lambda: awa.gather([work.run("fan 1"), later.run("fan 2")]), [[1, 2]] * 2),
        "sleep": (lambda: awa.sleep(3600), None),
        "receive": (lambda: awa.receive("go"), {"ok": True}),
        "timeout": (lambda: awa.receive("go", timeout=86_400 * 9), {"ok": True}),
        "step": (lambda: awa.step(flaky), None),
        "mixed": (
            lambda: awa.gather(awa.sleep(3600), awa.receive("go"), later.run("mixed")),
            [None, {"ok": True}, [1, 2]],
        ),
        "workflow": (lambda: flow.run("inner"), None),
        "inner": (lambda: awa.sleep(3600), None),
        "numbered": (lambda: shared(numbered, count(), "ab"), None),
        "limited": (lambda: shared(limited, asyncio.Semaphore(1), range(3)), None),
        "handled": (handled, [51, True]),
        "removed": (removed, None),
        "failed": (lambda: work.run("failed broken"), [1, 2]),
    }

    ways |= added_ways(work) if has_additions else {}

    @client.workflow(**{"removed": ["audit"]} if has_additions else {})
    async def flow(way: str):
        await awa.step(book, f"{way} transaction")
        await awa.step(partial(note, f"{way} partial"))
        await awa.step(lambda: note(f"{way} lambda"))
        result = await ways[way][0]()
        await awa.step(note, f"{way} end")
        return result

    return flow, {way: result for way, (_, result) in ways.items() if way != "inner"}


async def start():
    async with awa.AsyncClient() as client:
        await client.migrate()
        async with client.connection() as conn:
            await conn.execute("CREATE TABLE effects (what text)")
        flow, results = define(client, is_new=False, has_additions=hasattr(awa, "first"))
        await flow.enqueue_many([(way,) for way in results])
        await drain(client, "default")


async def finish(client, *, has_additions):
    """Return the results, and those that are expected."""
    _, expected = define(client, is_new=True, has_additions=has_additions)
    jobs = [job for job in await client.list_jobs(kind="flow") if job.args["way"] in expected]
    for job in jobs:
        assert job.state == {"step": "retryable", "failed": "failed"}.get(
            job.args["way"], "scheduled"
        )
        if job.state == "failed":
            await client.retry(job.id)
        await client.signal(job, "go", Vote(True))
    for queue in ("default", "later", "default"):
        await drain(client, queue, now=datetime.now(UTC) + timedelta(days=2), reraise=True)
    return {job.args["way"]: await client.result(job, timeout=0) for job in jobs}, expected


if __name__ == "__main__":
    asyncio.run(start())
