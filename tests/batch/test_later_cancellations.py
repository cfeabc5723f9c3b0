"""A job that was reported as cancelled starts only after a later retry or undo."""

from datetime import UTC, datetime, timedelta

import pytest

import awa
from awa.batch.kinds import KINDS
from awa.batch.preview.preview import preview
from awa.batch.request import approval
from awa.batch.submit import approval_decisions, control
from awa.batch.submit.continuation import submit_continuation
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from awa.jobs.change import cancel_job
from awa.testing import drain
from tests.batch.kit import WORK, jobs_by, operate, rows, run_to_end, undone
from tests.batch.ordering import awaited_by, confirmed, delayed, finish, now, set_wait, stalled
from tests.fixtures.engine import World
from tests.rules import kit as rules

pytestmark = pytest.mark.storage

SPECS = {name: kind.example() for name, kind in KINDS.items()} | {
    "retry": {},
    "set_kind": {"kind": "renamed"},
    "edit_args": {"set": {"is_fixed": True}},
    "dedupe": {"per": "kind"},
}
# The kinds that have something to undo in these jobs.
UNDONE = [name for name, kind in KINDS.items() if kind.undoable and "retryable" in kind.eligible]
WITH_CANCELLED = WORK | {"states": ["cancelled", "retryable"]}
SKIPPED = {"processed": {"changed": 2}, "skipped": {"cancelled_since": 1}}


class Shop:
    """Three jobs that await a retry. `started` is the handler's log since they failed."""

    def __init__(self, client, conn):
        self.client = client
        self.conn = conn
        self.started = []
        self.is_down = True
        for kind in ("work", "renamed"):
            client.task(dict, kind=kind, backoff=[3600])(self._handle)

    async def _handle(self, job):
        self.started.append(job.id)
        if self.is_down:
            raise ConnectionError("the gateway is down")

    async def fill(self):
        options = {"tags": ["acme"], "concurrency_key": "shop", "concurrency_limit": 9}
        jobs = await self.client.insert_many([{}] * 3, kind="work", **options)
        *self.honest, self.fraud = (job.id for job in jobs)
        await drain(self.client)
        self.is_down = False
        self.started.clear()

    async def run_all(self):
        """Run every job that can ever start, and return the handler's log."""
        for queue in await jobs_by(self.conn, "queue"):
            await drain(self.client, queue, now=datetime.now(UTC) + timedelta(days=9000))
        return sorted(self.started)


@pytest.fixture
async def shop(database_url, conn):
    async with awa.AsyncClient(database_url) as client:
        shop = Shop(client, conn)
        await shop.fill()
        yield shop


@pytest.mark.sample(12)
@pytest.mark.parametrize("delay", ["slow", "paused", "unapproved"])
@pytest.mark.parametrize("name", [*KINDS, *(f"undo {kind}" for kind in UNDONE)])
async def test_no_earlier_operation_starts_a_job_that_is_cancelled_later(
    conn, runner, shop, name, delay
):
    kind = name.removeprefix("undo ")
    done = None if kind == name else await operate(conn, runner, kind, SPECS[kind], WORK)
    if delay == "unapproved":
        await approval.set_policy(conn, more_than=1)
    earlier = await (undo(conn, done["id"]) if done else submit(conn, kind, WORK, SPECS[kind]))
    await runner.step()
    is_requested = approval.is_requested((await now(conn, earlier))["approval"] or {})
    assert is_requested == (delay == "unapproved" and "retryable" in KINDS[kind].eligible)
    if not is_requested:
        await delayed(conn, runner, earlier, "running")
    if delay == "paused":
        await control.pause(conn, earlier["id"])
    if (await shop.client.get_job(shop.fraud)).state == "cancelled":
        await shop.client.retry(shop.fraud)

    cancel = await operate(conn, runner, "cancel", {}, {"ids": [shop.fraud]}, priority=1)
    assert cancel["processed"] == 1
    if is_requested:
        await approval_decisions.approve(conn, earlier["id"], actor="grace")
    elif delay == "paused":
        await control.resume(conn, earlier["id"])

    assert (await finish(conn, runner, earlier))["state"] == "completed"
    started = await shop.run_all()
    assert shop.fraud not in started
    assert shop.honest[0] in started or name in ("cancel", "erase")


async def by_call(conn, runner, shop):
    await shop.client.cancel(shop.fraud)


async def by_operation(conn, runner, shop):
    await operate(conn, runner, "cancel", {}, {"ids": [shop.fraud]}, priority=1)


async def by_handler(conn, runner, shop):
    await shop.client.retry(shop.fraud)
    world = await World.on(conn)
    await world.finish(await world.claim(), "cancelled")


