"""The faults, by the heading of their column in docs/reference/guarantees.md."""

import random
import signal
import time
from collections.abc import Callable
from typing import NamedTuple

import psycopg

from tests.fixtures.waiting import StagingFailed, until
from tests.guarantees.cluster import query

# These sleeps are the durations of faults, and no check depends on them.
STALL_S = 2.0
DOWNTIME_S = 1.0
LOST_REPLIES = 80
LOST_SHARE = 0.1


class Void(NamedTuple):
    """Selects the entries of attempts that a fault has taken from the database or from a worker."""

    began_s: float
    ended_s: float
    worker: str | None = None

    def covers(self, entry):
        is_meanwhile = entry.at_s >= self.began_s and entry.claimed_s <= self.ended_s
        return is_meanwhile and self.worker in (None, entry.worker)


def kill_worker(workload):
    began_s = time.time()
    worker = workload.workers[0]
    worker.kill()
    return Void(began_s, time.time(), worker.name)


def freeze_worker(workload):
    began_s = time.time()
    worker = workload.workers[0]
    worker.send(signal.SIGSTOP)
    is_rescued = "SELECT FROM awa.runtimes WHERE state = 'dead' AND 'worker' = ANY (roles)"
    until(lambda: query(workload.cluster.primary, is_rescued))
    time.sleep(STALL_S)
    void = Void(began_s, time.time(), worker.name)
    worker.send(signal.SIGCONT)
    return void


def lose_replies(workload):
    relay, chance = workload.relay, random.Random(1)

    def loses_reply(requests):
        is_login = requests.startswith(b"\0")  # after that, PgBouncer would pause
        return not is_login and chance.random() < LOST_SHARE

    relay.loses_reply = loses_reply
    until(lambda: relay.lost_replies >= LOST_REPLIES)
    relay.loses_reply = lambda requests: False


def crash_server(workload):
    cluster = workload.cluster
    _lose_wal(cluster, cluster.stall_disk, cluster.primary.restart)


def fail_over(workload):
    began_s = time.time()
    cluster = workload.cluster
    return Void(began_s, _lose_wal(cluster, cluster.cut_off_standby, cluster.promote))


def _lose_wal(cluster, stall, recover):
    """Crash the primary after a stall, and return when the recovery began."""
    with psycopg.connect(cluster.primary.url(), autocommit=True) as conn:
        conn.execute("CREATE TABLE witness AS SELECT 'flushed' AS wal")
        conn.execute("SET synchronous_commit = off")
        stall()
        conn.execute("INSERT INTO witness VALUES ('unflushed')")
    time.sleep(STALL_S)
    cluster.crash()
    time.sleep(DOWNTIME_S)
    recovery_s = time.time()
    recover()
    if query(cluster.primary, "TABLE witness") != [("flushed",)]:
        raise StagingFailed("the crash has lost no WAL")
    return recovery_s


class Fault(NamedTuple):
    """`inject` returns when the fault is over, with the entries that it may have made void."""

    inject: Callable[..., Void | None]
    replication: str | None = None
    stale_s: int = 120
    interrupts_attempts: bool = False


FAULTS = {
    "killed worker": Fault(kill_worker, stale_s=10, interrupts_attempts=True),
    "frozen worker": Fault(freeze_worker, stale_s=10, interrupts_attempts=True),
    "lost reply": Fault(lose_replies),
    "server crash": Fault(crash_server),
    "synchronous failover": Fault(fail_over, "sync"),
    "asynchronous failover": Fault(fail_over, "async", interrupts_attempts=True),
}
