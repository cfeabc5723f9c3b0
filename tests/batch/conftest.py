"""Fixtures for tests of operations."""

import asyncio
from contextlib import nullcontext

import pytest
from psycopg import AsyncConnection

from awa.batch.run.runner import Runner
from awa.core.db.pool import Pool
from awa.toolkit.cli import output
from tests.batch.kit import Conn, new_runner
from tests.fixtures.engine import World


@pytest.fixture
async def runner(conn: Conn, pool: Pool) -> Runner:
    """A runner that holds the lease."""
    return await new_runner(conn, pool)


@pytest.fixture
def failed(awa, database_url):
    """Two dead letters in `kept`, and three failed jobs in `plain`."""

    async def fail():
        async with await AsyncConnection.connect(database_url, autocommit=True) as conn:
            world = await World.on(conn)
            for queue, jobs in {"kept": 2, "plain": 3}.items():
                await world.enqueue(jobs, queue=queue, kind="k")
                await world.finish(await world.claim(queue=queue), "failed", error={"error": "no"})

    assert awa("dlq", "keep", "kept").code == 0
    asyncio.run(fail())


@pytest.fixture
def answering(monkeypatch):
    """Pretend to be a terminal that gives these answers."""
    made = output.Output.__init__
    # Only the main thread can handle Ctrl-C during a question.
    monkeypatch.setattr(output, "_interruptible", nullcontext)

    def give(*answers):
        left = list(answers)

        def at_terminal(self, **options):
            made(self, **options)
            self.can_ask = True

        monkeypatch.setattr(output.Output, "__init__", at_terminal)
        monkeypatch.setattr("builtins.input", lambda *_: left.pop(0))
        return left

    return give