@pytest.mark.parametrize("cancel", [by_call, by_operation, by_handler])
@pytest.mark.parametrize("moment", ["previewed", "pending", "running"])
async def test_retry_skips_the_job_whoever_has_cancelled_it(conn, runner, shop, cancel, moment):
    if moment == "previewed":
        token = (await preview(conn, "retry", WORK, {}))["plan_token"]
        await cancel(conn, runner, shop)
        retry = await submit(conn, "retry", WORK, {}, plan_token=token)
    else:
        retry = await stalled(conn, runner, "retry", WORK, {}, state=moment)
        await cancel(conn, runner, shop)
    retry = await finish(conn, runner, retry)
    assert (retry["totals"], retry["remaining"]) == (SKIPPED, {})
    assert await shop.run_all() == shop.honest


async def test_retry_skips_a_job_that_an_older_rule_cancels_later(conn, runner, shop):
    world = await World.on(conn)
    rule = await rules.create(world, "cancel", {}, queue="fraud")
    retry = await stalled(conn, runner, "retry", WORK, {}, state="running")
    await shop.client.move_job(shop.fraud, "fraud")
    await shop.client.retry(shop.fraud)
    await world.claim(queue="fraud")
    await rules.end(world, rule)
    assert (await finish(conn, runner, retry))["totals"] == SKIPPED


async def test_retry_skips_a_job_whose_old_cancellation_is_restored(conn, runner, shop):
    cancel = await operate(conn, runner, "cancel", {}, {"ids": [shop.fraud]})
    restored = await undone(conn, runner, cancel)
    retry = await stalled(conn, runner, "retry", WORK, {}, state="running")
    await undone(conn, runner, restored, priority=1)
    assert (await finish(conn, runner, retry))["totals"] == SKIPPED


async def test_retry_of_cancelled_jobs_can_be_repeated_after_its_undo(conn, runner, shop):
    await operate(conn, runner, "cancel", {}, WORK)
    token = (await preview(conn, "retry", WITH_CANCELLED, {}))["plan_token"]
    for _ in range(3):
        retry = await submit(conn, "retry", WITH_CANCELLED, {}, plan_token=token)
        retry = await finish(conn, runner, retry)
        assert retry["processed"] == 3
        await undone(conn, runner, retry)


@pytest.mark.parametrize("cancel", [by_call, by_operation])
async def test_undone_retry_leaves_a_later_cancellation_in_force(conn, runner, shop, cancel):
    slow = await stalled(conn, runner, "retry", WORK, {}, state="running")
    await cancel(conn, runner, shop)
    mistake = await operate(conn, runner, "retry", {}, {"ids": [shop.fraud]}, priority=1)
    await undone(conn, runner, mistake, priority=1)
    assert (await finish(conn, runner, slow))["totals"] == SKIPPED


async def test_undo_of_an_older_retry_counts_as_a_cancellation(conn, runner, shop):
    await shop.client.cancel(shop.fraud)
    mistake = await operate(conn, runner, "retry", {}, {"ids": [shop.fraud]})
    slow = await stalled(conn, runner, "retry", WORK, {})
    await undone(conn, runner, mistake, priority=1)
    assert (await finish(conn, runner, slow))["totals"] == SKIPPED


async def test_retry_skips_the_jobs_of_a_cancellation_that_is_resumed_later(conn, runner, shop):
    cancel = await submit(conn, "cancel", {"ids": [shop.fraud]}, {})
    await control.pause(conn, cancel["id"])
    retry = await stalled(conn, runner, "retry", WORK, {}, state="running")
    await control.resume(conn, cancel["id"])
    assert (await finish(conn, runner, retry))["totals"] == SKIPPED


async def test_retry_waits_for_an_open_cancellation_and_then_skips_its_job(
    conn, connect, runner, shop
):
    retry = await stalled(conn, runner, "retry", WORK, {}, state="running")
    await set_wait(conn, retry, None)
    other = await connect()
    async with other.transaction():
        await cancel_job(other, shop.fraud)
        await runner.step()
        assert (await now(conn, retry))["pending"] == 1
    assert (await finish(conn, runner, retry))["totals"] == SKIPPED


async def test_retry_takes_a_job_that_has_expired_meanwhile(conn, runner, shop):
    retry = await stalled(conn, runner, "retry", WITH_CANCELLED, {}, state="running")
    await shop.client.retry(shop.fraud)
    world = await World.on(conn)
    await world.finish(await world.claim(), "cancelled", error={"error": "late", "kind": "Expired"})
    assert (await finish(conn, runner, retry))["processed"] == 3


@pytest.mark.parametrize("moment", ["before the stop", "after the stop", "in the continuation"])
async def test_continuation_leaves_the_job_cancelled(conn, runner, shop, moment):
    retry = await stalled(conn, runner, "retry", WORK, {}, state="running")
    if moment == "before the stop":
        await shop.client.cancel(shop.fraud)
    await control.cancel(conn, retry["id"])
    await run_to_end(runner)
    assert "cancelled" not in (await now(conn, retry))["remaining"]
    if moment == "after the stop":
        await shop.client.cancel(shop.fraud)
    rest = await submit_continuation(conn, retry["id"])
    if moment == "in the continuation":
        await shop.client.cancel(shop.fraud)
    rest = await finish(conn, runner, rest)
    assert (rest["processed"], rest["remaining"]) == (2, {})
    assert await shop.run_all() == shop.honest


