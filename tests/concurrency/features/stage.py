"""Play episodes of the model on one database."""

from contextlib import asynccontextmanager
from dataclasses import dataclass
from random import Random
from typing import Any

import awa
from awa.apps.worker.running.workflows import journals_in
from awa.core.engine.inserting.task_keys import publish_keys
from awa.testing.draining import _runtime
from tests.batch.kit import new_runner
from tests.concurrency.features.actions import Episode
from tests.concurrency.features.scene import QUEUES, Application
from tests.fixtures.engine import World

STEPS = 20
# The runner doesn't renew its lease, which a long run would outlast.
EXTEND_LEASE = "UPDATE awa.leases SET expires_at = now() + interval '10 min'"
# Deleting rows is faster than truncating tables, and keeps the sessions' query plans.
EMPTY_TABLES = """
    SELECT array_agg(t.name) FROM (
        SELECT c.oid::regclass::text AS name FROM pg_class c
         WHERE c.relnamespace = 'awa'::regnamespace AND c.relkind IN ('r', 'p')
           AND NOT c.relispartition OFFSET 0) t
     WHERE query_to_xml('SELECT FROM ' || t.name || ' LIMIT 1', false, true, '')::text = ''
"""


@dataclass
class Stage:
    """The objects that all episodes share. `other_client` has no tasks."""

    client: awa.AsyncClient
    other_client: awa.AsyncClient
    app: Application
    world: World
    runner: Any
    ledger: Any
    threads: Any
    reset: str

    async def play(self, seed: int, tasks: list[str] | None = None, kind=Episode) -> None:
        """Play an episode, by default with random tasks. If it fails, the error tells its story."""
        await self.world.conn.execute(self.reset)
        await self.world.conn.execute(EXTEND_LEASE)
        episode = kind(self, Random(seed), tasks)
        try:
            await episode.play(STEPS)
        except Exception as error:
            error.add_note("\n".join([f"episode {seed}:", *episode.story]))
            raise


@asynccontextmanager
async def open_stage(url, conn):
    """Start the clients, the runner and a worker, none of which does anything by itself."""
    async with awa.AsyncClient(url) as client, awa.AsyncClient(url) as other:
        app = Application(client)
        await publish_keys(conn, client.tasks)
        async with _runtime(client, list(QUEUES)) as (ledger, threads):
            ledger.journals = journals_in(client.pool, client.tasks)
            world, runner = await World.on(conn), await new_runner(conn, client.pool)
            (empty,) = await world.fetch(EMPTY_TABLES)
            deletes = [f"DELETE FROM {table}" for table in empty]
            reset = "; ".join(["SET LOCAL session_replication_role = replica", *deletes])
            yield Stage(client, other, app, world, runner, ledger, threads, reset)
