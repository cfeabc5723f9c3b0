"""A child that waits for its turn has no date for that, and begins when the turn comes."""

import asyncio
import re
from datetime import UTC, datetime

import pytest

from awa.batch.preview.preview import preview
from awa.testing import drain
from tests.batch.kit import rows, value
from tests.fixtures.engine import World
from tests.rules import kit as rules
from tests.workflows.shop import later, open_shop
from tests.workflows.windows import paid, under_way, with_batch

pytestmark = pytest.mark.storage

FAR_DATE = re.compile(r"\b9\d{3}(-\d\d-|, \d+, )|\b[67],?\d{3} years")
IN_ORDER = {"concurrency_key": "key", "sequential": True}


@pytest.fixture
async def shop(database_url, conn):
    async with open_shop(database_url, conn) as shop:
        yield with_batch(shop)


@pytest.fixture
def command(awa):
    return lambda *words: asyncio.to_thread(awa, *map(str, words))


async def enqueued_long_ago(shop):
    await shop.conn.execute(
        "UPDATE awa.deferred_jobs SET created_at = created_at - interval '1 day'"
    )


@pytest.mark.server
@pytest.mark.parametrize("change", [None, "cancel", "reschedule", "retry"])
async def test_no_interface_shows_a_date_for_the_turn(shop, command, api, console, change):
    job = await shop.started(shop.batch, 4)
    last = (await shop.ids("charge"))[-1]
    shown = []
    if change == "retry":
        await shop.operate("cancel", {"ids": [last]})
    if change:
        spec = {"shift_seconds": 3600} if change == "reschedule" else {}
        shown.append(await preview(shop.conn, change, {"ids": [last]}, spec))
        operation = await shop.operate(change, {"ids": [last]}, **spec)
        assert operation["processed"] == 1
        shown.append(
            (await api.get(f"/api/batch-ops/{operation['id']}/items")).raise_for_status().text
        )
        shown.append((await command("bulk", "undo", operation["id"], "--dry-run")).out)
    shown += [await shop.client.get_job(last), await shop.client.list_jobs(kind="charge")]
    shown.append(await rows(shop.conn, "SELECT j::text FROM awa.jobs j"))
    for words in (["list"], ["show", last], ["export", "kind:charge"]):
        ran = await command("job", *words)
        assert ran.code == 0
        shown.append(ran.out)
    for path in ("/api/jobs", f"/api/jobs/{last}", f"/api/workflows/{job}"):
        shown.append((await api.get(path)).raise_for_status().text)
    for path in ("/jobs", f"/jobs/{last}"):
        shown.append((await console.get(path)).response.text)

    assert [text for text in map(str, shown) if FAR_DATE.search(text)] == []
    assert (await shop.client.get_job(last)).run_at < later(hours=2)


@pytest.mark.server
async def test_page_of_a_waiting_child_names_its_workflow(shop, console):
    job = await shop.started(shop.batch, 3)
    page = await console.get(f"/jobs/{(await shop.ids('charge'))[-1]}")
    assert page.says(f"Waiting for its turn: workflow {job} runs 2 calls at a time")
    assert not page.says("Will be ready")


async def test_searches_and_operations_select_waiting_children_by_their_own_time(shop):
    await shop.started(shop.batch, 4)
    soon = later(hours=1).isoformat()
    assert await shop.client.list_jobs({"kind": "charge", "run_at_gte": soon}) == []
    assert await shop.client.list_jobs("kind:charge is:later") == []
    assert len(await shop.client.list_jobs({"kind": "charge", "run_at_lt": soon})) == 4
    where = {"kind": "charge", "run_at_lt": soon}
    assert (await shop.operate("set_priority", where, priority=1))["processed"] == 4
    assert await under_way(shop) == [0, 1]


async def test_job_that_is_put_off_for_ever_keeps_its_date(shop):
    await shop.started(shop.order, 1)
    plain = await shop.charge.options(run_at=datetime(9500, 1, 1, tzinfo=UTC)).enqueue(1)
    child = (await shop.ids("charge"))[0]
    await shop.operate("reschedule", {"ids": [child]}, run_at="9999-01-01T00:00:00Z")
    assert [(await shop.client.get_job(id_)).run_at.year for id_ in (plain.id, child)] == [
        9500,
        9999,
    ]


@pytest.mark.parametrize("release", ["this", "2.0"])
async def test_copy_from_an_export_runs(shop, command, tmp_path, release):
    shop.options = {"expires": 60}
    await shop.started(shop.batch, 3)
    exported = (await command("job", "export", "kind:charge state:scheduled")).out
    if release == "2.0":
        exported = re.sub(r'"run_at":"\d{4}', '"run_at":"9022', exported)
    (tmp_path / "jobs.jsonl").write_text(exported)
    assert (await command("enqueue", "--file", tmp_path / "jobs.jsonl")).code == 0
    copy = await shop.client.get_job((await shop.ids("charge"))[-1])
    assert (copy.state, copy.metadata) == ("available", {"_awa_expires": 60})


@pytest.mark.parametrize("spec", [{"shift_seconds": 3600}, {"run_at": "2020-01-01T00:00:00Z"}])
async def test_rescheduling_and_its_undo_leave_a_child_waiting(shop, spec):
    job = await shop.started(shop.batch, 3)
    moved = await shop.operate("reschedule", {"ids": (await shop.ids("charge"))[2:]}, **spec)
    assert await under_way(shop) == [0, 1]
    assert (await shop.undo(moved))["processed"] == 1
    assert await under_way(shop) == [0, 1]
    assert await shop.result(job) == paid(3)