@pytest.mark.parametrize("retry_by", [submit, confirmed])
@pytest.mark.parametrize("cancel_by", [submit, confirmed])
async def test_cancel_and_retry_in_a_row_retry_the_jobs(conn, runner, shop, cancel_by, retry_by):
    cancel = await cancel_by(conn, "cancel", WORK, {})
    retry = await retry_by(conn, "retry", WITH_CANCELLED, {})
    await run_to_end(runner)
    assert [(await now(conn, one))["processed"] for one in (cancel, retry)] == [3, 3]


@pytest.mark.parametrize("retried", [WORK, WORK | {"state": "retryable"}], ids=str)
@pytest.mark.parametrize(
    ("cancel_by", "search"),
    [
        (submit, {}),
        (confirmed, {}),
        (confirmed, {"state": "retryable"}),
        (confirmed, {"attempt_gte": 1}),
        (confirmed, {"queues": ["default", "slow"]}),
    ],
)
async def test_cancellation_passes_a_slow_retry(conn, runner, shop, *, cancel_by, search, retried):
    retry = await stalled(conn, runner, "retry", retried, {"queue": "slow"}, state="running")
    cancel = await cancel_by(conn, "cancel", search | {"ids": [shop.fraud]}, {})
    assert await awaited_by(conn, runner, cancel) is None
    assert (await finish(conn, runner, retry))["totals"] == SKIPPED


async def test_cancellation_passes_the_slow_undo_of_a_retry(conn, runner, shop):
    retry = await operate(conn, runner, "retry", {}, WORK)
    await delayed(conn, runner, await undo(conn, retry["id"]), "running")
    assert await awaited_by(conn, runner, await confirmed(conn, "cancel", WORK, {})) is None
    assert await jobs_by(conn, "state") == {"cancelled": 3}


RESCUES = [({"queue": "rescued"}, {"queue": "default"}), ({"priority": 1}, WORK | {"priority": 2})]


@pytest.mark.parametrize("cancel_by", [submit, confirmed])
@pytest.mark.parametrize(("spec", "search"), RESCUES)
async def test_retry_in_a_row_rescues_jobs_from_a_cancellation(
    conn, runner, shop, *, cancel_by, spec, search
):
    retry = await stalled(conn, runner, "retry", {"ids": shop.honest}, spec)
    await cancel_by(conn, "cancel", search, {}, follows=[retry["id"]], hold_jobs=False)
    await run_to_end(runner)
    await finish(conn, runner, retry)
    assert await shop.run_all() == shop.honest


@pytest.mark.parametrize(("spec", "search"), RESCUES)
async def test_retry_rescues_no_job_that_a_cancellation_holds(conn, runner, shop, spec, search):
    retry = await stalled(conn, runner, "retry", WORK, spec, state="running")
    with pytest.raises(awa.Conflict):
        await confirmed(conn, "cancel", search, {})
    cancel = await confirmed(conn, "cancel", search, {}, priority=1)
    assert await awaited_by(conn, runner, cancel) is None
    await finish(conn, runner, retry)
    assert await shop.run_all() == []


@pytest.fixture
async def family(database_url):
    """A client with a workflow whose grandchild waits in the queue `charges`, and its log."""
    async with awa.AsyncClient(database_url) as client:
        charged = []

        @client.task(queue="charges", kind="charge")
        async def charge():
            charged.append(1)

        @client.workflow(kind="pay")
        async def pay():
            await charge.run()

        @client.workflow(kind="order")
        async def order():
            await pay.run()

        await order.enqueue()
        await drain(client, "default")
        yield client, charged


async def test_retry_of_a_workflow_leaves_its_descendant_cancelled(conn, runner, family):
    client, charged = family
    retry = await submit(conn, "retry", {"kind": "order"}, {})
    await control.pause(conn, retry["id"])
    (child,) = await rows(conn, "SELECT id FROM awa.jobs WHERE kind = 'charge'")
    await client.cancel(child["id"])
    await drain(client)
    await control.resume(conn, retry["id"])
    assert (await finish(conn, runner, retry))["totals"] == {"skipped": {"cancelled_since": 1}}
    await drain(client)
    assert charged == []

    await operate(conn, runner, "retry", {}, {"kind": "order"})
    await drain(client)
    assert charged == [1]


async def test_retry_takes_children_that_follow_an_earlier_cancellation(conn, runner, family):
    client, charged = family
    await operate(conn, runner, "cancel", {}, {"kind": "order"})
    retry = await submit(conn, "retry", {"state": "cancelled"}, {})
    await control.pause(conn, retry["id"])
    await drain(client, "default")
    await control.resume(conn, retry["id"])
    assert (await finish(conn, runner, retry))["processed"] == 3
    await drain(client)
    assert charged == [1]
