"""A result backend that isn't Awa's hears of jobs that are cancelled, and of their undo."""

import pytest
from celery import Celery
from celery.exceptions import TaskRevokedError

import awa
from tests.contrib.celery.conftest import WAIT_S
from tests.fixtures.waiting import until

pytestmark = pytest.mark.storage

PENDING_REPORTS = "SELECT FROM awa.celery_cancellations"


def test_another_backend_follows_cancellations_and_their_undo(idle, tmp_path):
    backend = f"file://{tmp_path}"
    app = Celery("caller", broker="awa://", backend=backend, set_as_current=False)

    def state(result):
        return app.backend.get_task_meta(result.id, cache=False)["status"]

    early, later = (app.send_task("add", (1, n), countdown=600) for n in range(2))
    purged = app.send_task("add", (1, 2), queue="unserved")
    running = app.send_task("charge", kwargs={"ends": "hang"})
    with awa.Client(idle.url) as client:
        client.cancel(idle.job(early, "id"))  # before any worker has started
        with idle.worker(module="hooked", SHOP_BACKEND=backend):
            until(lambda: idle.notes(running.id))
            client.cancel(idle.job(running, "id"))
            client.drain_queue("unserved")
            selection = {"ids": [idle.job(later, "id")]}
            operation = client.submit_batch_operation("cancel", {}, selection)
            for result in (early, later, purged, running):
                with pytest.raises(TaskRevokedError):
                    result.get(timeout=WAIT_S, interval=0.02)
            done = "SELECT FROM awa.batch_operations WHERE id = %s AND state = 'completed'"
            until(lambda: idle.rows(done, operation["id"]))
            client.undo_batch_operation(operation["id"])
            until(lambda: state(later) == "PENDING")
            client.retry(idle.job(early, "id"))
            until(lambda: state(early) == "SUCCESS" and not idle.rows(PENDING_REPORTS))
            assert (state(early), state(purged)) == ("SUCCESS", "REVOKED")


def test_cancellations_are_not_noted_if_all_applications_use_awas_backend(working):
    until(lambda: working.rows("SELECT FROM awa.celery_notes"))
    result = Celery(broker="awa://", set_as_current=False).send_task("add", (1, 2), countdown=600)
    with awa.Client(working.url) as client:
        client.cancel(working.job(result, "id"))
    assert working.rows(PENDING_REPORTS) == []
