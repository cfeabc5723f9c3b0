"""On a database that has been lived in, the work of a statement fits what it is asked for."""

import random
from collections.abc import Iterator

import psycopg
import pytest

from awa.core.query.filter import JobFilter
from awa.jobs import read as read_jobs
from bench.rows import lived_in
from bench.rows.engine import claim, complete, enqueue, register
from bench.statements import statement

pytestmark = pytest.mark.lanes

JOBS = 6_000
WAITING = lived_in.QUEUES * lived_in.WAITING_PER_QUEUE
RUNNING = lived_in.QUEUES * lived_in.RUNNING_PER_QUEUE
JIT_ABOVE_COST = 100_000
# Rows and index entries, which includes those that functions read.
READ = """
    SELECT sum(pg_stat_get_xact_tuples_returned(c.oid))::bigint FROM pg_class c
     WHERE c.relnamespace = 'awa'::regnamespace
"""
LOOKUPS = """
    SELECT sum(pg_stat_get_xact_numscans(c.oid))::bigint FROM pg_class c
     WHERE c.relnamespace = 'awa'::regnamespace
"""
HISTORY = """
    SELECT lane_seq, job_id, lane_id, slot, attempt, kind, args::text, metadata, run_at IS NULL,
           errors -> 0 -> 'error' FROM awa.ready_entries;
    SELECT first_seq, last_seq, lane_id, slot, reason FROM awa.ready_tombstones;
    SELECT lane_id, claim_no, cursor, jobs, slot, seqs::text, owed::text, keyed, total
      FROM awa.lane_claims;
    SELECT lane_id, claim_no, jobs, slot, outcome, seqs::text FROM awa.attempt_closures;
    SELECT id, queue, state, attempt FROM awa.jobs;
    SELECT last_value FROM awa.job_positions
"""


@pytest.fixture
def session(database_url) -> Iterator[lived_in.Session]:
    with psycopg.connect(database_url, autocommit=True) as connection:
        connection.execute("SET random_page_cost = 4; SET jit = on")  # PostgreSQL's defaults
        yield connection


def counted(session, counter, query):
    """Return the rows of a query, and by how much it has raised a counter."""
    with session.transaction(force_rollback=True):
        ((before,),) = session.execute(counter)
        rows = session.execute(query).fetchall()
        ((after,),) = session.execute(counter)
    return rows, after - before


def plan_of(session, query):
    (((report,),),) = session.execute(f"EXPLAIN (FORMAT JSON) {query}")
    return report["Plan"]


def all_jobs(session, view):
    return session.execute(f"SELECT j::text FROM {view} j ORDER BY id").fetchall()


def test_built_history_equals_that_of_single_claims(session):
    runtime_id = register(session)
    with session.transaction(force_rollback=True):
        lived_in.write(session, 100, runtime_id)
        built = [sorted(session.execute(query)) for query in HISTORY.split(";")]
    session.execute("ALTER SEQUENCE awa.job_positions RESTART")
    session.execute("ALTER TABLE awa.lanes ALTER lane_id RESTART")
    lived_in.live(session, 100, runtime_id)
    assert [sorted(session.execute(query)) for query in HISTORY.split(";")] == built


@pytest.mark.parametrize("statistics", ["none", "stale", "fresh"])
def test_work_fits_the_question(session, statistics):
    if statistics == "stale":
        session.execute(statement("keep_statistics"))
        session.execute("ANALYZE")
    runtime_id = lived_in.build(session, JOBS)
    if statistics == "fresh":
        session.execute("ANALYZE")

    by_state = "SELECT state, count(*) FROM awa.jobs GROUP BY 1"
    counts, read = counted(session, READ, by_state)
    assert dict(counts) == {"available": WAITING, "running": RUNNING, "completed": JOBS}
    assert read < 10 * JOBS
    assert counted(session, LOOKUPS, by_state)[1] < JOBS / 5

    jobs = "SELECT * FROM awa.jobs WHERE "
    ((running,),) = session.execute("SELECT max(id) FROM awa.jobs WHERE state = 'running'")
    for query, rows, read_max in [
        (jobs + "state = 'available'", WAITING, 2 * WAITING),
        (jobs + "state = 'available' AND queue = 'queue-3'", lived_in.WAITING_PER_QUEUE, WAITING),
        (jobs + "state = 'failed'", 0, 10),
        (jobs + "id = 1", 1, 2 * WAITING),
        (jobs + "id IN (1, 4, 7)", 3, 2 * WAITING),
        (jobs + "queue = 'queue-3' AND kind = 'kind_1'", JOBS / 60, 10 * JOBS),
        ("SELECT * FROM awa.find_job(1)", 1, 100),
        ("SELECT * FROM awa.job_stations(1, 10)", 3, 100),
        ("SELECT * FROM awa.explain_not_waiting('{1}')", 1, 100),
        (f"SELECT * FROM awa.running_attempts('{{{running}}}')", 1, 100),
        (f"SELECT * FROM awa.claim('queue-3', 1, '{runtime_id}')", 1, 100),
    ]:
        found, read = counted(session, READ, query)
        assert len(found) == pytest.approx(rows, rel=0.1), query
        assert read < read_max, query

    # These are far from being compiled, and waiting jobs don't pay for the plan of the others.
    for query in (by_state, "SELECT * FROM awa.jobs", "SELECT * FROM awa.waiting_jobs"):
        assert plan_of(session, query)["Total Cost"] < JIT_ABOVE_COST / 3, query
    assert "state_map" not in str(plan_of(session, jobs + "state = 'available'"))
    assert "state_map" in str(plan_of(session, jobs + "state = 'running'"))

    session.execute("SELECT awa.rotate(0, 0)")
    result, read = counted(session, READ, "SELECT awa.prune_slot(0, 0, 1000)")
    assert result == [("more",)]
    assert read < 20 * JOBS


