"""The setups that the guides recommend page nobody, while hanging calls and lost workers do."""

from functools import partial

import psycopg
import pytest

from awa.batch.request import approval
from awa.batch.submit.submit import submit
from awa.cron import backfill
from awa.cron import service as cron
from awa.queues import service as queues
from tests.cron.kit import since_start
from tests.incidents.installation import Installation
from tests.rules import kit

FOREVER_S = 10**6
SIGNS_OF_LIFE = ("progress", "checkpoints", "steps", "update_state")
STUCK = "Queue default is stuck behind jobs of the kind {}".format
NO_WORKER = "No worker is running"


@pytest.fixture
async def shop(databases, simulated_url):
    with databases.copy_of(simulated_url) as url:
        async with await psycopg.AsyncConnection.connect(url, autocommit=True) as conn:
            installation = Installation(conn)
            await installation.begin()
            yield installation


async def earlier(shop, jobs, kind, takes_s, queue="default"):
    """Let some jobs complete, a day before the night."""
    worker = await shop.start(jobs, [queue])
    await shop.enqueue(jobs, kind, queue=queue)
    claimed = await worker.claim(jobs, queue)
    await shop.skip(takes_s)
    await worker.finish(claimed)
    await shop.stop(worker)
    for seconds in (10, 86_400):
        await shop.skip(seconds)
        await shop.lead()


async def exports_among_mails(shop, reports=None):
    await earlier(shop, 50, "mail", 1)
    await shop.start()
    await shop.enqueue(2, "export", 110, reports)
    await shop.enqueue(8, "mail")
    await shop.run(140)


async def cpu_work_of_its_usual_length(shop):
    await earlier(shop, 2, "export", 110)
    await exports_among_mails(shop)


async def large_jobs_of_a_kind_in_their_own_queue(shop):
    await earlier(shop, 2, "export", 110, "large")
    await earlier(shop, 50, "export", 1)
    await shop.start(1, ["large"])
    await shop.enqueue(3, "export", 110, queue="large")
    await shop.run(130)


async def queues_that_share_slots(shop):
    await shop.start(2, ["default", "reports"])
    await shop.enqueue(4, "export", 100, "progress", queue="reports")
    await shop.run(10)
    await shop.enqueue(6, "mail", 30)
    await shop.run(150)


async def autoscaling(shop):
    await shop.start(1)
    await shop.enqueue(8, "export", 110, "progress")
    await shop.run(80)
    added = [await shop.start(1) for _ in range(4)]
    await shop.run(50)
    for worker in added:
        await shop.stop(worker)
    await shop.run(20)


async def scaling_from_zero_or_bursts(shop):
    for _ in range(2):
        await shop.enqueue(4, "mail")
        await shop.run(10)
        await shop.skip(240)
        await shop.run(10)
        worker = await shop.start()
        await shop.run(30)
        await shop.stop(worker)


async def rolling_deploy(shop):
    workers = [await shop.start(1) for _ in range(2)]
    await shop.enqueue(6, "export", 90, "progress")
    for worker in workers:
        await shop.run(40)
        await shop.start(1)
        await shop.stop(worker)
    await shop.run(70)


async def rate_limit(shop):
    await shop.world.limit(rate_limit=1, rate_period_seconds=100)
    await shop.start()
    await shop.enqueue(5, "mail")
    await shop.run(130)


async def limit_rule(shop):
    await kit.create(shop.world, "limit", {"max_running": 1}, kind="export")
    await shop.start()
    await shop.enqueue(3, "export", 90, "progress")
    await shop.run(120)


async def strict_order(shop):
    await shop.start()
    order = {"concurrency_key": "a", "concurrency_limit": 1, "metadata": {"_awa_sequential": True}}
    await shop.enqueue(3, "export", 120, "progress", **order)
    await shop.run(80)
    await shop.enqueue(1, "mail", 30)
    await shop.run(60)


async def jobs_that_wait(shop, ends):
    await shop.start(1)
    await shop.enqueue(12, "order", ends=ends)
    await shop.run(90)


async def rules_while_scaled_to_zero(shop):
    await kit.create(shop.world, "hold", kind="charge")
    await kit.create(shop.world, "limit", {"max_running": 2}, kind="mail")
    await shop.enqueue(5, "charge")
    await scaling_from_zero_or_bursts(shop)


async def trial_that_waits_for_its_approval(shop):
    await approval.set_policy(shop.conn, more_than=5)
    await shop.enqueue(20, "mail")
    trial = {"jobs": 2, "min_success": 0.8}
    move = await submit(shop.conn, "move_queue", {"kind": "mail"}, {"queue": "new"}, trial=trial)
    assert move["approval"]["state"] == "requested"
    await shop.start(1)
    await shop.run(90)


