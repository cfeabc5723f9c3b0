"""A worker and leader of an older release obeys the rules for each value, as in a rollback."""

from pathlib import Path

import psycopg
import pytest

import awa
from tests.fixtures.waiting import until
from tests.upgrades.releases import RELEASES, Version, check_out

BEFORE_VALUES = RELEASES[4]
PROGRAM = Path(__file__).with_name("under_rules.py")
PER = {"per": "arg:tenant"}
STATE = "SELECT FROM awa.rule_values WHERE value = %s AND state = %s"
UNFINISHED = "SELECT FROM awa.jobs WHERE state <> 'completed' AND args ->> 'tenant' <> %s"


@pytest.mark.long
@pytest.mark.storage
def test_older_worker_and_leader_enforce_the_rules_and_lose_no_job(database_url):
    older = Version(check_out(BEFORE_VALUES), database_url)
    with awa.Client(database_url) as client, psycopg.connect(database_url, autocommit=True) as conn:

        def rows(query, *params):
            return conn.execute(query, params).fetchall()

        def enqueue(queue, tenant, jobs):
            client.insert_many([{"tenant": tenant}] * jobs, kind="call", queue=queue)

        def has_recovered():
            conn.execute("UPDATE awa.rule_values SET due_at = now() WHERE state = 'open'")
            return not rows(UNFINISHED, "")

        conn.execute("CREATE TABLE starts (queue text, tenant text, running int, no serial)")
        conn.execute("CREATE TABLE down AS SELECT 'broken' AS tenant")
        conn.execute("SELECT pg_advisory_lock(hashtext('fair'))")  # keeps its first job running
        client.create_rule("fair", PER, {"queue": "fair"})
        client.create_rule("limit", PER | {"max_running": 1}, {"queue": "limit"})
        enqueue("fair", "noisy", 30)
        for tenant in "ab":
            enqueue("limit", tenant, 10)
        with older.working(PROGRAM):
            client.create_rule("breaker", PER | {"min_attempts": 5}, {"queue": "breaker"})
            enqueue("breaker", "broken", 5)
            until(lambda: rows(STATE, "broken", "open") and rows(STATE, "noisy", "noisy"))
            enqueue("breaker", "broken", 5)
            enqueue("breaker", "sound", 5)
            enqueue("fair", "quiet", 1)
            until(lambda: rows("SELECT FROM starts WHERE queue = 'fair'"))
            conn.execute("SELECT pg_advisory_unlock_all()")
            until(lambda: not rows(UNFINISHED, "broken"), invariant=True)
            conn.execute("DELETE FROM down")
            until(has_recovered)
        order = rows("SELECT tenant FROM starts WHERE queue = 'fair' ORDER BY no LIMIT 2")
        assert ("quiet",) in order
        assert rows("SELECT max(running) FROM starts WHERE queue = 'limit'") == [(1,)]
        assert rows("SELECT count(*) FROM awa.jobs WHERE state = 'completed'") == [(66,)]
