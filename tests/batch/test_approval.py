"""The approval policy holds for sessions that have the rights of an operator."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from typing import Any
from uuid import uuid4

import pytest
from psycopg.conninfo import make_conninfo

import awa
from awa.batch import service
from awa.batch.kinds import KINDS
from awa.batch.operation import operation_from_row
from awa.batch.request import approval
from awa.batch.request.records import read
from awa.batch.run import steps
from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from awa.core.db.pool import Pool
from awa.monitoring.diagnosing.diagnosis import examine
from tests.batch.kit import Conn, Row, add_jobs, jobs_by, lead, run_to_end, value
from tests.batch.trials import actions, notices

MAIL = {"queue": "mail"}
SUBMIT = """SELECT awa.submit_batch_operation('cancel', '{"queue": "mail"}', '{}')"""


@dataclass
class User:
    name: str
    client: awa.AsyncClient

    async def sql(self, query: str, *params: Any) -> Any:
        async with self.client.connection() as conn:
            cursor = await conn.execute(query.encode(), params or None)
            return (await cursor.fetchall())[0][0] if cursor.description else None

    async def cancel_mail(self, **options: Any) -> Row:
        return await self.client.submit_batch_operation("cancel", {}, MAIL, **options)


Users = tuple[User, User]


@pytest.fixture
async def users(conn: Conn, database_url: str) -> AsyncIterator[Users]:
    """Two operators with their own logins, 30 jobs, and a policy for more than 20."""
    async with AsyncExitStack() as stack:
        made = []
        for name in (f"ada_{uuid4().hex}", f"bob_{uuid4().hex}"):
            await conn.execute(f"CREATE ROLE {name} LOGIN PASSWORD 'test'".encode())
            stack.push_async_callback(conn.execute, f"DROP OWNED BY {name}; DROP ROLE {name}")
            await conn.execute("SELECT awa.grant_role(%s, 'operator')", [name])
            client = awa.AsyncClient(make_conninfo(database_url, user=name, password="test"))
            made.append(User(name, await stack.enter_async_context(client)))
        await add_jobs(conn, 30, queue="mail")
        await approval.set_policy(conn, irreversible=True, more_than=20)
        yield made[0], made[1]


@pytest.mark.parametrize("with_sql", [False, True])
async def test_operation_is_pending_until_somebody_else_approves_it(
    conn: Conn,
    pool: Pool,
    runner: Runner,
    users: Users,
    monkeypatch: pytest.MonkeyPatch,
    *,
    with_sql: bool,
) -> None:
    ada, bob = users
    assert "must approve" in (await ada.client.preview_move_queue("x", filter=MAIL))["warnings"][-1]
    wanted = await ada.sql(SUBMIT) if with_sql else (await ada.cancel_mail())["id"]
    await run_to_end(runner)
    operation = await read.get(conn, wanted)
    assert (operation["state"], operation["approval"]["jobs"]) == ("pending", 30)
    assert "approval_requested" in {finding.code for finding in await examine(conn)}
    (notice,) = await notices(pool, monkeypatch)
    assert notice["event"] == "batch_operation.approval_requested"
    assert "30 jobs" in notice["text"]
    with pytest.raises(awa.Conflict, match="somebody else"):
        await ada.client.approve_batch_operation(wanted)
    with pytest.raises(awa.Conflict, match="can't be paused"):
        await ada.client.pause_batch_operation(wanted)
    await bob.client.approve_batch_operation(wanted, reason="checked")
    with pytest.raises(awa.Conflict, match="was approved"):
        await bob.client.reject_batch_operation(wanted)
    await run_to_end(runner)
    assert await jobs_by(conn, "state") == {"cancelled": 30}
    events = [event for event in await read.events(conn, wanted) if event["action"]]
    assert [event["actor"] for event in events] == [ada.name, bob.name]
    assert events[-1]["reason"] == "checked"
    undo = await ada.client.undo_batch_operation(wanted)
    assert (undo["approval"]["state"], undo["approval"]["jobs"]) == ("requested", 30)


async def test_small_operations_and_holds_need_no_approval(
    conn: Conn, runner: Runner, users: Users
) -> None:
    ada, _ = users
    await ada.cancel_mail(max_jobs=20)
    await run_to_end(runner)
    await ada.sql(SUBMIT)
    await run_to_end(runner)
    assert await jobs_by(conn, "state") == {"cancelled": 30}
    await ada.client.create_rule("hold", {}, MAIL)
    with pytest.raises(awa.Conflict, match="approval policy"):
        await ada.client.create_rule("cancel", {}, MAIL)


async def test_operator_cannot_write_an_approval_or_start_without_one(
    conn: Conn, runner: Runner, users: Users
) -> None:
    ada, bob = users
    orders = {"args_in": {"path": "order", "values": list(range(200))}}
    wanted = (await ada.client.submit_batch_operation("discard", {}, orders))["id"]
    insert = "INSERT INTO awa.batch_operations (op_kind, filter, spec, {}) VALUES ('discard', {})"
    for statement in (
        """UPDATE awa.batch_operations SET approval = approval || '{"state": "approved"}'""",
        "UPDATE awa.batch_operations SET approval = NULL",
        "UPDATE awa.batch_operations SET state = 'scanning'",
        "UPDATE awa.batch_operations SET state = 'running'",
        "UPDATE awa.batch_operations SET state = 'paused', paused_from = 'running'",
        "UPDATE awa.batch_operations SET filter = '{}'",
        "INSERT INTO awa.list_values SELECT name, 'more' FROM awa.lists",
        "UPDATE awa.list_values SET value = value || '0000'",
        insert.format("state", "'{}', '{}', 'running'"),
        insert.format("state", "'{}', '{}', 'completed'"),
        "INSERT INTO awa.approval_policies DEFAULT VALUES",
        "DELETE FROM awa.approval_policies",
        """INSERT INTO awa.batch_operation_events (operation_id, actor, to_state, action)
           SELECT id, 'bob', 'pending', 'approved' FROM awa.batch_operations""",
    ):
        with pytest.raises(awa.DatabaseError, match="privilege"):
            await ada.sql(statement)
    with pytest.raises(awa.Forbidden):
        await ada.client.set_approval_policy()
    with pytest.raises(awa.Conflict, match="somebody else"):
        await ada.sql("SELECT awa.approve_batch_operation(%s, actor => %s)", wanted, bob.name)
    await ada.sql(
        """CREATE TEMP TABLE own AS SELECT id, state, approval FROM awa.batch_operations;
           CREATE TRIGGER forge AFTER UPDATE ON own FOR EACH ROW
               EXECUTE FUNCTION awa.note_approval();
           UPDATE own SET approval = '{"state": "approved", "answered_by": "bob"}';
           DROP TABLE own"""
    )
    assert await actions(conn, {"id": wanted}) == ["approval_requested"]
    values = f"""'{{}}', '{{}}', '{bob.name}', '{{"state": "approved"}}'"""
    forged = await ada.sql(insert.format("submitted_by, approval", values) + " RETURNING id")
    with pytest.raises(awa.Conflict, match="somebody else"):
        await ada.client.approve_batch_operation(forged)
    await ada.sql("UPDATE awa.batch_operations SET wait_until = NULL")
    assert await run_to_end(runner) == 0
    await conn.execute("SELECT awa.grant_role(%s, 'producer')", [bob.name])
    await conn.execute(f"GRANT EXECUTE ON FUNCTION awa.approve_batch_operation TO {bob.name}")
    with pytest.raises(awa.DatabaseError, match="operator"):
        await bob.sql("SELECT awa.approve_batch_operation(%s)", wanted)


async def test_understated_count_changes_nothing(conn: Conn, runner: Runner, users: Users) -> None:
    ada, _ = users
    understated = await ada.sql(SUBMIT)
    await ada.sql("SELECT awa.note_preview(%s, 3, NULL, NULL)", understated)
    await run_to_end(runner)
    operation = await read.get(conn, understated)
    assert (operation["state"], "limited to" in operation["last_error"]) == ("failed", True)
    assert await jobs_by(conn, "state") == {"available": 30}


async def test_approval_covers_the_jobs_of_its_request(
    conn: Conn, runner: Runner, users: Users
) -> None:
    ada, bob = users
    request = (await ada.cancel_mail())["id"]
    await add_jobs(conn, 40, queue="mail")
    await bob.client.approve_batch_operation(request)
    await add_jobs(conn, 2, queue="mail")
    await run_to_end(runner)
    done = await read.get(conn, request)
    assert (done["state"], done["processed"], done["arrived_later"]) == ("completed", 30, 42)


async def test_runner_that_waited_for_a_new_request_leaves_it_pending(
    conn: Conn, users: Users
) -> None:
    wanted = (await users[0].cancel_mail())["id"]
    async with conn.transaction():
        operation = operation_from_row(await read.hold(conn, wanted))
        await steps.begin(conn, operation, steps.StepContext(await lead(conn)))
    assert (await read.get(conn, wanted))["state"] == "pending"


async def test_drain_and_purge_leave_a_request(conn: Conn, users: Users) -> None:
    ada, _ = users
    for _ in range(2):
        with pytest.raises(awa.Conflict, match="waits for an approval"):
            await ada.client.drain_queue("mail")
    with pytest.raises(awa.Conflict, match="waits for an approval"):
        await ada.client.purge_dlq(queue="mail")
    assert len(await ada.client.list_batch_operations(state="pending")) == 2
    assert await jobs_by(conn, "state") == {"available": 30}


@pytest.mark.parametrize("end", ["rejected", "expired"])
async def test_request_that_ends_releases_its_jobs_and_notifies(
    conn: Conn,
    pool: Pool,
    runner: Runner,
    users: Users,
    monkeypatch: pytest.MonkeyPatch,
    *,
    end: str,
) -> None:
    ada, bob = users
    operation = await ada.cancel_mail(hold_jobs=True)
    assert await value(conn, "SELECT count(*) FROM awa.active_rules") == 1
    if end == "rejected":
        await bob.client.reject_batch_operation(operation["id"])
    else:
        await conn.execute(
            "UPDATE awa.batch_operations "
            "SET approval = approval || jsonb_build_object('expires_at', now())"
        )
    with pytest.raises(awa.Conflict, match=end):
        await bob.client.approve_batch_operation(operation["id"])
    await run_to_end(runner)
    operation = await read.get(conn, operation["id"])
    assert (operation["state"], operation["approval"]["state"]) == ("cancelled", end)
    assert await value(conn, "SELECT count(*) FROM awa.active_rules") == 0
    action = (await actions(conn, operation))[-1]
    assert action.endswith(end)
    assert f"batch_operation.{action}" in [
        notice["event"] for notice in await notices(pool, monkeypatch)
    ]


async def test_only_a_trusted_role_can_name_its_callers(conn: Conn, users: Users) -> None:
    server, _ = users
    await approval.set_policy(conn, kinds=["cancel"], trusted_roles=[server.name])
    async with server.client.connection() as own:
        wanted = (await submit(own, "cancel", MAIL, {}, actor="olga"))["id"]
        with pytest.raises(awa.Conflict, match="somebody else"):
            await service.approve(own, wanted, actor="Olga")
        assert (await service.approve(own, wanted, actor="vera"))["approval"]["state"] == "approved"


async def test_policy_knows_the_irreversible_kinds_and_is_off_by_default(conn: Conn) -> None:
    assert await approval.policy(conn) is None
    await approval.set_policy(conn, irreversible=True)
    call = "SELECT awa.approval_reason(%s, %s::jsonb, NULL, 1) IS NOT NULL"
    for name, kind in KINDS.items():
        assert await value(conn, call, name, "{}") is not kind.undoable, name
    assert await value(conn, call, "cancel", json.dumps({"running": True}))
    wrong: list[Row] = [{"kinds": "cancel"}, {"kinds": ["cancle"]}, {"trusted_roles": ["nobody"]}]
    for options in wrong:
        with pytest.raises(awa.ValidationError):
            await approval.set_policy(conn, **options)
    assert await approval.set_policy(conn) is None


async def test_suggested_approval_starts_only_its_request(conn, users, database_url, bare, follow):
    ada, _ = users
    await ada.cancel_mail()
    meant = await add_jobs(conn, 21, queue="news")
    with pytest.MonkeyPatch.context() as shell:
        shell.setenv("DATABASE_URL", make_conninfo(database_url, user=ada.name, password="test"))
        ran = await asyncio.to_thread(bare, "bulk", "cancel", "queue:news", "--yes")
    await follow(ran.out, "To approve it", source="batch/cli/submit.py", changes=meant)
