"""Submitting an operation: invalid input is rejected, and the actor is recorded."""

from typing import Any, cast

import psycopg
import pytest

from awa.batch.kinds.base import KINDS
from awa.batch.request.records import read as batch
from awa.batch.run.runner import publish_kinds
from awa.batch.submit.submit import submit
from awa.core.errors import Conflict, ValidationError
from awa.core.query.filter import JobFilter
from tests.batch.kit import Conn, value

FINE: dict[str, Any] = {
    "op_kind": "move_queue",
    "filter": {"queue": "a"},
    "spec": {"queue": "b"},
}


WRONG: list[tuple[dict[str, Any], str]] = [
    ({"op_kind": "set_prio"}, "op_kind"),
    ({"op_kind": "drop"}, "op_kind"),
    ({"op_kind": None}, "op_kind"),
    ({"filter": {"queu": "a"}}, "queu"),
    ({"filter": {"queue": 1}}, "queue"),
    ({"filter": {"state": "running"}}, "state"),
    (
        {"filter": {"state": "completed"}},
        "state",
    ),
    (
        {"filter": {"finalized_at_gte": "2026-01-01T00:00:00Z"}},
        "finalized_at_gte",
    ),
    ({"filter": {}}, "filter"),
    ({"filter": None}, "filter"),
    ({"filter": {"ids": []}}, "filter"),
    ({"spec": {}}, "queue"),
    ({"spec": None}, "spec"),
    ({"spec": {"queue": ""}}, "queue"),
    ({"spec": {"queue": "x" * 201}}, "queue"),
    ({"spec": {"queue": "b", "priority": 5}}, "priority"),
    ({"spec": {"queue": "b", "prio": 1}}, "prio"),
    ({"op_kind": "set_priority", "spec": {"priority": 0}}, "priority"),
    ({"op_kind": "set_priority", "spec": {"priority": 5}}, "priority"),
    (
        {"op_kind": "set_priority", "spec": {"priority": "1"}},
        "priority",
    ),
    ({"op_kind": "set_priority", "spec": {"priority": True}}, "priority"),
    ({"op_kind": "set_priority", "spec": {"priority": 1.0}}, "priority"),
    ({"op_kind": "set_priority", "spec": {}}, "priority"),
    ({"priority": 0}, "priority"),
    ({"max_rows_per_second": 0}, "max_rows_per_second"),
    ({"reason": "x" * 2_001}, "reason"),
    ({"actor": ""}, "actor"),
    ({"idempotency_key": " "}, "idempotency_key"),
]


@pytest.mark.parametrize(
    ("changed", "field"),
    WRONG,
)
async def test_invalid_submission_is_rejected_without_a_query(
    changed: dict[str, Any], field: str
) -> None:
    nobody = cast("Conn", None)
    with pytest.raises(ValidationError) as refused:
        await submit(nobody, **(FINE | changed))
    (problem,) = refused.value.fields
    assert problem.field == field


async def test_valid_submission_is_stored_as_given(conn: Conn) -> None:
    operation = await submit(
        conn,
        "move_queue",
        {"queue": "a", "created_at_lt": "2026-06-01T00:00:00+02:00"},
        {"queue": "b", "priority": None},
        actor="ci",
        reason=" incident ",
        priority=1,
        max_rows_per_second=500,
    )
    assert operation["state"] == "pending"
    assert operation["filter"] == {"queue": "a", "created_at_lt": "2026-06-01T00:00:00+02:00"}
    assert operation["spec"] == {"queue": "b"}
    assert (operation["submitted_by"], operation["reason"]) == ("ci", "incident")
    assert (operation["priority"], operation["max_rows_per_second"]) == (1, 500)
    assert operation["total_matched"] is None
    assert operation["pending"] is None
    assert operation["totals"] == {}
    assert operation["retention_until"] is None