async def test_pages_read_a_part_of_the_history_without_statistics(session, conn):
    session.execute(statement("keep_statistics"))
    session.execute("ANALYZE")
    lived_in.build(session, JOBS)
    async with conn.transaction():
        await conn.execute("SET LOCAL random_page_cost = 4")
        before = (await (await conn.execute(READ)).fetchone())[0]
        page = await read_jobs.list_jobs(conn, JobFilter())
        after = (await (await conn.execute(READ)).fetchone())[0]
    assert page.rows
    assert after - before < 2 * JOBS


def test_map_and_single_lookups_give_the_same_jobs(session):
    """Claims of many sizes end in parts, across slots and across the words of the map."""
    chance, runtime_id, running = random.Random(1), register(session), []
    session.execute("SELECT setval('awa.job_positions', 1::bigint << 48)")
    for turn in range(40):
        queue = chance.choice("ab")
        enqueue(session, queue, chance.choice([1, 2, 63, 64, 65, 200]))
        running += claim(session, queue, chance.choice([1, 2, 64, 150]), runtime_id)[0]
        if turn % 4 == 0:
            chance.shuffle(running)
        ended, running = running[: len(running) // 2], running[len(running) // 2 :]
        if turn % 3:
            complete(session, ended, runtime_id)
        else:
            lanes, claims, seqs = ([row[column] for row in ended] for column in (1, 2, 3))
            places = {"lane_ids": lanes, "claim_nos": claims, "lane_seqs": seqs}
            session.execute(statement("end_mixed"), {"runtime_id": runtime_id, **places})
        if turn % 15 == 14:
            session.execute("SELECT awa.rotate(0, 0)")
        if turn == 10:  # older positions are then outside of the map
            session.execute("SELECT setval('awa.job_positions', 2::bigint << 48)")
    states = {state for (state,) in session.execute("SELECT state FROM awa.jobs")}
    assert states == {"available", "running", "completed", "failed"}
    assert all_jobs(session, "awa.jobs") == all_jobs(session, "awa.job_places")


def test_cursor_keeps_its_snapshot_when_it_changes_to_the_map(session, database_url):
    runtime_id = lived_in.build(session, 200)
    before = all_jobs(session, "awa.jobs")
    with session.transaction(), psycopg.connect(database_url, autocommit=True) as other:
        session.execute("DECLARE jobs CURSOR FOR SELECT j::text FROM awa.jobs j")
        complete(other, claim(other, "queue-3", 30, runtime_id)[0], runtime_id)
        assert sorted(session.execute("FETCH ALL FROM jobs")) == sorted(before)
    assert all_jobs(session, "awa.jobs") != before


def test_right_to_read_the_view_is_enough_and_needed(session):
    lived_in.build(session, 200)
    expected = all_jobs(session, "awa.jobs")
    role = f"reader_{session.info.backend_pid}"
    with session.transaction(force_rollback=True):
        session.execute(f"CREATE ROLE {role}; SELECT awa.grant_role('{role}', 'producer')")
        session.execute(f"SET LOCAL ROLE {role}")
        for view in ("jobs", "job_places", "lane_available", "lane_states"):
            with pytest.raises(psycopg.errors.InsufficientPrivilege), session.transaction():
                session.execute(f"SELECT args FROM awa.{view}")
        session.execute(f"RESET ROLE; GRANT SELECT ON awa.jobs TO {role}; SET LOCAL ROLE {role}")
        assert all_jobs(session, "awa.jobs") == expected
