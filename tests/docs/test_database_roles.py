"""The grants in roles.md allow what the guide promises, and nothing more."""

import re
from collections import defaultdict
from datetime import UTC, datetime, timedelta

import psycopg
import pytest

import awa
from awa.core.db import catalog, run
from awa.core.engine.maintaining import maintenance_tasks
from awa.toolkit import history
from tests.conftest import STORAGE
from tests.docs.roles import GUIDE, PURPOSES, as_role, url_as
from tests.fixtures.commands import Awa
from tests.fixtures.history import record
from tests.fixtures.maintenance_tasks import maintenance_task
from tests.fixtures.refusals import details
from tests.fixtures.waiting import eventually
from tests.upgrades.releases import PROGRAM, newer

FILTER = {"queue": "default"}
NOTHING: dict[str, str] = {}
# Statements for each row of the guide's table.
ACTIONS = {
    "enqueue jobs": ["SELECT awa.enqueue('a', unique_opts => '{}', concurrency_key => 'k')"],
    "read jobs and results": [
        "SELECT awa.result_of(1)",
        "TABLE awa.jobs",
        "SELECT awa.find_job(1)",
    ],
    "log browsers in to `awa serve`": ["DELETE FROM awa.http_sessions"],
    "change jobs and queues": [
        "INSERT INTO awa.ready_entries (job_id) SELECT 1 WHERE false",
        "SELECT awa.settle_key('k', 1)",
        "UPDATE awa.queue_meta SET paused = true",
    ],
    "submit batch operations": [
        """SELECT awa.submit_batch_operation('cancel', '{"queue": "q"}', '{}')"""
    ],
    "read the secret of plan tokens": ["TABLE awa.plan_secret"],
    "truncate old partitions": ["TRUNCATE awa.job_results_0"],
    "rewrite the items of operations": ["UPDATE awa.batch_operation_blocks SET reason = 'x'"],
    "rewrite the audit trail": [
        "UPDATE awa.batch_operations SET max_jobs = 1",
        "UPDATE awa.batch_operation_events SET actor = 'eve'",
        "DELETE FROM awa.batch_operation_events",
        "TRUNCATE awa.batch_operation_events",
        "UPDATE awa.batch_operations SET submitted_by = 'eve'",
        "UPDATE awa.batch_operation_holds SET held_by = 'eve'",
        "UPDATE awa.batch_operation_holds SET released_by = 'eve'",
        "DELETE FROM awa.batch_operation_holds",
        "UPDATE awa.job_changes SET actor = 'eve'",
        "DELETE FROM awa.job_changes",
    ],
    "change the schema or grant rights": [
        "CREATE TABLE awa.mine ()",
        "DELETE FROM awa.schema_migrations",
        "UPDATE awa.granted_roles SET purpose = 'runtime'",
        "SELECT awa.grant_role(current_user, 'runtime')",
    ],
}


def may(url: str, purpose: str, statement: str) -> bool:
    """Return whether a role of the guide may run a statement."""
    with psycopg.connect(url_as(url, f"jobs_{purpose}")) as conn:
        try:
            conn.execute(statement.encode())
        except psycopg.errors.InsufficientPrivilege:
            return False
        finally:
            conn.rollback()
    return True


async def test_table_of_rights_is_true(granted: str) -> None:
    async with as_role(granted, "jobs_operator") as client, client.connection() as conn:
        await conn.execute("SELECT awa.record_change(1, 'moved', 'ada')")
        await client.move_queue("b", filter=FILTER)
        await client.hold_batch_operations()
        await client.release_batch_operations()
    table = re.findall(r"^\| (.+?) \| ([a-z, ]+) \|$", GUIDE.read_text(), re.M)[1:]
    assert [action for action, _ in table] == list(ACTIONS)
    for action, listed in table:
        for statement in ACTIONS[action]:
            found = [purpose for purpose in PURPOSES if may(granted, purpose, statement)]
            assert (", ".join(found) or "none") == listed, statement


