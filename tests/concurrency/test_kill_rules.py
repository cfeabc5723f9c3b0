"""Rules are created and ended while workers and leaders are killed: every job is accounted for."""

import asyncio
import random

import pytest

from awa.core.engine import confirm
from awa.core.engine.change import retry_jobs
from awa.rules import service
from tests.batch.kit import rows, value
from tests.concurrency.kill.accounting import EFFECTS, STARTED_TWICE, WRONG_SUMS
from tests.concurrency.kill.processes import ProcessGroup
from tests.fixtures.engine import World
from tests.fixtures.waiting import eventually
from tests.rules.kit import on

TAGS = ("a", "b", "c")
RULES = (
    ("hold", {}),
    ("hold", {}),
    ("limit", {"max_running": 2}),
    ("limit", {"rate_limit": 20, "rate_period_seconds": 0.5}),
    ("limit", {"max_running": 1, "per": "kind"}),
    ("fair", {"per": "kind"}),
    ("breaker", {"min_attempts": 1}),
    ("move_queue", {"queue": "other"}),
    ("move_queue", {"queue": "default", "priority": 3}),
    ("set_priority", {"priority": 1}),
    ("cancel", {}),
)
CLAIMED_SINCE = "SELECT count(*) FROM awa.jobs WHERE %s = ANY (tags) AND attempted_at > %s"
# Each job has completed in the last attempt that started, or a rule has recorded its cancellation.
UNACCOUNTED = """
    SELECT j.id, j.state FROM awa.jobs j
     WHERE CASE j.state
           WHEN 'completed' THEN j.attempt IS DISTINCT FROM
                (SELECT max(e.attempt) FROM effects e WHERE e.job_id = j.id)
           ELSE (SELECT count(*) FROM awa.batch_operation_items i JOIN awa.batch_operations o
                     ON o.id = i.operation_id WHERE i.job_id = j.id AND o.op_kind = 'cancel') <> 1 END
"""
ALL_STARTED = "SELECT %s::int[] <@ ARRAY(SELECT pid FROM awa.runtimes)"
HELD_AND_CHANGED = "SELECT ARRAY(SELECT outcome FROM awa.rule_jobs) @> '{held,changed}'"
RESCUED = "SELECT ARRAY(SELECT id FROM awa.jobs WHERE state = 'retryable')"
LEFT = "SELECT count(*) FROM awa.jobs WHERE state NOT IN ('completed', 'cancelled')"


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("rounds", [8, 40])
async def test_every_job_is_accounted_for_when_processes_die_under_rules(
    database_url, conn, tmp_path, monkeypatch, rounds
):
    monkeypatch.setattr(confirm, "CONFIRM_MAX_S", 0.05)  # dead workers don't confirm
    monkeypatch.setattr(service, "RELEASE_AT_ONCE_JOBS", 5)
    pick, world, log = random.Random(1), World(conn, None), tmp_path / "log"
    active, jobs = [], []
    await conn.execute(EFFECTS)

    async def end(rule, in_force_at):
        if rule["action"] == "hold":
            assert await value(conn, CLAIMED_SINCE, rule["filter"]["tag"], in_force_at) == 0
        await service.end(on(conn), rule["id"], spread_seconds=pick.choice([None, 0.3]))

    with ProcessGroup(database_url, log) as processes:
        for role in ("worker", "worker", "worker", "leader", "leader"):
            processes.start(role)
        # Which rule gets a job depends on timing, so the rounds go on until both kinds have.
        while rounds > 0 or not await value(conn, HELD_AND_CHANGED):
            rounds -= 1
            await eventually(lambda: value(conn, ALL_STARTED, list(processes.roles)))
            for tag in TAGS:
                key = {"concurrency_key": "key", "concurrency_limit": 3} if tag == "c" else {}
                jobs += await world.enqueue(8, kind="work", tags=[tag], **key)
            rule = await service.create(on(conn), *pick.choice(RULES), {"tag": pick.choice(TAGS)})
            if all(one["runtime_id"] for one in rule["unconfirmed"]):
                active.append((rule, await world.now()))
            else:  # a claim is still in flight
                await service.end(on(conn), rule["id"])
            await asyncio.sleep(pick.random() * 0.2)
            killed = pick.choice(sorted(processes.roles))
            processes.kill(killed)
            await conn.execute(
                "UPDATE awa.leases l SET expires_at = '-infinity' FROM awa.runtimes r"
                " WHERE r.id = l.holder AND r.pid = %s",
                [killed],
            )
            if len(active) > 2:
                await end(*active.pop(pick.randrange(len(active))))
        for one in active:
            await end(*one)

        async def more_have_ended():
            await retry_jobs(conn, await value(conn, RESCUED))  # without their backoff
            return await value(conn, LEFT) < left

        while left := await value(conn, LEFT):
            await eventually(more_have_ended, invariant=True)
    assert sorted(await world.audit()) == jobs
    for query in (UNACCOUNTED, STARTED_TWICE, WRONG_SUMS):
        assert await rows(conn, query) == []
    assert "deadlock" not in log.read_text()
    assert "ended by itself" not in log.read_text()
