"""The jobs that Celery's calls become."""

import asyncio
import subprocess
import sys
from datetime import UTC, datetime

import psycopg
import pytest
import sqlalchemy
from celery import Celery, chord
from celery.exceptions import TaskRevokedError
from django.db import transaction
from sqlalchemy.orm import Session

import awa
from awa.contrib.celery import publish_through
from awa.core.query.redaction.masking import DEFAULT_MASK
from awa.core.units.formatting import attempts
from awa.cron.schedule import explain
from awa.cron.ticks import next_ticks
from tests.contrib.celery.shop import add, app, routed, total
from tests.fixtures.engine import LOCKED_SLOTS

pytestmark = pytest.mark.storage


def test_the_two_settings_need_no_import(idle):
    url = f"awa+{idle.url}"
    program = (
        "from celery import Celery\n"
        f"app = Celery(broker={url!r}, backend={url!r})\n"
        "print(app.send_task('elsewhere', [1], {'args': 2}).state)"
    )
    assert subprocess.check_output([sys.executable, "-c", program], env={}) == b"PENDING\n"
    assert idle.rows("SELECT kind, args FROM awa.jobs") == [
        ("elsewhere", {"args": 2, "args_": [1]})
    ]


def test_arguments_have_names_so_that_secrets_are_masked(idle):
    first = (routed.s("ada", "hunter2", 3) | routed.si("bob", "hunter3")).delay().parent
    kind, queue, args, metadata = idle.job(first, "kind, queue, args, metadata")
    assert (kind, queue) == ("routed", "mail")
    assert args == {"user": "ada", "password": "hunter2", "more": [3]}
    assert "hunter" not in str(DEFAULT_MASK.row({"args": args, "metadata": metadata}))


def test_options_map_to_those_of_jobs(idle):
    priorities = [add.apply_async((1, 2), priority=one) for one in (None, 0, 3, 6, 9)]
    assert [idle.job(one, "priority") for one in priorities] == [2, 1, 2, 3, 4]
    eta = datetime(2099, 1, 1, tzinfo=UTC)
    assert idle.job(add.apply_async((1, 2), eta=eta), "state, run_at") == ("scheduled", eta)
    assert idle.job(add.apply_async((1, 2), countdown=600)) == "scheduled"
    by_topic = add.apply_async((1, 2), queue="mail", exchange="topics", routing_key="mail.eu.x")
    assert idle.job(by_topic, "queue") == "mail"
    with pytest.raises(awa.ValidationError, match="no queue is bound"):
        add.apply_async((1, 2), queue="mail", exchange="topics", routing_key="post")


def test_the_shown_limit_of_attempts_follows_max_retries(idle):
    with Celery(broker="awa://") as other:
        options = [{}, {"max_retries": 0}, {"retry_kwargs": {"max_retries": 40}}]
        for n, given in enumerate([*options, {"max_retries": None}]):
            other.task(name=f"task{n}", shared=False, **given)(add.run).delay(1, 2)
        other.send_task("unknown")
    with awa.Client(idle.url) as client:
        jobs = [client.get_job(n) for (n,) in idle.rows("SELECT id FROM awa.jobs ORDER BY id")]
    assert list(map(attempts, jobs)) == ["0 of 4", "0 of 1", "0 of 41", "0", "0"]


def test_the_greatest_priority_is_first_with_the_settings_for_rabbitmq(idle):
    with Celery(broker="awa://") as other:
        other.conf.task_queue_max_priority = 9
        sent = [other.send_task("elsewhere", priority=one) for one in (9, 5, 0, None)]
    assert [idle.job(one, "priority") for one in sent] == [1, 2, 4, 4]


def test_urls_are_checked_and_shown_without_secrets():
    url = "awa+postgresql://ada:hunter2@127.0.0.1/shop?password=hunter2"
    with Celery(broker=url, backend=url, set_as_current=False) as other:
        assert "hunter2" not in other.connection().as_uri() + other.backend.as_uri()
    with Celery(broker="awa://127.0.0.1/shop") as other, pytest.raises(awa.ValidationError):
        other.send_task("elsewhere")


def test_eager_mode_needs_no_database():
    with Celery(broker="awa://", backend="awa://") as eager:
        eager.conf.task_always_eager = True
        assert eager.task(name="sum", shared=False)(add.run).delay(2, 2).get() == 4


def test_delay_commits_with_atomic(idle, django_db):
    with pytest.raises(KeyError), transaction.atomic():  # noqa: PT012
        add.delay(1, 2)
        chord([add.s(1, 2)])(total.s())
        raise KeyError
    with transaction.atomic():
        add.delay(3, 4)
        with django_db.cursor() as cursor:
            cursor.execute("SELECT count(*) FROM awa.jobs")
            assert cursor.fetchone() == (1,)
        assert idle.rows("SELECT args FROM awa.jobs") == []
    assert idle.rows("SELECT args FROM awa.jobs") == [({"a": 3, "b": 4},)]
    assert idle.rows("SELECT * FROM awa.celery_chords") == []


