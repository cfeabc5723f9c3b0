"""`celery beat` and Awa's scheduler run each tick once, whichever of them is running."""

from datetime import UTC, datetime, timedelta
from uuid import uuid4

import pytest
from celery import Celery
from celery.beat import Scheduler
from celery.schedules import crontab

from awa.contrib.celery.internals import beat as beat_module
from awa.core.engine.working import runtimes
from awa.cron import service as cron

START = datetime.now(UTC).replace(minute=0, second=0, microsecond=0) + timedelta(days=1)
HOUR = timedelta(hours=1)


class Both:
    """An hourly entry with both schedulers, whose clocks the test sets."""

    def __init__(self, app, conn, monkeypatch):
        self.app, self.conn, self.monkeypatch = app, conn, monkeypatch
        self.scheduler = Scheduler(app)

    async def start_worker(self, name="shop"):
        declared = beat_module.Beat(self.app).schedules(f"{name}.beat")
        entries = await cron.declare(self.conn, name, declared)
        self.worker = uuid4()
        await runtimes.register(self.conn, self.worker, ["worker"], {}, app=name, schedules=entries)
        await cron.retire_unused(self.conn)

    async def stop_worker(self):
        await runtimes.stop(self.conn, self.worker)

    async def leader(self, hour):
        await cron.fire_due(self.conn, START + hour * HOUR)

    async def beat(self, hour):
        clock = type("Clock", (), {"now": lambda _: START + hour * HOUR})
        self.monkeypatch.setattr(beat_module, "datetime", clock)
        self.scheduler.apply_entry(self.scheduler.schedule["invoices"], self.scheduler.producer)

    async def queues(self):
        cursor = await self.conn.execute("SELECT queue FROM awa.jobs ORDER BY id")
        return [queue for (queue,) in await cursor.fetchall()]


@pytest.fixture(params=[crontab(minute=0), 3600], ids=["crontab", "interval"])
def app(request, idle):
    with Celery("shop", broker="awa://", set_as_current=False) as app:
        app.conf.beat_schedule = {"invoices": {"task": "invoices", "schedule": request.param}}
        yield app


@pytest.fixture
def both(app, conn, monkeypatch):
    return Both(app, conn, monkeypatch)


@pytest.mark.parametrize("name", ["shop", "native"])
async def test_tick_runs_once_whichever_scheduler_is_first(both, name):
    await both.start_worker(name)
    await both.leader(0)
    await both.beat(0)
    await both.beat(1)
    await both.leader(1)
    assert await both.queues() == [f"{name}.beat"] * 2


@pytest.mark.parametrize("is_retired", [False, True])
async def test_beat_publishes_while_the_worker_is_away(both, conn, is_retired):
    await both.beat(-48)
    await both.start_worker()
    await both.leader(0)
    await both.stop_worker()
    if is_retired:  # as by `celery worker`
        await runtimes.register(conn, uuid4(), ["worker"], {}, app="shop", schedules=[])
        assert await cron.retire_unused(conn) == 1
    for hour in (0, 1, 2):
        await both.beat(hour)
    await both.start_worker()
    await both.leader(2)
    await both.leader(3)
    assert await both.queues() == ["celery", "shop.beat", "celery", "celery", "shop.beat"]


async def test_beat_publishes_a_tick_from_before_the_first_worker(both):
    await both.start_worker()
    await both.beat(-48)
    assert await both.queues() == ["celery"]


async def test_pause_holds_for_beat_too(both, conn):
    await both.start_worker()
    await cron.pause(conn, "invoices")
    await both.beat(0)
    assert await both.queues() == []


async def test_entry_of_another_application_is_independent(both):
    await both.start_worker()
    await both.leader(0)
    both.app.main = "billing"
    await both.beat(0)
    assert await both.queues() == ["shop.beat", "celery"]