async def test_same_idempotency_key_submits_only_once(conn: Conn) -> None:
    first = await submit(conn, **FINE, idempotency_key="k1")
    again = await submit(conn, **FINE, idempotency_key="k1")
    assert again["id"] == first["id"]
    assert await value(conn, "SELECT count(*) FROM awa.batch_operations") == 1
    assert len(await batch.events(conn, first["id"])) == 1
    with pytest.raises(Conflict) as refused:
        await submit(conn, **(FINE | {"spec": {"queue": "c"}}), idempotency_key="k1")
    assert refused.value.details == {"id": str(first["id"])}


SQL_CALL = "SELECT awa.submit_batch_operation(%s, %s::jsonb, %s::jsonb"


async def test_submission_in_sql_records_the_session_user(conn: Conn) -> None:
    await conn.execute("CREATE ROLE awa_test_operator")
    try:
        await conn.execute("SET ROLE awa_test_operator; RESET ROLE")
        submitted = await value(
            conn,
            SQL_CALL + ", reason => 'by hand')",
            "set_priority",
            '{"queue": "a"}',
            '{"priority": 1}',
        )
        operation = await batch.get(conn, submitted)
        assert operation["submitted_by"] == await value(conn, "SELECT session_user")
        assert operation["reason"] == "by hand"
        (event,) = await batch.events(conn, submitted)
        assert (event["to_state"], event["actor"]) == ("pending", operation["submitted_by"])
    finally:
        await conn.execute("DROP ROLE awa_test_operator")


SQL_REFUSALS = [
    (("drop", '{"queue": "a"}', "{}", ""), "'drop'"),
    (("set_priority", '{"queu": "a"}', "{}", ""), "'queu'"),
    (("set_priority", "{}", "{}", ""), "filter"),
    (("set_priority", '{"ids": []}', "{}", ""), "filter"),
    (("set_priority", "[]", "{}", ""), "filter and spec"),
    (("set_priority", '{"queue": "a"}', "1", ""), "filter and spec"),
    (("set_priority", '{"queue": "a"}', "{}", ", priority => 5"), "priority"),
]


async def test_submission_in_sql_rejects_invalid_input(conn: Conn) -> None:
    await publish_kinds(conn)
    for (*arguments, more), named in SQL_REFUSALS:
        with pytest.raises(psycopg.errors.InvalidParameterValue) as refused:
            await value(conn, SQL_CALL + more + ")", *arguments)
        assert named in (refused.value.diag.message_primary or "")
    assert await value(conn, "SELECT count(*) FROM awa.batch_operations") == 0


async def test_sql_knows_the_fields_of_a_filter(conn: Conn) -> None:
    assert await value(conn, "SELECT awa.filter_fields('all')") == sorted(JobFilter.model_fields)


async def test_sql_accepts_the_kinds_of_the_leader(
    conn: Conn, monkeypatch: pytest.MonkeyPatch
) -> None:
    call = SQL_CALL + ")"
    arguments = ("expedite", '{"queue": "a"}', "{}")
    assert await value(conn, call, *arguments), "no leader has published its kinds yet"
    await publish_kinds(conn)
    with pytest.raises(psycopg.errors.InvalidParameterValue) as refused:
        await value(conn, call, *arguments)
    assert ", ".join(sorted(KINDS)) in (refused.value.diag.message_hint or "")
    monkeypatch.setitem(KINDS, "expedite", KINDS["set_priority"])
    await publish_kinds(conn)
    assert await value(conn, call, *arguments)


async def test_same_idempotency_key_submits_only_once_in_sql(conn: Conn) -> None:
    call = SQL_CALL + ", idempotency_key => 'k')"
    first = await value(conn, call, "set_priority", '{"queue": "a"}', '{"priority": 1}')
    assert await value(conn, call, "set_priority", '{"queue": "a"}', '{"priority": 1}') == first
    with pytest.raises(psycopg.errors.UniqueViolation):
        await value(conn, call, "set_priority", '{"queue": "b"}', '{"priority": 1}')