def test_delay_waits_for_the_commit_of_another_database(working, django_db):
    with transaction.atomic():
        result = add.delay(1, 2)
        assert working.rows("SELECT FROM awa.celery_jobs WHERE task_id = %s", result.id) == []
    assert result.get(timeout=60) == 3


def test_delay_commits_with_a_named_session(idle):
    engine = sqlalchemy.create_engine(idle.url.replace("postgresql:", "postgresql+psycopg:"))
    with Session(engine) as session, publish_through(session):
        add.delay(1, 2)
        session.rollback()
        chord([add.s(3, 4)])(total.s())
        assert idle.rows("SELECT args FROM awa.jobs") == []
        session.commit()
    engine.dispose()
    assert idle.rows("SELECT args FROM awa.jobs") == [({"a": 3, "b": 4},)]


def test_a_revoked_or_cancelled_job_is_a_revoked_task(idle):
    revoked, cancelled = add.delay(1, 2), add.apply_async((1, 2), countdown=600)
    revoked.revoke()
    with awa.Client(idle.url) as client:
        client.cancel(idle.job(cancelled, "id"))
    for result in (revoked, cancelled):
        assert idle.job(result) == "cancelled"
        with pytest.raises(TaskRevokedError):
            result.get(timeout=60)


def test_retention_keeps_only_what_jobs_still_need(idle):
    waiting, gone = add.delay(1, 2), add.delay(3, 4)
    chord([add.s(1, 2)])(total.s())
    gone.revoke()
    app.backend.store_result(waiting.id, 1, "PROGRESS")
    idle.rows("SELECT awa.delete_ended(ARRAY[%s::bigint])", idle.job(gone, "id"))
    tables = " + ".join(
        f"(SELECT count(*) FROM awa.celery_{t})" for t in ("results", "chords", "revoked")
    )
    for days, rows in ((0, 3), (31, 0)):
        idle.rows("SELECT awa.celery_expire(100, now() + %s * interval '1 day')", days)
        assert idle.rows(f"SELECT {tables}") == [(rows,)]
    kept = {task_id for (task_id,) in idle.rows("SELECT task_id FROM awa.celery_jobs")}
    assert waiting.id in kept
    assert gone.id not in kept


def test_another_consumer_is_refused(idle):
    with app.connection() as connection, pytest.raises(SystemExit, match="awa worker run"):
        app.amqp.TaskConsumer(connection).consume()


def test_a_plus_before_the_weekday_needs_both_day_fields_to_match():
    ticks = next_ticks("0 9 2-8 * +MON", "UTC", datetime(2026, 1, 1, tzinfo=UTC), 2)
    assert [(tick.month, tick.day) for tick in ticks] == [(1, 5), (2, 2)]
    assert "both" in explain("0 9 2-8 * +MON")


async def test_two_workers_that_end_the_last_parts_join_a_chord_once(connect):
    first, second = await connect(), await connect()
    await first.execute("SELECT awa.celery_size_chords('{g}', '{2}', '{0}')")
    end = "SELECT * FROM awa.celery_end_parts('{g}', ARRAY[%s], '{1}', '{0}', '{SUCCESS}', '{x}')"
    async with first.transaction():
        assert await (await first.execute(end, ["a"])).fetchall() == []
        other = asyncio.create_task(second.execute(end, ["b"]))
        blocked = "SELECT pg_blocking_pids(%s) <> '{}'"
        while not (await (await first.execute(blocked, [second.info.backend_pid])).fetchone())[0]:
            assert not other.done()
    assert await (await other).fetchall() == [("g", None)]
    assert await (await first.execute(end, ["b"])).fetchall() == []


async def test_failure_is_not_read_while_the_retry_of_its_task_succeeds(world, connect):
    (job,) = await world.enqueue()
    store = "INSERT INTO awa.celery_results VALUES ('t', %s, true, 'FAILURE', '', 'infinity')"
    await world.conn.execute(store, [job])
    claimed, reader = await world.claim(), await connect()
    is_waiting = "SELECT cardinality(pg_blocking_pids(%s)) > 0"
    async with world.conn.transaction():
        # The reader has seen the failure, and waits before it looks at the job.
        await world.conn.execute("LOCK TABLE awa.deferred_jobs")
        read = asyncio.create_task(reader.execute("SELECT state FROM awa.celery_read('{t}')"))
        while await world.fetch(is_waiting, reader.info.backend_pid) == (False,):
            assert not read.done()
        await world.finish(claimed)
        await world.conn.execute("UPDATE awa.celery_results SET state = 'SUCCESS'")
    assert await (await read).fetchall() == [("SUCCESS",)]


@pytest.mark.lanes
def test_publishing_in_a_transaction_locks_no_closed_slot(idle):
    with psycopg.connect(idle.url) as conn, publish_through(conn):
        for _ in range(8):  # until the plans are generic
            assert add.apply_async((1, 2), task_id="same").state == "PENDING"
            add.apply_async((1, 2), countdown=60)
            chord([add.s(1, 2), add.s(3, 4)])(total.s())
        assert conn.execute(LOCKED_SLOTS).fetchone() == ([],)
