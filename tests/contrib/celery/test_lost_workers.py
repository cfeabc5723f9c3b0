"""The outcome of Celery's tasks when their worker ends."""

import signal
from collections import Counter

import pytest
from celery import chord
from celery.exceptions import TaskRevokedError, WorkerLostError

from tests.contrib.celery import shop
from tests.contrib.celery.conftest import WAIT_S
from tests.fixtures.waiting import until

pytestmark = pytest.mark.slow

CHORDS = 500


def declare_dead(idle):
    """Spare the wait for the leader's lease and for missing heartbeats."""
    idle.rows("UPDATE awa.runtimes SET heartbeat_at = now() - interval '1 hour'")
    idle.rows("UPDATE awa.leases SET expires_at = now()")


@pytest.mark.long
@pytest.mark.parametrize("end", [signal.SIGKILL, signal.SIGTERM])
def test_only_a_task_with_acks_late_starts_again(idle, end):
    early, late = shop.stuck.delay(), shop.hang_late.delay()
    with idle.worker(AWA_SHUTDOWN_TIMEOUT_S="0.1") as worker:
        until(lambda: early.state == late.state == "PROGRESS")
        if end == signal.SIGTERM:
            worker.terminate()
            worker.wait(WAIT_S)
    declare_dead(idle)
    with idle.worker():
        assert late.get(timeout=WAIT_S) == "again"
        with pytest.raises(WorkerLostError):
            early.get(timeout=WAIT_S)
        # The result can be read before the task's hooks run, and so before its job ends.
        until(lambda: idle.job(early) == "failed", invariant=True)
    counts = [idle.job(task, "metadata -> '_awa_interruptions'") for task in (early, late)]
    assert counts == [1 if end == signal.SIGTERM else None] * 2


def test_interrupted_task_expires_even_with_a_checkpoint(idle):
    late = shop.hang_late.apply_async(expires=3600)
    checkpoint = '{"_awa_checkpoint": {"added": ["row"], "replaced": {}}, "row": 1}'
    idle.rows(f"UPDATE awa.ready_entries SET metadata = metadata || '{checkpoint}'")
    with idle.worker(AWA_SHUTDOWN_TIMEOUT_S="0.1") as worker:
        until(lambda: late.state == "PROGRESS")
        worker.terminate()
        worker.wait(WAIT_S)
    idle.rows(
        "UPDATE awa.ready_entries SET metadata"
        """ = jsonb_set(metadata, '{celery,expires}', '"2020-01-01T00:00:00+00:00"')"""
    )
    with idle.worker():
        with pytest.raises(TaskRevokedError):
            late.get(timeout=WAIT_S)
        until(lambda: idle.job(late) == "cancelled", invariant=True)
    assert idle.job(late, "errors -> -1 ->> 'error'").startswith("interrupted by a shutdown")


def test_tasks_that_a_killed_worker_has_only_claimed_run_later(idle):
    first = shop.stuck.apply_async(queue="mail")
    waiting = [shop.add.apply_async((n, 1), queue="mail") for n in range(2)]
    with idle.worker(["mail=3"], AWA_PROCESS_POOL_SIZE="1"):
        until(lambda: first.state == "PROGRESS")
        assert [idle.job(one) for one in waiting] == ["running"] * 2
    declare_dead(idle)
    with idle.worker(["mail=3"]):
        assert [one.get(timeout=WAIT_S) for one in waiting] == [1, 2]
        with pytest.raises(WorkerLostError):
            first.get(timeout=WAIT_S)
    assert idle.job(waiting[0], "errors -> 0 ->> 'kind'") == "RuntimeLost"


@pytest.mark.long
def test_each_body_of_500_chords_runs_once_although_workers_are_killed(idle):
    for number in range(CHORDS):
        # The bodies wait in another queue, so that they are killed in a round of their own.
        body = shop.body.s(number).set(queue="mail")
        chord([shop.part.s(n, number) for n in range(3)])(body)

    def count(kind, states=("completed",)):
        query = "SELECT count(*) FROM awa.jobs WHERE kind = %s AND state::text = ANY (%s)"
        return idle.rows(query, kind, list(states))[0][0]

    # One part and one body hang, so that the kills interrupt a task however late they come.
    with idle.worker(SHOP_HANGS="part 0 of 0"), idle.worker(SHOP_HANGS="part 0 of 0"):
        until(lambda: count("part") >= 300 and idle.notes("hanging part"))
    declare_dead(idle)
    with idle.worker(), idle.worker():
        until(lambda: count("celery.join_chord") >= 200, invariant=True)
    declare_dead(idle)
    with idle.worker(["mail=3"], SHOP_HANGS="body of 1"):
        until(lambda: count("body") >= 50 and idle.notes("hanging body"), invariant=True)
    declare_dead(idle)
    with idle.worker(["mail=2"]):
        until(lambda: count("body", ("completed", "failed")) >= CHORDS, invariant=True)
    assert count("part") == 3 * CHORDS
    lost = idle.rows("SELECT kind FROM awa.jobs WHERE errors -> 0 ->> 'kind' = 'RuntimeLost'")
    assert {("part",), ("body",)} <= set(lost)
    bodies = idle.rows("SELECT args -> 'chord_no', state FROM awa.jobs WHERE kind = 'body'")
    assert sorted(number for number, _ in bodies) == list(range(CHORDS))
    runs = Counter(idle.notes("body"))
    assert max(runs.values()) == 1
    never_ran = [state for number, state in bodies if f"{number} 3" not in runs]
    assert set(never_ran) <= {"failed"}
    assert len(never_ran) <= 2
