"""Jobs that Django's client enqueues can be sequential, and the admin explains a halted key."""

import html
import re

import pytest
from django.db import transaction
from django.test import Client

import awa
from tests.contrib.django_site import Staff
from tests.fixtures.waiting import until


def test_line_has_the_committed_jobs_in_the_order_of_their_enqueues(django_db):
    from awa.contrib.django.clients import make_client

    @make_client().task(kind="apply", concurrency_key="account-{account}", sequential=True)
    def apply(account: int) -> None: ...

    apply.enqueue_sync(1)
    with transaction.atomic():
        apply.enqueue_sync(1)
        transaction.set_rollback(True)
    with transaction.atomic():
        second = apply.options(priority=4).enqueue_sync(1)
        apply.options(priority=1).enqueue_sync(1)
    with django_db.cursor() as cursor:
        cursor.execute("SELECT awa.first_in_line('account-1')")
        assert cursor.fetchone() == (second.id,)


@pytest.mark.parametrize("state", ["failed", "dead letter", "retryable"])
def test_admin_says_that_later_jobs_wait_and_links_to_the_repairs(django_db, database_url, state):
    with awa.Client(database_url) as client:

        @client.task(concurrency_key="k", sequential=True, backoff=[0, 0, 3_600])
        def apply() -> None:
            raise KeyError("currency")

        attempts = 25 if state == "retryable" else 3
        first, second = (apply.options(max_attempts=attempts).enqueue_sync() for _ in range(2))
        client.start(["default"])
        until(lambda: (job := client.get_job(first.id)).attempt == 3 and len(job.errors) == 3)
        if state == "dead letter":
            moving = client.submit_batch_operation("move_to_dlq", {}, {"ids": [first.id]})
            client.wait_batch_operation(moving["id"], timeout=120)
    web = Client(staff=Staff(("view_job", "view_queue", "change_job", "delete_job")))
    for page in ("job/", "queue/", f"job/{first.id}/", f"job/{second.id}/"):
        note = web.get(f"/admin/awa/{page}").text.partition("Later jobs of the same key wait")[2]
        retry, remove = re.findall(r'href="([^"]+action=[^"]+)"', note.partition("</li>")[0])
        for link in (retry, remove):
            assert web.get(html.unescape(link)).context_data["preview"]["total_matched"] == 1
