"""Rows have the fields and values that their types declare. A type checker can't see into SQL."""

from collections.abc import Mapping
from types import UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints, is_typeddict

import pytest

import awa
from awa.batch.request import approval
from awa.batch.request.records import read as operations
from awa.callbacks import service as callbacks
from awa.core.db.pool import Pool
from awa.core.errors import NotFound, ValidationError
from awa.cron import service as cron
from awa.cron.schedule import make_schedule
from awa.dead_letters import service as dead_letters
from awa.jobs import live_status
from awa.jobs import read as jobs
from awa.monitoring import service as monitoring
from awa.monitoring.figures import kinds
from awa.queues import read as queues
from awa.queues import service as settings
from awa.rules.reading import read as rules
from tests.batch.kit import new_runner, run_to_end
from tests.fixtures.engine import World
from tests.rules.kit import serve


def mismatches(value: Any, hint: Any, path: str) -> list[str]:
    origin, parts = get_origin(hint), get_args(hint)
    if hint is Any or origin is Literal:
        return []
    if origin in (Union, UnionType):
        return min((mismatches(value, part, path) for part in parts), key=len)
    if not isinstance(value, origin or (dict if is_typeddict(hint) else hint)):
        return [f"{path} is {value!r}"]
    if is_typeddict(hint):
        hints = get_type_hints(hint)
        odd = (value.keys() - hints.keys()) | (hint.__required_keys__ - value.keys())
        inner = [(value[key], hints[key], key) for key in value.keys() & hints.keys()]
    elif hasattr(hint, "_fields"):
        odd, inner = (), [(getattr(value, k), part, k) for k, part in get_type_hints(hint).items()]
    elif origin is tuple:
        odd, inner = (), [(one, part, "") for one, part in zip(value, parts, strict=True)]
    else:
        items = value.values() if isinstance(value, Mapping) else value if parts else ()
        odd, inner = (), [(one, parts[-1], "") for one in items]
    found = [text for one, part, key in inner for text in mismatches(one, part, f"{path}.{key}")]
    return [f"{path}.{key} is missing or undeclared" for key in odd] + found


async def test_rows_match_their_types(world: World, client: awa.AsyncClient, pool: Pool) -> None:
    conn, problems = world.conn, []

    async def check(function: Any, *args: Any, **named: Any) -> Any:
        found = await function(*args, **named)
        assert found, function
        problems.extend(mismatches(found, get_type_hints(function)["return"], function.__name__))
        return found

    await check(client.set_dlq, "default", True)
    await world.enqueue(kind="mail")
    await world.finish(await world.claim(), "failed", error={"error": "full", "kind": "Error"})
    job_id, callback = await world.waiting()
    waiting = await world.enqueue_unique()
    await cron.declare(conn, "shop", [make_schedule("daily", "@daily", {}, options={"kind": "k"})])
    for function in client.health_check, client.queue_stats, client.dlq_depth, client.list_dlq:
        await check(function)
    for function in queues.page, kinds.listing, monitoring.overview, cron.page:
        await check(function, conn)
    await check(client.set_queue_limits, "default", rate_limit=5)
    await check(client.pause_queue, "default")
    await check(client.resume_queue, "default")
    await check(queues.detail, conn, "default")
    await check(dead_letters.summary, conn, None)
    await check(kinds.detail, conn, "mail")
    await check(client.pause_cron_jobs, kind="k")
    await check(client.pause_cron_job, "daily")
    await check(client.get_callback, callback)
    await check(client.complete_external, callback, {"n": 1})
    await check(callbacks.of_job, conn, job_id)
    await check(live_status.wait_of, conn, await world.job(waiting))
    detail = await check(jobs.detail, conn, waiting)
    del detail["job"]["result"]
    problems += mismatches(detail["job"], jobs.JobColumns, "job")
    await conn.execute("UPDATE awa.runtimes SET state = 'stopped'")
    await check(client.preview_rule, "hold", {}, {"kind": "k"})
    rule = await check(client.create_rule, "hold", {}, {"kind": "k"})
    await serve(world)
    assert (await check(client.rule_jobs_page, rule["id"]))[0]
    await check(rules.in_force, conn)
    await check(client.end_rule, rule["id"])
    listed = "set_priority", {"priority": 1}, {"ids": [waiting, 10**9]}
    await check(client.preview_batch_operation, *listed)
    submitted = await check(client.submit_batch_operation, *listed)
    await run_to_end(await new_runner(conn, pool))
    for function in client.get_batch_operation, client.list_batch_operation_items:
        await check(function, submitted["id"])
    for function in client.get_unmatched_values, client.preview_undo_batch_operation:
        await check(function, submitted["id"])
    await check(operations.events, conn, submitted["id"])
    await check(client.undo_batch_operation, submitted["id"])
    tried = await check(client.submit_batch_operation, *listed, trial={"jobs": 1})
    await run_to_end(await new_runner(conn, pool))
    for operation in submitted, tried:
        await check(client.get_batch_operation, operation["id"])
    await client.set_approval_policy(more_than=0)
    await check(approval.policy, conn)
    assert (await check(client.submit_batch_operation, *listed))["approval"]
    for function in client.list_batch_operations, client.hold_batch_operations:
        await check(function)
    assert problems == []


async def test_queue_services_check_their_input(world: World) -> None:
    await world.enqueue(queue="email")
    for call in settings.resume, settings.require, settings.stats_of, queues.detail:
        with pytest.raises(NotFound, match="did you mean 'email'"):
            await call(world.conn, "emial")
        with pytest.raises(ValidationError):
            await call(world.conn, "")