@pytest.mark.parametrize("change", [None, "cancel", "reschedule"])
async def test_expires_counts_from_the_turn(shop, change):
    shop.options = {"expires": 600}
    job = await shop.started(shop.batch, 5)
    await enqueued_long_ago(shop)
    waiting = {"ids": (await shop.ids("charge"))[2:]}
    if change == "cancel":
        await shop.undo(await shop.operate("cancel", waiting))
    elif change == "reschedule":
        assert "expire" not in await shop.warnings("reschedule", waiting, shift_seconds=0.01)
    assert await shop.result(job) == paid(5)


@pytest.mark.parametrize("limit", ["relative", "absolute"])
async def test_child_expires_once_its_own_time_is_up(shop, limit):
    shop.options = {"expires": 600 if limit == "relative" else later(minutes=10)}
    await shop.started(shop.batch, 3)
    last = (await shop.ids("charge"))[-1]
    await shop.operate("reschedule", {"ids": [last]}, shift_seconds=60)
    await drain(shop.client)
    path = "{_awa_turn,at}" if limit == "relative" else "{_awa_expires}"
    await shop.conn.execute(
        "UPDATE awa.deferred_jobs SET metadata = jsonb_set(metadata, %s, '\"2020-01-01T00:00:00Z\"')"
        " WHERE job_id = %s",
        [path, last],
    )
    await drain(shop.client, now=later(minutes=2))
    child = await shop.client.get_job(last)
    assert (child.state, "expired" in child.errors[-1]["error"]) == ("cancelled", True)


async def test_job_in_strict_order_does_not_wait_for_a_child_without_a_turn(shop):
    shop.limit, shop.options = 1, IN_ORDER
    job = await shop.started(shop.batch, 3)
    for n in (10, 11):
        await shop.charge.options(**IN_ORDER).enqueue(n)
    assert await shop.result(job) == paid(3)
    assert shop.ran == [f"charge {n}" for n in (0, 10, 11, 1, 2)]


async def test_job_in_strict_order_waits_for_the_children_that_have_had_their_turn(shop):
    shop.limit, shop.options = 3, IN_ORDER
    job = await shop.started(shop.batch, 4)
    await shop.charge.options(**IN_ORDER, priority=1).enqueue(10)
    assert await shop.result(job) == paid(4)
    assert shop.ran == [f"charge {n}" for n in (0, 1, 2, 10, 3)]


@pytest.mark.parametrize("turn", ["comes", "is given"])
async def test_child_does_not_pass_a_failure_from_before_its_turn(shop, turn):
    shop.limit, shop.options, shop.broken = 1, IN_ORDER, {10}
    job = await shop.started(shop.batch, 3)
    upload = await shop.charge.options(**IN_ORDER).enqueue(10)
    await drain(shop.client)
    if turn == "is given":
        await shop.client.retry((await shop.ids("charge"))[2])
        await drain(shop.client)
    assert shop.ran == ["charge 0", "charge 10"]
    shop.broken, shop.ran = set(), []
    await shop.client.retry(upload)
    assert await shop.result(job) == paid(3)
    assert shop.ran == [f"charge {n}" for n in (10, 1, 2)]


async def test_retried_child_keeps_its_position_while_it_waits_for_another_turn(shop):
    shop.limit, shop.options, shop.broken = 1, IN_ORDER, {0}
    job = await shop.started(shop.batch, 2)
    first, second = await shop.ids("charge")
    await shop.conn.execute(
        "UPDATE awa.deferred_jobs SET concurrency_key = 'other' WHERE job_id = %s", [second]
    )
    await shop.operate("reschedule", {"ids": [second]}, shift_seconds=3600)
    await shop.charge.options(**IN_ORDER).enqueue(10)
    await drain(shop.client)
    shop.broken, shop.ran = set(), []
    await shop.client.retry(first)
    await drain(shop.client)
    assert (shop.ran, await under_way(shop)) == ([], [1, 10])
    assert await shop.result(job, now=later(hours=2)) == paid(2)
    assert shop.ran == [f"charge {n}" for n in (1, 0, 10)]


async def test_first_in_line_reads_no_child_without_a_turn(shop):
    shop.options = IN_ORDER
    await shop.started(shop.batch, 300)
    await shop.operate("cancel", {"ids": (await shop.ids("charge"))[:2]})
    await shop.conn.execute("ANALYZE awa.deferred_jobs")
    reads = """SELECT idx_tup_fetch + seq_tup_read FROM pg_stat_xact_user_tables
                WHERE relname = 'deferred_jobs'"""
    async with shop.conn.transaction():
        before = await value(shop.conn, reads)
        await shop.conn.execute("SELECT awa.first_in_line('key')")
        assert await value(shop.conn, reads) - before < 20


async def test_restored_workflow_that_an_operator_runs_now_gets_its_children_back(shop):
    shop.limit, shop.broken = 1, {0, 1}
    job = await shop.started(shop.batch, 2, True)
    await drain(shop.client)
    shop.broken = set()
    await shop.client.retry(job)
    await drain(shop.client, "default")
    await shop.client.retry((await shop.ids("item"))[1])
    assert await shop.result(job) == paid(2)


async def test_child_that_is_cancelled_alone_keeps_its_own_due_time(shop):
    await shop.started(shop.batch, 3)
    last = (await shop.ids("charge"))[-1]
    await shop.client.cancel(last)
    assert (await shop.client.get_job(last)).run_at <= datetime.now(UTC)


async def test_rule_for_jobs_that_are_due_later_ignores_the_wait_for_a_turn(shop):
    world = await World.on(shop.conn)
    await shop.started(shop.batch, 3)
    await shop.charge.options(run_at=later(days=60)).enqueue(9)
    await rules.create(world, "cancel", kind="charge", run_at_gte=later(days=30).isoformat())
    await rules.serve(world)
    assert await shop.states("charge") == {"available": 2, "scheduled": 1, "cancelled": 1}
