"""The time that `awa.testing.drain` takes for a job, compared with two commits of one row each.

The jobs are empty, and return a number. Their enqueue is part of the time.
"""

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from time import perf_counter

import psycopg

import awa
from awa.testing import drain
from bench.figures import in_turns
from bench.lines import Figure, Line, at_most
from bench.peers import AWA
from bench.statements import statement
from bench.testbed import Testbed

LINES = (Line("testing-drain", "testing", "testing.drain, a job", (at_most(5, of="two commits"),)),)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Drain jobs, and insert twice as many rows, in alternating runs."""
    count = testbed.scaled(500, 20)
    with testbed.fresh(AWA) as url:
        with testbed.connect(url) as session:
            session.execute(statement("numbers_table").encode())
        runs = {"drain": _drain_s, "commits": _commits_s}
        seen = in_turns(
            testbed.rounds, {name: partial(_job_ms, run, url, count) for name, run in runs.items()}
        )
    return {"testing-drain": Figure.of(seen["drain"], "ms", seen["commits"])}


def _job_ms(run: Callable[[str, int], Coroutine[None, None, float]], url: str, count: int) -> float:
    return 1e3 * asyncio.run(run(url, count)) / count


async def _drain_s(url: str, count: int) -> float:
    async with awa.AsyncClient(url) as client:

        @client.task
        async def echo(n: int) -> int:
            return n

        began_s = perf_counter()
        await echo.enqueue_many(echo.draft(n) for n in range(count))
        await drain(client)
        return perf_counter() - began_s


async def _commits_s(url: str, count: int) -> float:
    async with await psycopg.AsyncConnection.connect(url, autocommit=True) as conn:
        insert = statement("insert_number").encode()
        began_s = perf_counter()
        for n in range(2 * count):
            await conn.execute(insert, [n])
        return perf_counter() - began_s
