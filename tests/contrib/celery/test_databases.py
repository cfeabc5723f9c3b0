"""The database and the transaction that a task is published to."""

import json
import pickle
from datetime import UTC, datetime
from types import SimpleNamespace

import psycopg
import pytest
from celery import Celery, Task
from django.db import DataError, transaction
from kombu.exceptions import OperationalError

import awa
from awa.contrib.celery import effects, publish_through
from awa.contrib.celery.database import database_of
from awa.contrib.celery.internals import transport
from awa.contrib.celery.internals.tracing import Call, Tracer
from awa.contrib.django import apps
from awa.testing import drain
from tests.contrib.celery.shop import add, app, routed


def kinds(url):
    with psycopg.connect(url) as conn:
        return [kind for (kind,) in conn.execute("SELECT kind FROM awa.jobs ORDER BY id")]


@pytest.mark.parametrize("is_copied", [False, True])
def test_djangos_database_wins_over_database_url(
    idle, django_db, second_url, monkeypatch, is_copied
):
    monkeypatch.setenv("DATABASE_URL", second_url)
    monkeypatch.setenv("AWA_DATABASE_URL", second_url if is_copied else "")
    monkeypatch.setenv("_FALLBACK_DATABASE_URL", second_url)
    add.delay(1, 2)
    assert (kinds(idle.url), kinds(second_url)) == (["add"], [])


def test_tasks_and_results_of_another_application_go_to_its_database(idle, second_url):
    other = Celery(broker=f"awa+{second_url}", backend=f"awa+{second_url}", set_as_current=False)
    alias = Celery(broker=f"awa+{idle.url}&application_name=alias", set_as_current=False)
    with effects.running(effects.Running(database_of("awa://"), effects.Effects())) as attempt:
        other.send_task("theirs")
        other.backend.store_result("theirs", 1, "SUCCESS")
        alias.send_task("ours")
    assert [job.options["kind"] for job in attempt.effects.jobs] == ["ours"]
    assert pickle.loads(pickle.dumps(other.AsyncResult("theirs"))).result == 1
    with psycopg.connect(idle.url) as conn, publish_through(conn):
        other.send_task("theirs too")
    assert (kinds(idle.url), kinds(second_url)) == ([], ["theirs", "theirs too"])


def test_a_setting_keeps_tasks_out_of_djangos_transaction(idle, django_db, caplog):
    base = type("Singleton", (Task,), {"__module__": "celery_singleton.singleton"})
    for joins in (False, True):
        with Celery(broker="awa://", broker_transport_options={"transactions": joins}) as own:
            task = own.task(name=f"joins {joins}", base=base, shared=False)(add.run)
            with transaction.atomic():
                task.delay(1, 2)
                transaction.set_rollback(True)
        assert ("celery-singleton keeps its lock" in caplog.text) is joins
    assert kinds(idle.url) == ["joins False"]


def test_a_task_is_published_at_once_after_the_transaction_has_failed(idle, django_db):
    with transaction.atomic():
        with pytest.raises(DataError), django_db.cursor() as cursor:
            cursor.execute("SELECT 1 / 0")
        add.delay(1, 2)
        transaction.set_rollback(True)
    assert kinds(idle.url) == ["add"]


def test_djangos_default_database_is_migrated_before_a_setting_names_it(django_db, monkeypatch):
    monkeypatch.delenv("AWA_DATABASE_URL", raising=False)
    monkeypatch.setattr(apps, "_has_tasks", lambda _: False)
    for urls in (set(), {"awa+postgresql://elsewhere"}):
        monkeypatch.setattr(transport, "broker_urls", urls.copy)
        assert apps._is_only_choice("default") == (not urls)


def test_a_replacement_survives_the_rollback_that_replace_causes(idle, django_db):
    with Celery(broker="awa://", backend="awa://") as own:

        @own.task(name="replacing", bind=True, shared=False)
        def replacing(self):
            with transaction.atomic():
                self.replace(own.signature("replacement"))

        call = Call(1, "replacing", "celery", 2, 1, "{}", {"id": "one"})
        assert Tracer(own, SimpleNamespace(hostname="here")).run(call).outcome == "completed"
    assert kinds(idle.url) == ["replacement"]


@pytest.mark.parametrize("lazy", [False, True])
def test_a_part_that_is_added_to_a_chord_survives_a_rollback(idle, django_db, lazy):
    with Celery(broker="awa://", backend="awa://") as own:

        @own.task(name="adding", bind=True, shared=False)
        def adding(self):
            with transaction.atomic():
                added = self.add_to_chord(own.signature("added"), lazy=lazy)
                if lazy:
                    added.delay()
                own.send_task("dropped")
                transaction.set_rollback(True)

        args = json.dumps({"secret_canvas": json.dumps({"chord": own.signature("body")})})
        call = Call(1, "adding", "celery", 2, 1, args, {"id": "one", "group": "all"})
        assert Tracer(own, SimpleNamespace(hostname="here")).run(call).outcome == "completed"
    assert kinds(idle.url) == ["added"]
    assert idle.rows("SELECT group_id, added FROM awa.celery_chords") == [("all", 1)]


@pytest.mark.parametrize("mode", ["ISOLATION LEVEL SERIALIZABLE", "READ ONLY"])
def test_a_task_waits_for_the_commit_of_a_transaction_that_it_cannot_join(idle, django_db, mode):
    for rolls_back in (True, False):
        with transaction.atomic(), django_db.cursor() as cursor:
            cursor.execute(f"SET TRANSACTION {mode}")
            add.delay(1, 2)
            assert kinds(idle.url) == []
            transaction.set_rollback(rolls_back)
    assert kinds(idle.url) == ["add"]


def test_an_error_in_djangos_transaction_names_the_remedy(idle, django_db):
    with transaction.atomic(), django_db.cursor() as cursor:
        cursor.execute("SET LOCAL ROLE pg_monitor")
        with pytest.raises(OperationalError, match="use on_commit"):
            add.delay(1, 2)
        transaction.set_rollback(True)


def test_a_time_without_a_zone_is_utc(idle, monkeypatch):
    monkeypatch.setenv("PGTZ", "Asia/Tokyo")
    eta = datetime(2099, 1, 1, tzinfo=UTC)
    assert idle.job(add.apply_async((1, 2), eta=eta.replace(tzinfo=None)), "run_at") == eta


def test_the_length_of_a_queue_counts_its_due_jobs(idle):
    sent = [add.delay(1, n) for n in range(2)]
    add.apply_async((1, 2), countdown=600)
    with app.connection() as connection, connection.SimpleQueue("celery") as queue:
        client = connection.default_channel.client
        assert (queue.qsize(), client.llen("celery"), client.llen("unknown")) == (2, 2, 0)
        assert sent[1].id.encode() in client.lrange("celery", 0, -1)[0]
        with pytest.raises(AttributeError, match="no Redis command 'set'"):
            client.set("key", 1)
        assert (app.control.purge(), queue.qsize()) == (3, 0)


async def test_delay_in_the_body_of_a_workflow_is_refused_in_a_replay(idle):
    async with awa.AsyncClient(idle.url) as client:

        @client.workflow
        async def order() -> None:
            routed.delay("ada", "secret")
            await awa.receive("paid")

        job = await order.enqueue()
        await drain(client)
        ended = await client.get_job(job.id)
    assert "would publish a Celery task again" in ended.errors[-1]["error"]
    assert kinds(idle.url).count("routed") <= 1