async def test_recent_events_outlive_a_purge_and_name_the_real_login(granted: str) -> None:
    forge = """INSERT INTO awa.batch_operation_events (operation_id, at, actor, login, to_state)
               VALUES (%s, '2000-01-01', 'ada', 'ada', %s)"""
    async with as_role(granted, "jobs_operator") as client, client.connection() as conn:
        operation = await client.move_queue("b", filter=FILTER)
        with psycopg.connect(granted) as owner:
            owner.execute(forge, [operation["id"], "expired"])
        await conn.execute(forge, [operation["id"], "forged"])
        await conn.execute("DELETE FROM awa.batch_operations")
        found = await conn.execute(
            "SELECT to_state, login = session_user FROM awa.batch_operation_events ORDER BY id"
        )
        assert await found.fetchall() == [("pending", True), ("forged", True), ("purged", True)]


async def test_operator_cannot_change_an_operation_without_a_trace(granted: str) -> None:
    async with as_role(granted, "jobs_operator") as client, client.connection() as conn:
        await client.insert(NOTHING, kind="a")
        assert await client.drain_queue("default") == 1
        for change in ("processed = 0", "started_at = now()", "retention_until = now()"):
            assert not may(granted, "operator", f"UPDATE awa.batch_operations SET {change}")
        await conn.execute("""
            DELETE FROM awa.batch_operation_blocks;
            SELECT awa.submit_batch_operation('cancel', '{"queue": "q"}', '{}');
            UPDATE awa.batch_operations SET state = 'cancelling' WHERE state = 'pending';
            INSERT INTO awa.batch_operation_events (id, operation_id, actor, to_state, reason)
            OVERRIDING SYSTEM VALUE VALUES (-1, gen_random_uuid(), 'ada', 'pending', 'first');
            INSERT INTO awa.batch_operation_holds (held_by, held_login) VALUES ('ada', 'ada')""")
        found = await conn.execute("""
            SELECT array_agg(reason ORDER BY id) FILTER (WHERE reason !~ 'drained'),
                   (SELECT held_login = session_user FROM awa.batch_operation_holds)
              FROM awa.batch_operation_events""")
        assert await found.fetchone() == (["deleted items", "changed with SQL", "first"], True)


async def test_operator_cannot_rewrite_the_limit_of_a_fleet_operation(granted: str) -> None:
    async with as_role(granted, "jobs_operator") as client, client.connection() as conn:
        operation = await client.move_queue("b", filter=FILTER)
        parts = {"id": operation["id"], "databases": ["eu", "us"], "max_jobs": 5}
        await run.count(conn, "submit/note_parts", {**parts, "left_out": ["us"]})
        await run.count(conn, "submit/note_parts", {**parts, "left_out": []})
    assert not may(granted, "operator", "UPDATE awa.fleet_operations SET max_jobs = NULL")
    assert not may(granted, "operator", "DELETE FROM awa.fleet_operations")
    assert may(granted, "operator", "DELETE FROM awa.batch_operations")


def test_stranger_cannot_disguise_its_lock_on_a_concurrency_key(granted: str) -> None:
    with psycopg.connect(granted, autocommit=True) as owner:
        owner.execute("ALTER ROLE jobs_viewer PASSWORD 'viewer'")
        with psycopg.connect(granted, user="jobs_viewer", password="viewer") as holder:
            holder.execute("SELECT pg_advisory_lock(4718, 1) FROM awa.ring")
            assert owner.execute("SELECT class FROM awa.foreign_locks()").fetchall() == []
            # Any role can get such a table lock from pg_get_viewdef.
            owner.execute("REVOKE USAGE ON SCHEMA awa FROM jobs_viewer")
            assert owner.execute("SELECT class FROM awa.foreign_locks()").fetchall() == [(4718,)]


