"""Views set and remove schedules in Django's transaction."""

import pytest
from asgiref.sync import async_to_sync
from django.db import transaction

import awa


def test_schedules_are_part_of_the_transaction(django_db):
    from awa.contrib.django.clients import make_client

    client, job = make_client(), awa.Draft({"customer": 42}, kind="report")
    client.set_cron_job_sync("kept", "@daily", job)
    with transaction.atomic():
        client.set_cron_job_sync("a", "@daily", job)
        client.set_cron_job_sync("b", "@daily", job, connection=django_db)
        async_to_sync(client.set_cron_job)("c", "@daily", job)
        client.remove_cron_job_sync("kept")
        transaction.set_rollback(True)
    assert client.remove_cron_job_sync("kept")["args"] == job.args
    for name in "abc":
        with pytest.raises(awa.NotFound):
            client.remove_cron_job_sync(name)


def test_every_method_works_in_the_transaction(django_db):
    from awa.contrib.django.clients import make_client

    client, job = make_client(), awa.Draft({"customer": 42}, kind="report")
    methods = [name for name in dir(awa.AsyncClient) if "cron" in name]
    assert [name for name in methods if not hasattr(client, f"{name}_sync")] == []
    with transaction.atomic(), django_db.cursor() as cursor:
        client.set_cron_job_sync("r", "@yearly", job)
        cursor.execute("UPDATE awa.cron_jobs SET created_at = now() - interval '2 years'")
        assert async_to_sync(client.list_cron_jobs)()[0]["args"] == job.args
        assert client.cron_jobs_page_sync()[0][0]["name"] == "r"
        assert async_to_sync(client.get_cron_job)("r")["missed_ticks"] == 2
        assert len(client.preview_cron_backfill_sync("r", "999d")["ticks"]) == 2
        assert len(client.backfill_cron_job_sync("r", "999d")["job_ids"]) == 2
        assert client.pause_cron_job_sync("r", reason="unpaid")["state"] == "paused"
        assert client.resume_cron_job_sync("r")["state"] == "active"
        assert client.trigger_cron_job_sync("r").kind == "report"
        assert client.change_cron_jobs_sync(search="r", to_queue="slow")["count"] == 1
        for name in "pause", "resume", "remove":
            assert getattr(client, f"{name}_cron_jobs_sync")(kind="report")["count"] == 1
        client.set_cron_job_sync("later", "@yearly", job)
        cursor.execute("SELECT count(*) FROM awa.events WHERE subject = 'later'")
        assert cursor.fetchone() == (1,)
        transaction.set_rollback(True)
    assert client.list_cron_jobs_sync() == []
