"""The steps of the guide for the switch from Redis and for the way back lose no task."""

import json

import pytest
from celery import Celery, chord

from tests.contrib.celery.conftest import WAIT_S, started
from tests.fixtures.waiting import until

WORKER = ["celery", "-A", "tests.contrib.celery.compared", "worker", "-c2", "--without-mingle"]


def worker(folder, read, write, backend):
    settings = {"broker_url": read, "broker_write_url": write, "result_backend": backend}
    return started(WORKER, COMPARED=json.dumps(settings), COMPARED_FOLDER=str(folder))


def publish_work(app):
    """Leave messages in the broker: one with an ETA, a chain, a retry and an open chord."""
    task = app.signature
    return [
        app.send_task("add", (1, 2), countdown=1),
        (task("add", (1, 1)) | task("add", (2,))).delay(),
        app.send_task("flaky", (1,)),
        chord([task("add", (2, 3)), task("flaky", (1,))], task("echo"), app=app).delay(),
    ]


RESULTS = [3, 4, 1, [[[5, 1]], {}]]


@pytest.fixture
def on_redis(redis_url):
    """An application whose results can be collected after Redis has gone, during any later test."""
    with Celery(broker=redis_url, backend=redis_url) as app:
        yield app
        consumer = app.backend.result_consumer
        consumer.stop()
        consumer._pubsub = None  # or a result's destructor would connect again to unsubscribe


@pytest.mark.long
def test_the_switch_from_redis_loses_nothing(idle, redis_url, on_redis, tmp_path):
    sent = publish_work(on_redis)
    with (
        worker(tmp_path, redis_url, "awa://", redis_url),
        worker(tmp_path, "awa://", "awa://", redis_url),
    ):
        until(lambda: all(one.ready() for one in sent), invariant=True)
        assert [one.get(timeout=WAIT_S) for one in sent] == RESULTS
    kinds = idle.rows("SELECT kind FROM awa.jobs ORDER BY 1")
    assert kinds == [("add",), ("echo",), ("flaky",), ("flaky",)]


@pytest.mark.long
def test_the_way_back_loses_nothing_and_leaves_no_failed_job(idle, redis_url, tmp_path):
    with Celery(broker="awa://", backend="awa://") as before:
        sent = publish_work(before)
        with (
            worker(tmp_path, "awa://", redis_url, "awa://"),
            worker(tmp_path, redis_url, redis_url, "awa://"),
        ):
            assert [one.get(timeout=WAIT_S) for one in sent] == RESULTS
            until(
                lambda: not idle.rows("SELECT FROM awa.jobs WHERE state = 'running'"),
                invariant=True,
            )
    assert idle.rows("SELECT DISTINCT state FROM awa.jobs") == [("completed",)]


def test_doctor_reports_chords_that_cannot_end(idle, bare):
    def codes():
        findings = bare("--database-url", idle.url, "--json", "doctor").document["findings"]
        return [one["code"] for one in findings if "chord" in one["code"]]

    with Celery(broker="awa://", backend="awa://") as app:
        first = app.signature("add", (1, 2)) | app.signature("add", (3,))
        chord([first, first.clone()], app.signature("echo"), app=app).delay()
    idle.rows("UPDATE awa.celery_chords SET changed_at = now() - interval '1 hour'")
    assert codes() == []
    idle.rows("SELECT awa.celery_size_chords('{lost}', '{2}', '{0}')")
    idle.rows("UPDATE awa.celery_chords SET changed_at = now() - interval '1 hour'")
    idle.rows("SELECT awa.celery_end_parts('{old}', '{a}', '{1}', '{0}', '{SUCCESS}', '{x}')")
    assert sorted(codes()) == ["celery_chord_another_backend", "celery_chord_missing"]