async def backfill_of_a_paused_schedule(shop):
    await since_start(shop.conn)
    await cron.pause(shop.conn, "report")
    await backfill.backfill(shop.conn, "report", "1d")
    await shop.start(1)
    await shop.run(90)


def named(night, **options):
    name = "-".join([night.__name__, *map(str, options.values())])
    return pytest.param(partial(night, **options), id=name)


@pytest.mark.sample(2)
@pytest.mark.parametrize(
    "night",
    [
        *(named(exports_among_mails, reports=how) for how in SIGNS_OF_LIFE),
        cpu_work_of_its_usual_length,
        large_jobs_of_a_kind_in_their_own_queue,
        queues_that_share_slots,
        autoscaling,
        scaling_from_zero_or_bursts,
        rolling_deploy,
        rate_limit,
        limit_rule,
        strict_order,
        named(jobs_that_wait, ends="waiting"),  # for a callback
        named(jobs_that_wait, ends="snoozed"),  # as a sleeping workflow does
        rules_while_scaled_to_zero,
        trial_that_waits_for_its_approval,
        backfill_of_a_paused_schedule,
    ],
)
async def test_healthy_night_has_no_problem(shop, night):
    await night(shop)
    assert shop.problems == {}
    assert shop.ended


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    "calls",
    [(FOREVER_S, None), (FOREVER_S, "progress at first"), (30, "the start", "retried")],
    ids=["silent", "after some progress", "timing out"],
)
async def test_hanging_calls_are_reported_beside_slow_jobs_with_progress(shop, calls):
    await earlier(shop, 20, "export", 250)
    await earlier(shop, 2, "charge", 1)
    await shop.start(3)
    await shop.enqueue(2, "export", 250, "progress")
    await shop.enqueue(9, "charge", *calls)
    await shop.run(110)
    assert list(shop.problems) == [STUCK("charge")]


async def test_slow_kind_is_reported_once_it_is_overdue(shop):
    await earlier(shop, 2, "export", 60)
    await shop.start()
    await shop.enqueue(4, "export", FOREVER_S)
    await shop.run(120)
    assert shop.problems == {STUCK("export"): shop.now_s}


async def test_lost_worker_is_reported_without_time_for_a_cold_start(shop):
    worker = await shop.start()
    await shop.enqueue(9, "export", 110, "progress")
    await shop.run(20)
    shop.lose(worker)
    await shop.run(10)
    for _ in range(4):  # first it is stale, and then dead
        await shop.run(10)
        assert shop.problems.pop(NO_WORKER)


@pytest.mark.parametrize("is_limited", [False, True])
async def test_autoscaler_that_starts_no_worker_is_reported(shop, is_limited):
    if is_limited:
        await kit.create(shop.world, "limit", {"max_running": 1}, kind="mail")
    await shop.enqueue(5, "mail")
    worker = await shop.start()
    await worker.finish(await kit.take(worker, 2))
    await shop.stop(worker)
    await shop.run(10)
    await shop.skip(300)
    await shop.run(10)
    assert list(shop.problems) == [NO_WORKER]


async def test_cold_start_gets_its_time_again_after_a_crash_is_over(shop):
    await shop.stop(await shop.start())
    shop.lose(await shop.start())
    await shop.run(50)
    await shop.enqueue(5, "mail")
    await shop.run(10)
    assert shop.problems.pop(NO_WORKER)
    await shop.stop(await shop.start())
    await shop.run(10)
    assert shop.problems == {}


@pytest.mark.parametrize("obstacle", ["pause", "pause and limit", "hold"])
async def test_time_for_a_cold_start_begins_when_the_jobs_can_start(shop, obstacle):
    if obstacle == "hold":
        resume = partial(kit.end, shop.world, await kit.create(shop.world, "hold", kind="mail"))
    await shop.enqueue(5, "mail")
    if obstacle == "pause and limit":
        await kit.create(shop.world, "limit", {"max_running": 1}, kind="mail")
        worker = await shop.start()
        await worker.finish(await kit.take(worker, 2))
        await shop.stop(worker)
    if obstacle != "hold":
        await shop.world.pause()
        resume = partial(queues.resume, shop.conn, "default")
    await shop.run(10)
    await shop.skip(600)
    await resume()
    await shop.run(20)
    assert shop.problems == {}
    await shop.skip(300)
    await shop.run(10)
    assert list(shop.problems) == [NO_WORKER]