def test_viewer_cannot_disguise_its_advisory_lock(granted: str) -> None:
    with psycopg.connect(granted, autocommit=True) as owner:
        owner.execute("ALTER ROLE jobs_viewer PASSWORD 'viewer'")
        with psycopg.connect(granted, user="jobs_viewer", password="viewer") as viewer:
            viewer.execute("SELECT pg_advisory_lock(4711, 0) FROM awa.ring")
            assert owner.execute("SELECT class FROM awa.foreign_locks()").fetchall() == [(4711,)]


async def test_runtime_can_delete_expired_sessions(granted: str) -> None:
    async with as_role(granted, "jobs_runtime") as client, client.connection() as conn:
        assert await maintenance_task("session-retention")(conn) == 0


async def test_runtime_records_the_history_and_a_viewer_reads_it(granted: str) -> None:
    async with as_role(granted, "jobs_runtime") as client, client.connection() as conn:
        await record(conn, datetime.now(UTC) - timedelta(minutes=5), completed=3)
        await maintenance_task("backlog")(conn)
        await maintenance_task("statistics-retention")(conn)
    async with as_role(granted, "jobs_viewer") as client, client.connection() as conn:
        for span in history.RANGES.values():
            assert sum(step["completed"] or 0 for step in await history.series(conn, span)) == 3
            assert (await history.kind_totals(conn, span))["k"]["completed"] == 3


def test_producer_has_no_rights_on_any_table(granted: str) -> None:
    with psycopg.connect(granted) as conn:
        acls = "SELECT relname FROM pg_class WHERE relacl::text LIKE '%jobs_producer%'"
        assert conn.execute(acls).fetchall() == []


def test_producer_can_use_the_enqueue_command(granted: str, bare: Awa) -> None:
    ran = bare("--database-url", url_as(granted, "jobs_producer"), "enqueue", "--kind", "a")
    assert ran.code == 0, ran


async def test_migration_extends_rights_unless_the_role_was_locked_out(granted: str) -> None:
    async with awa.AsyncClient(granted) as client, client.connection() as conn:
        await conn.execute("""
            CREATE TABLE awa.later (id int); DROP FUNCTION awa.enqueue;
            REVOKE USAGE ON SCHEMA awa FROM jobs_viewer;
            CREATE ROLE jobs_older; GRANT USAGE ON SCHEMA awa TO jobs_older;
            GRANT INSERT ON awa.ready_entries TO jobs_older;
            UPDATE awa.schema_migrations SET checksum = '' WHERE name = 'definitions'""")
        await client.migrate()
    assert may(granted, "runtime", "DELETE FROM awa.later")
    assert may(granted, "producer", "SELECT awa.enqueue('a')")
    assert may(granted, "older", "SELECT awa.enqueue('a')")
    assert not may(granted, "viewer", "TABLE awa.jobs")


def test_migration_closes_functions_that_a_restore_left_public(granted: str, bare: Awa) -> None:
    with psycopg.connect(granted) as conn:
        conn.execute("GRANT EXECUTE ON FUNCTION awa.enqueue TO PUBLIC")
    bare("--database-url", granted, "migrate")
    assert not may(granted, "viewer", "SELECT awa.enqueue('a')")


def test_grant_closes_functions_that_a_restore_left_public(granted: str) -> None:
    with psycopg.connect(granted) as conn:
        conn.execute("GRANT EXECUTE ON FUNCTION awa.enqueue TO PUBLIC")
        conn.execute("SELECT awa.grant_role('jobs_viewer', 'viewer')")
    assert not may(granted, "viewer", "SELECT awa.enqueue('a')")
    assert may(granted, "producer", "SELECT awa.enqueue('a')")


