"""The outcome of Celery's tasks when their worker ends."""

import signal

import pytest
from celery import chord
from celery.exceptions import WorkerLostError

from tests.contrib.celery import shop
from tests.contrib.celery.conftest import WAIT_S

pytestmark = pytest.mark.slow

CHORDS = 500


def declare_dead(idle):
    """Spare the wait for the leader's lease and for missing heartbeats."""
    idle.rows("UPDATE awa.runtimes SET heartbeat_at = now() - interval '1 hour'")
    idle.rows("UPDATE awa.leases SET expires_at = now()")


@pytest.mark.parametrize("end", [signal.SIGKILL, signal.SIGTERM])
def test_only_a_task_with_acks_late_starts_again(idle, end):
    early, late = shop.stuck.delay(), shop.hang_late.delay()
    with idle.worker(AWA_SHUTDOWN_TIMEOUT_S="0.1") as worker:
        idle.until(lambda: early.state == late.state == "PROGRESS")
        if end == signal.SIGTERM:
            worker.terminate()
            worker.wait(WAIT_S)
    declare_dead(idle)
    with idle.worker():
        assert late.get(timeout=WAIT_S) == "again"
        with pytest.raises(WorkerLostError):
            early.get(timeout=WAIT_S)
    assert idle.job(early) == "failed"


def test_each_body_of_500_chords_runs_once_although_workers_are_killed(idle):
    for number in range(CHORDS):
        # The bodies wait in another queue, because one that is killed itself would run again.
        body = shop.body.s(number).set(queue="mail")
        chord([shop.part.s(n) for n in range(3)])(body)

    def count(kind, state):
        return idle.rows(
            "SELECT count(*) FROM awa.jobs WHERE kind = %s AND state = %s", kind, state
        )[0][0]

    for ended in (200, 600, 1000):
        with idle.worker(), idle.worker():
            idle.until(lambda ended=ended: count("part", "completed") >= ended)
        declare_dead(idle)
    with idle.worker(queues=["mail=2"]):
        idle.until(
            lambda: (
                count("body", "completed") >= CHORDS and count("part", "completed") == 3 * CHORDS
            )
        )
    assert idle.rows("SELECT count(*) FROM awa.jobs WHERE kind = 'body'") == [(CHORDS,)]
    assert idle.notes("body") == sorted(f"{number} 3" for number in range(CHORDS))
    assert idle.rows("SELECT FROM awa.jobs WHERE errors -> 0 ->> 'kind' = 'RuntimeLost'")
