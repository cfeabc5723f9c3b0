"""Previews, lists and the doctor know the workers that serve all queues."""

from uuid import uuid4

import pytest

APP = """
import awa

client = awa.AsyncClient()


@client.task(queue="mail")
async def newsletter() -> None:
    await receipt.options(queue="receipts").enqueue()


@client.task(queue="mail")
async def receipt() -> None: ...
"""


@pytest.fixture
def worker(rows):
    """The record of a worker that names `mail`, serves all queues, and knows the kind `own`."""
    rows(
        f"""INSERT INTO awa.runtimes (id, host, pid, version, roles, queues, kinds, all_queues_slots)
            VALUES ('{uuid4()}', 'host', 1, '', '{{worker}}', '{{"mail": 5}}', '{{own}}', 7)
            RETURNING id"""
    )


@pytest.fixture
def add(rows):
    return lambda kind, queue: rows(f"SELECT awa.enqueue('{kind}', '{{}}', queue => '{queue}')")


@pytest.fixture
def warnings(awa):
    def preview(search="queue:mail"):
        result = awa("--json", "bulk", "move", search, "--to", "slow", "--preview")
        return " ".join(result.document["warnings"])

    return preview


@pytest.mark.usefixtures("worker")
class TestWithWorker:
    def test_preview_says_that_jobs_will_start_unless_the_queue_is_paused(self, awa, add, warnings):
        add("own", "mail")
        assert "the jobs will start in slow." in warnings()
        assert "no worker" not in warnings()

        awa("queue", "pause", "slow")

        assert "will start" not in warnings()
        assert "is paused" in warnings()

    def test_preview_names_the_kinds_that_will_wait(self, add, warnings):
        add("own", "mail")
        add("other", "mail")

        assert "will start in slow, except those of other." in warnings()
        assert "will start" not in warnings("kind:other")
        assert "has no worker" in warnings("kind:other")

    def test_only_queues_with_its_kinds_count_as_served(self, awa, add):
        add("own", "ours")
        add("other", "theirs")

        findings = awa("--json", "doctor").document["findings"]

        assert "7 slots on 1 worker" in awa("queue", "stats", "ours").out
        assert "No worker serves it" in awa("queue", "stats", "theirs").out
        unserved = [found["queues"] for found in findings if found["code"] == "unserved_queue"]
        assert unserved == [["theirs"]]

    def test_list_of_workers_shows_the_slots_and_exceptions(self, awa, rows):
        rows("UPDATE awa.runtimes SET except_queues = '{sms-*}' RETURNING 1")

        assert "all others=7" in awa("worker", "list").out
        assert "except sms-*" in awa("worker", "list").out

    def test_excepted_queue_has_no_worker(self, awa, add, warnings, rows):
        rows("UPDATE awa.runtimes SET except_queues = '{sl*}' RETURNING 1")
        add("own", "mail")
        add("own", "slow")

        assert "will start" not in warnings()
        assert "has no worker" in warnings()
        assert "No worker serves it" in awa("queue", "stats", "slow").out


@pytest.mark.long
def test_burst_runs_its_jobs_in_all_queues_and_exits(start, add, rows, tmp_path):
    (tmp_path / "app.py").write_text(APP)
    add("newsletter", "slow")
    add("newsletter", "paused")
    add("other", "theirs")
    add("newsletter", "sms")
    add("newsletter", "tenant-1")
    rows("INSERT INTO awa.queue_meta (queue, paused) VALUES ('paused', true) RETURNING 1")

    options = "--all-queues", "--except-queue", "sms", "--except-queue=tenant-*", "--burst"
    assert start("worker", "run", "app:client", *options).end().code == 0

    assert rows("SELECT queue, state::text FROM awa.jobs ORDER BY 1") == [
        ("paused", "available"),
        ("receipts", "completed"),
        ("slow", "completed"),
        ("sms", "available"),
        ("tenant-1", "available"),
        ("theirs", "available"),
    ]


@pytest.mark.parametrize(
    "options",
    [
        ["--all-queues-slots", "5"],
        ["--except-queue", "sms"],
        ["--all-queues", "--roles", "maintenance"],
    ],
)
def test_options_without_effect_are_refused(awa, options):
    assert "--all-queues" in awa("worker", "run", "app:client", *options).err
