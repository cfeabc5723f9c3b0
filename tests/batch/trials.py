"""Take an operation through its trial, and read its events and notices."""

import json
from datetime import UTC, datetime
from typing import Any

import pytest

import awa
from awa.batch.report import webhook
from awa.batch.request.records import read
from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from awa.core.db.pool import Pool
from tests.batch.kit import LATER, Conn, Row, add_jobs, check_sums
from tests.fixtures.engine import World

OLD = {"queue": "old"}


async def advance(conn: Conn, runner: Runner, operation: Row, steps: int = 60) -> Row:
    """Run steps, and stop after one that has counted the results of the sample."""
    for _ in range(steps):
        before = await read.get(conn, operation["id"])
        await runner.step(now=datetime.now(UTC) + LATER)
        if before["trial"]["state"] == "watching":
            break
    return await check_sums(conn, operation["id"])


async def sampled(conn: Conn, runner: Runner, jobs: int = 300, **options: Any) -> Row:
    await add_jobs(conn, jobs, queue="old", max_attempts=1)
    options.setdefault("trial", {"jobs": 10, "min_success": 0.8})
    operation = await submit(conn, "move_queue", OLD, {"queue": "new"}, **options)
    return await advance(conn, runner, operation)


async def work(conn: Conn, succeed: int = 0, fail: int = 0) -> None:
    engine = await World.on(conn)
    jobs = await engine.claim(succeed + fail, "new")
    assert len(jobs) == succeed + fail
    await engine.finish(jobs[:succeed])
    await engine.finish(jobs[succeed:], "failed", error={"error": "gateway is down", "kind": "E"})


async def actions(conn: Conn, operation: Row) -> list[str]:
    return [
        event["action"] for event in await read.events(conn, operation["id"]) if event["action"]
    ]


async def notices(pool: Pool, monkeypatch: pytest.MonkeyPatch) -> list[Row]:
    """Return what the webhook would receive now."""
    sent: list[Row] = []
    monkeypatch.setattr(webhook, "_post", lambda _, body: sent.append(json.loads(body)))
    while await webhook.send_next(pool, awa.Settings()):
        pass
    return sent
