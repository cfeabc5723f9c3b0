"""Example data and requests for the collection of texts. They are the same in each run."""

from typing import Any, TypedDict

from psycopg import AsyncConnection

from awa.batch.submit import control as batch
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from awa.cron import service as cron
from awa.cron.schedule import make_schedule
from awa.dead_letters import service as dead_letters
from tests.batch.kit import new_runner, operate, pool_of, run_to_end
from tests.fixtures.engine import World

PAGES = (
    "/", "/jobs?q=queue:email", "/jobs?q=queue:nowhere", "/jobs?q=queu:email", "/jobs/{waiting}", "/jobs/{failed}",
    "/jobs/{callback}", "/jobs/{completed}", "/queues", "/queues/email", "/queues/reports", "/queue/drain?name=email",
    "/queue/limits?name=email", "/kinds", "/runtimes", "/operations", "/operations/{moved}", "/operations/{undone}",
    "/operations/{paused}", "/operations/{cancelled}", "/operations/{moved}/undo", "/operations/{second}/undo",
    "/operations/new", "/operations/new?q=queu:email", "/operations/new?q=state:completed",
    "/operations/new?q=queue:email&check=1&op_kind=move_queue&move_queue.queue=new",
    "/operations/new?q=&check=1&op_kind=set_priority&set_priority.priority=1",
    "/dead-letters", "/dead-letters/list?queue=invoices",
    "/dead-letters/purge/confirm?queue=invoices", "/cron", "/cron/schedule?name=monthly", "/login", "/jobs/4711",
)  # fmt: skip
MOVE = {"op_kind": "move_queue", "filter": {"queue": "email"}, "spec": {"queue": "other"}}
REQUESTS: tuple[tuple[str, str, Any], ...] = (
    ("GET", "/api/jobs/4711", None),
    ("GET", "/api/nothing", None),
    ("PUT", "/api/jobs", None),
    ("GET", "/api/jobs?state=sleeping", None),
    ("GET", "/api/jobs?limit=0", None),
    ("GET", "/api/jobs?cursor=x", None),
    ("POST", "/api/jobs", {"args": {}}),
    ("POST", "/api/jobs", {"kind": "k", "priority": 9}),
    ("POST", "/api/jobs/{completed}/cancel", None),
    ("POST", "/api/jobs/{callback}/retry", None),
    ("PATCH", "/api/jobs/{failed}", {"priority": 1}),
    ("POST", "/api/queues/nowhere/drain", None),
    ("POST", "/api/batch-ops", MOVE | {"filter": {}}),
    ("POST", "/api/batch-ops", MOVE | {"reasn": "x"}),
    ("POST", "/api/batch-ops", MOVE | {"plan_token": "x"}),
    ("PATCH", "/api/batch-ops/{moved}", {"state": "cancelling"}),
    ("PATCH", "/api/batch-ops/{moved}", {"max_rows_per_second": 5}),
    ("POST", "/api/batch-ops/{moved}/undo", {}),
    ("POST", "/api/batch-ops/{paused}/undo", {}),
    ("POST", "/api/dlq/{failed}/retry", None),
    ("POST", "/api/cron/nothing/pause", None),
)


class ExampleData(TypedDict):
    """The ids of the example data."""

    waiting: int
    failed: int
    completed: int
    callback: int
    moved: Any
    second: Any
    undone: Any
    paused: Any
    cancelled: Any


async def create_example_data(conn: AsyncConnection[Any], url: str) -> ExampleData:
    """Create jobs in all states and operations in most states. Nothing changes afterwards."""
    world = await World.on(conn)
    await conn.execute("UPDATE awa.runtimes SET host = 'worker-1', pid = 7")
    (waiting, *_) = await world.enqueue(3, "email", kind="send_email", tags=["acme"])
    await world.enqueue(2, "reports", kind="report", priority=4)
    await world.pause("reports")
    await world.enqueue(1, "later", run_at=await world.now(later_s=86_400))
    await world.enqueue_unique(queue="unique")
    await world.enqueue_keyed(2, queue="keyed", key="tenant 7")
    (completed,) = await world.enqueue(1, "done")
    await world.finish(await world.claim(queue="done"))
    callback, _ = await world.waiting(timeout_s=86_400)
    error = {"error": "the customer has no address", "kind": "TerminalError"}
    (failed,) = await world.enqueue(1, "done", kind="invoice")
    await world.finish(await world.claim(queue="done"), "failed", error=error)
    await dead_letters.enable(conn, "invoices", True)
    await world.enqueue(2, "invoices", kind="invoice")
    await world.finish(await world.claim(queue="invoices"), "failed", error=error)
    schedules = [make_schedule("monthly", "0 6 1 * *", {}, options={"kind": "report"})]
    await cron.declare(conn, "shop", schedules)
    async with pool_of(url) as pool:
        runner = await new_runner(conn, pool)
        where = {"kind": "send_email"}
        moved = await operate(conn, runner, "move_queue", {"queue": "bulk"}, where, reason="full")
        undone = await undo(conn, moved["id"], actor="ada", reason="the wrong queue")
        await run_to_end(runner)
        second = await operate(conn, runner, "set_priority", {"priority": 1}, where)
    paused = await submit(conn, "set_priority", where, {"priority": 3}, actor="ada")
    await batch.pause(conn, paused["id"], actor="ada", reason="too fast")
    cancelled = await submit(conn, "set_priority", where, {"priority": 3}, actor="ada")
    await batch.cancel(conn, cancelled["id"], actor="ada")
    # Without active runtimes, no text depends on the time of the last heartbeat.
    await conn.execute("UPDATE awa.runtimes SET state = 'stopped'")
    return ExampleData(
        waiting=waiting, failed=failed, completed=completed, callback=callback,
        moved=moved["id"], second=second["id"], undone=undone["id"],
        paused=paused["id"], cancelled=cancelled["id"],
    )  # fmt: skip


def commands(seen: ExampleData) -> list[tuple[str, ...]]:
    """Return the commands whose output is collected, in this order."""
    job, moved, second = str(seen["waiting"]), str(seen["moved"]), str(seen["second"])
    move = ("--op-kind", "move_queue", "--filter", '{"queue": "email"}', "--spec", '{"queue": "x"}')
    return [
        ("migrate",), ("storage", "status"), ("storage", "convert", "--yes"), ("doctor",),
        ("job", "list", "--limit", "3"), ("job", "list", "--queue", "none"), ("job", "show", job),
        ("job", "set-priority", job, "2"), ("job", "cancel", job), ("job", "cancel", job), ("job", "retry", job),
        ("job", "show", "4711"),
        ("queue", "list"), ("queue", "stats", "email"), ("queue", "pause", "email"), ("queue", "pause", "emial"),
        ("queue", "resume", "email"), ("queue", "limit", "email", "--rate", "5/min"),
        ("batch-ops", "list"), ("batch-ops", "show", moved), ("batch-ops", "items", moved, "--limit", "2"),
        ("batch-ops", "preview", *move), ("batch-ops", "submit", *move), ("batch-ops", "submit", *move, "--yes"),
        ("batch-ops", "undo", moved, "--yes"), ("batch-ops", "undo", second, "--preview"),
        ("bulk", "freeze", "--reason", "incident"), ("bulk", "freeze"), ("bulk", "unfreeze"),
        ("dlq", "depth"), ("dlq", "list"),
        ("cron", "list"), ("cron", "pause", "monthly"), ("cron", "trigger", "monthly"), ("cron", "show", "x"),
        ("enqueue", "--kind", "k"), ("enqueue", "--kind", "k", "--repeat", "3"), ("batch-op", "list"),
    ]  # fmt: skip
