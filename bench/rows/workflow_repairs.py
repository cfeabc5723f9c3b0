"""Rerun workflows from their last step, and signal waiting ones. Each is compared with a plain
rerun of as many workflows, from submission to end. Real workers have written the journals, which
have ten entries: two children, and inline steps or a wait.
"""

import asyncio
import time
from functools import partial
from typing import Any
from uuid import uuid4

import awa
from awa.batch.records import read
from awa.batch.running.runner import Runner
from awa.batch.submitting.submit import submit
from awa.core.db.pool import connection, make_pool
from awa.core.engine.maintaining import leases
from bench.arena import Arena
from bench.figures import in_turns
from bench.peers import AWA, BenchError
from bench.statements import statement
from bench.wanted import Figure, Line, at_most

WORKFLOWS = 2_000
WARM_UP_JOBS = 20
LEASE_S = 3_600
FILL_MAX_S = 600
PLAIN = "plain rerun"
OPERATIONS: dict[str, tuple[str, dict[str, Any], dict[str, Any]]] = {
    PLAIN: ("rerun", {"kind": "order", "state": "completed"}, {}),
    "from-step": ("rerun", {"kind": "order", "state": "completed"}, {"from_step": "invoice"}),
    "signal": ("signal", {"kind": "order", "awaits": "approved"}, {"name": "approved"}),
}

SECTION = "Workflows"
LINES = tuple(
    Line(f"workflow-repairs-{key}", "workflow-repairs", what, (at_most(4, of=PLAIN),))
    for key, what in (
        ("from-step", "rerun from the last of ten steps"),
        ("signal", "a signal to each waiting workflow"),
    )
)


def measure(arena: Arena) -> dict[str, Figure]:
    """Run the operations in turns, each in a new copy of the database."""
    seen = in_turns(arena.rounds, {name: partial(_ms, arena, name) for name in OPERATIONS})
    return {
        f"workflow-repairs-{name}": Figure.of(seen[name], f"ms for {_size(arena):,}", seen[PLAIN])
        for name in OPERATIONS.keys() - {PLAIN}
    }


def _size(arena: Arena) -> int:
    return arena.scaled(WORKFLOWS, 50)


def _ms(arena: Arena, name: str) -> float:
    with arena.fresh(AWA, fill=_with_orders) as url:
        return asyncio.run(_operate(url, name, _size(arena)))


async def _operate(url: str, name: str, workflows: int) -> float:
    holder, stop = uuid4(), asyncio.Event()
    async with make_pool(url, max_size=2) as pool, connection(pool) as conn:
        lease = await leases.take(conn, leases.LEASE_NAME, holder, ttl_s=LEASE_S)
        runner = Runner(pool, leases.LeaseGuard(holder, lease.fence), awa.Settings())
        await runner.step()
        for max_jobs in (WARM_UP_JOBS, workflows):  # the first fills the caches of the connections
            began = time.monotonic()
            submitted = await submit(conn, *OPERATIONS[name], max_jobs=max_jobs)
            while await runner.guarded_step(stop):
                pass
            took_ms = 1000 * (time.monotonic() - began)
        ended = await read.get(conn, submitted["id"])
    if (ended["state"], ended["processed"]) != ("completed", workflows):
        raise BenchError(f"{name} ended so: {ended}")
    return took_ms


def _with_orders(arena: Arena, url: str) -> None:
    asyncio.run(_run_orders(url, _size(arena) + WARM_UP_JOBS))
    with arena.connect(url) as conn:
        conn.execute(statement("vacuum").encode())


async def _run_orders(url: str, workflows: int) -> None:
    """Leave this many completed workflows, and as many that wait for a signal."""
    async with awa.AsyncClient(url) as client:

        @client.task(kind="charge")
        async def charge(n: int) -> int:
            return n

        async def note(n: int) -> int:
            return n

        @client.workflow(kind="order")
        async def order(n: int) -> None:
            for _ in range(2):
                await charge.run(n)
            for _ in range(7):
                await awa.step(note, n)
            await (awa.receive("approved") if n % 2 else awa.step.options(name="invoice")(note, n))

        await order.enqueue_many(order.draft(n) for n in range(2 * workflows))
        await client.start([("default", 200)])
        for _ in range(FILL_MAX_S):
            counts = [await client.count_jobs(where) for _, where, _ in OPERATIONS.values()]
            if all(sum(row["jobs"] for row in rows) == workflows for rows in counts):
                return
            await asyncio.sleep(1)
    raise BenchError(f"the workflows haven't run in {FILL_MAX_S} s")