def test_runtime_has_the_rights_for_every_statement(granted: str) -> None:
    """EXPLAIN checks rights. Templates, and statements that need typed values, fail earlier."""
    results: dict[str | None, list[str]] = defaultdict(list)
    with psycopg.connect(url_as(granted, "jobs_runtime"), autocommit=True) as conn:
        for name, statement in catalog._statements().items():
            plain = re.sub(r"%\(\w+\)[sb]", "NULL", statement).replace("%%", "%")
            try:
                conn.execute(f"EXPLAIN {plain}", binary=True)
                results["planned"].append(name)
            except psycopg.Error as error:
                results[error.sqlstate].append(name)
    assert len(results["planned"]) > 100
    of_migrations = [
        "db/forget",
        "db/note_objects",
        "db/record",
        "fleet/mark_draining",
        "fleet/mark_removed",
        "fleet/record_roster",
    ]
    assert sorted(results["42501"]) == of_migrations


async def test_owner_needs_no_superuser(roles: None, empty_database_url: str) -> None:
    with psycopg.connect(empty_database_url) as conn:
        conn.execute("CREATE ROLE jobs_owner; CREATE ROLE jobs_producer")
        conn.execute(f"GRANT CREATE ON DATABASE {conn.info.dbname} TO jobs_owner")
    async with as_role(empty_database_url, "jobs_owner") as client, client.connection() as owner:
        await client.migrate(storage=STORAGE)
        await owner.execute("SELECT awa.grant_role('jobs_producer', 'producer')")
    assert may(
        empty_database_url, "producer", "SELECT awa.enqueue('a', to_json(repeat('x', 9000)))"
    )


def test_runtime_can_use_all_features(granted: str) -> None:
    newer(url_as(granted, "jobs_runtime")).run(str(PROGRAM), "use")


async def test_producer_can_only_enqueue_jobs(granted: str) -> None:
    async with as_role(granted, "jobs_producer") as client:
        soon = datetime.now(UTC) + timedelta(hours=1)
        await client.insert({}, kind="a")
        await client.insert({}, kind="a", queue="new", run_at=soon, tags=["t"], metadata={"m": 1})
        async with client.transaction() as tx:
            await tx.insert_many([{}, {}], kind="a", queue="other", ordering_key="k")
            found = await tx.fetch_one("SELECT awa.enqueue('a', '{}') AS id")
        assert found is not None
        await client.insert_many([{}, {}], kind="a", concurrency_key="k", sequential=True)
        first = await client.insert({"pin": 1}, kind="a", unique_opts={"key": "k"})
        with pytest.raises(awa.UniqueConflict):
            await client.insert({}, kind="a", unique_opts={"key": "k"})
        ignore: awa.UniqueOpts = {"key": "k", "on_conflict": "ignore"}
        again = await client.insert(NOTHING, kind="a", unique_opts=ignore)
        assert (again.id, again.insertion, again.args) == (first.id, "ignored", {})
        (again,) = await client.insert_many(
            [NOTHING], kind="a", unique_opts={**ignore, "on_conflict": "replace"}
        )
        assert (again.id, again.insertion) == (first.id, "replaced")
        with pytest.raises(awa.DatabaseError, match="privilege"):
            await client.list_jobs()
        with pytest.raises(awa.DatabaseError, match="privilege"):
            await client.cancel(found["id"])


