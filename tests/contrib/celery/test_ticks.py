"""The ticks of `beat_schedule` are published as Celery's beat publishes them."""

import itertools
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest
from celery import Celery, Task
from celery.beat import BeatLazyFunc
from celery.schedules import crontab

from awa.contrib.celery.internals.application import Application
from awa.contrib.celery.internals.beat import Beat
from awa.contrib.celery.internals.tracing import Call
from awa.contrib.celery.messages import time_of


def work(n=None):
    return n


class Locked(Task):
    def apply_async(self, *args, **options):
        if options.get("raises"):
            raise KeyError("already queued")


@pytest.fixture
def tick(idle):
    """Publish a tick of an entry, and return the report."""
    with Celery("ticks", broker="awa://", set_as_current=False) as app:
        app.task(name="refresh", expires=60, shared=False)(work)
        app.conf.task_routes = {"refresh": {"queue": "slow"}}
        app.task(name="locked", base=Locked, shared=False)(work)
        celery = Application(app, worker=object())

        def publish(**entry):
            app.conf.beat_schedule = {"entry": {"schedule": 1, **entry}}
            (schedule,) = celery.beat.schedules("ticks.beat")
            options = schedule.job.options
            meta = options["metadata"]["celery"]
            return celery.publish_tick(Call(1, options["kind"], options["queue"], 2, 1, "{}", meta))

        yield publish


def test_each_tick_gets_its_own_id_expiry_and_lazy_arguments(tick):
    args = [BeatLazyFunc(next, itertools.count())]
    first, before = tick(task="refresh", args=args), datetime.now(UTC)
    second = tick(task="refresh", args=args, options={"countdown": 600})
    assert [one.effects.retry[:2] for one in (first, second)] == [
        ('{"n":0}', "slow"),
        ('{"n":1}', "slow"),
    ]
    assert first.meta["id"] != second.meta["id"] == second.effects.task_id
    assert (time_of(second.meta["expires"]) - before).total_seconds() >= 60
    assert first.delay_s == 0 < second.delay_s


def test_apply_async_of_the_task_decides_whether_it_runs(tick):
    skipped, failed = tick(task="locked"), tick(task="locked", options={"raises": True})
    assert (skipped.outcome, skipped.error["kind"]) == ("cancelled", "Skipped")
    assert (failed.outcome, failed.error["kind"]) == ("failed", "KeyError")


def test_the_task_of_another_application_gets_a_job_of_its_own(tick):
    report = tick(task="elsewhere", options={"queue": "theirs"})
    assert report.outcome == "completed"
    assert [(job.options["kind"], job.options["queue"]) for job in report.effects.jobs] == [
        ("elsewhere", "theirs")
    ]


@pytest.mark.parametrize(
    ("settings", "nowfun", "zone"),
    [
        ({}, None, "UTC"),
        ({"timezone": "Europe/Berlin"}, None, "Europe/Berlin"),
        ({"enable_utc": False}, None, "Asia/Kolkata"),
        ({}, lambda: datetime.now(ZoneInfo("Asia/Tokyo")), "Asia/Tokyo"),
    ],
)
def test_crontab_uses_the_zone_that_beat_would(monkeypatch, settings, nowfun, zone):
    monkeypatch.setenv("TZ", "Asia/Kolkata")
    with Celery(broker="awa://", set_as_current=False) as app:
        entry = {"task": "any", "schedule": crontab(0, 9, nowfun=nowfun)}
        app.conf.update(beat_schedule={"entry": entry}, **settings)
        assert [one.timezone for one in Beat(app).schedules("beat")] == [zone]