@pytest.mark.lanes
async def test_runtime_can_run_jobs_and_maintenance(granted: str) -> None:
    async with as_role(granted, "jobs_runtime") as client:

        @client.task(dict, kind="step")
        async def step(job: awa.Job[dict[str, str]]) -> awa.Snooze | awa.RetryAfter | None:
            match job.args["end"]:
                case "snooze":
                    return awa.Snooze(3600)
                case "retry":
                    return awa.RetryAfter(3600)
            return None

        ends = [{"end": end} for end in ("", "snooze", "retry")]
        jobs = await client.insert_many(ends, kind="step")
        waiting = await client.insert(NOTHING, kind="step", queue="elsewhere")
        await client.start(["default"])
        operation = await client.move_queue("third", filter={"queue": "elsewhere"})
        await client.wait_batch_operation(operation["id"], timeout=60)
        assert (await client.get_job(waiting.id)).queue == "third"

        async def have_run() -> bool:
            states = [(await client.get_job(job.id)).state for job in jobs]
            return states == ["completed", "scheduled", "retryable"]

        await eventually(have_run)
        await client.shutdown()
        await client.cancel(jobs[1].id)
        await client.retry(jobs[1].id)
        later = datetime.now(UTC) + timedelta(days=30)
        async with client.connection() as conn:
            before = await maintenance_tasks.ring_state(conn)
            assert (
                await maintenance_tasks.rotate(conn, max_age_s=1, max_bytes=1, now=later)
                == "rotated"
            )
            slot = before["current_slot"]
            steps = [
                await maintenance_tasks.prune_slot(conn, slot, keep_s=1, now=later)
                for _ in range(3)
            ]
            assert steps == ["more", "more", "pruned"]


async def test_operator_can_change_jobs_and_operations(granted: str) -> None:
    async with as_role(granted, "jobs_runtime") as client:
        jobs = await client.insert_many([NOTHING] * 3, kind="a")
    async with as_role(granted, "jobs_operator") as client:
        assert (await client.preview_move_queue("b", filter=FILTER))["total_matched"] == 3
        operation = await client.move_queue("b", filter=FILTER)
        assert (await client.pause_batch_operation(operation["id"]))["state"] == "paused"
        await client.change_batch_operation(operation["id"], max_rows_per_second=500)
        assert (await client.resume_batch_operation(operation["id"]))["state"] == "pending"
        with pytest.raises(awa.Conflict, check=details(state="pending")):
            await client.undo_batch_operation(operation["id"])
        assert (await client.hold_batch_operations(reason="a look first"))["held"]
        assert not (await client.release_batch_operations())["held"]
        await client.cancel(jobs[0].id)
        await client.move_job(jobs[1].id, "c", priority=1)
        await client.pause_queue("c", paused_by="ada")
        assert await client.drain_queue("c") == 1


async def test_viewer_can_read_but_not_change_anything(granted: str) -> None:
    async with as_role(granted, "jobs_runtime") as client:
        job = await client.insert(NOTHING, kind="a")
        operation = await client.move_queue("b", filter=FILTER)
    async with as_role(granted, "jobs_viewer") as client:
        assert [seen.id for seen in await client.list_jobs()] == [job.id]
        seen = await client.preview_set_priority(1, filter=FILTER)
        # Roles that can't submit operations get no plan tokens.
        assert (seen["total_matched"], seen["plan_token"], seen["plan_expires_at"]) == (
            1,
            None,
            None,
        )
        assert await client.queue_stats()
        assert [one["id"] for one in await client.list_batch_operations()] == [operation["id"]]
        assert not (await client.batch_operations_held())["held"]
        for refused in (
            client.pause_batch_operation(operation["id"]),
            client.resume_batch_operation(operation["id"]),
            client.change_batch_operation(operation["id"], priority=1),
            client.undo_batch_operation(operation["id"]),
            client.hold_batch_operations(),
            client.release_batch_operations(),
        ):
            with pytest.raises(awa.DatabaseError, match="privilege"):
                await refused
        with pytest.raises(awa.DatabaseError, match="privilege"):
            await client.cancel(job.id)
        with pytest.raises(awa.DatabaseError, match="privilege"):
            await client.set_priority(1, filter=FILTER)
        with pytest.raises(awa.DatabaseError, match=r"awa\.plan_secret"):
            await client.set_priority(1, filter=FILTER, plan_token="x")


def test_all_roles_read_the_names_of_the_fleet_and_none_changes_them(granted: str) -> None:
    for purpose in PURPOSES:
        assert may(granted, purpose, "SELECT awa.fleet_names()")
        assert not may(granted, purpose, "DELETE FROM awa.fleet_members")
