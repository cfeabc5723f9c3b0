"""`awa doctor` checks the schema and the rights of the role. See test_diagnosis for the other
findings.
"""

from asyncio import to_thread
from collections.abc import Callable
from typing import Any
from uuid import uuid4

import psycopg
import pytest
from psycopg import sql

from tests.fixtures.commands import Awa, Ran
from tests.fixtures.server_defaults import DEFAULTS, set_defaults

OPERATOR = """
    GRANT USAGE ON SCHEMA awa TO {0};
    GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA awa TO {0};
    GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA awa TO {0};
    GRANT SELECT, USAGE ON ALL SEQUENCES IN SCHEMA awa TO {0}
"""
Change = Callable[[str], None]


@pytest.fixture
def change(database_url: str) -> Change:
    """Change the schema as someone with psql would."""

    def run(statement: str) -> None:
        with psycopg.connect(database_url, autocommit=True) as conn:
            conn.execute(statement.encode())

    return run


def found(ran: Ran) -> dict[str, dict[str, Any]]:
    """Return the findings by code."""
    return {finding["code"]: finding for finding in ran.document["findings"]}


def test_problems_of_the_running_system_do_not_change_the_exit_code(awa: Awa) -> None:
    ran = awa("--json", "doctor")
    assert (ran.code, ran.document["severity"]) == (0, "problem")
    assert found(ran).keys() >= {"server", "schema", "rights", "no_leader"}


async def test_healthy_doctor_prints_one_line_and_json_keeps_all(awa, world, client, healthy):
    await client.create_rule("breaker", {}, {"kind": "a"})
    await client.create_rule("limit", {"max_running": 1}, {"kind": "b"})
    for number in range(12):  # more than a report lists
        await client.create_rule("hold", {}, {"kind": f"idle{number}"})
    assert (await to_thread(awa, "doctor")).out == "No problems found.\n"
    assert "Rule" not in (await to_thread(awa, "status")).out
    assert found(await to_thread(awa, "--json", "doctor")).keys() >= {"rule_active", "schema"}
    assert "rule_active" in (await to_thread(awa, "--json", "status")).out

    await client.create_rule("hold", {}, {"kind": "held"})
    await world.enqueue(1, "email", kind="held")
    await world.claim(queue="email")
    for command in "doctor", "status":
        shown = (await to_thread(awa, command)).out
        assert (shown.count("Rule in force"), "held" in shown) == (1, True)


def test_names_are_shown_unchanged_and_quoted_in_commands(awa: Awa) -> None:
    awa("enqueue", "--kind", "send", "--queue=-x[/red]")
    assert awa("queue", "pause", "--", "-x[/red]").code == 0
    ran = awa("doctor")
    assert ran.code == 0, ran.err
    assert "Queue -x[/red] is paused" in ran.out
    assert "awa queue resume -- '-x[/red]'" in ran.out


@pytest.mark.parametrize(
    ("statement", "code", "name"),
    [
        (
            "DROP INDEX awa.finished_jobs_finalized_at_idx",
            "schema_missing",
            "index finished_jobs_finalized_at_idx",
        ),
        ("ALTER TABLE awa.ring REPLICA IDENTITY NOTHING", "schema_changed", "table ring"),
        ("ALTER TABLE awa.job_changes DISABLE TRIGGER keep", "schema_changed", "job_changes.keep"),
        ("DROP VIEW awa.waiting_backlog", "schema_missing", "view waiting_backlog"),
        (
            (
                "CREATE OR REPLACE FUNCTION awa.backoff_s(attempt int) RETURNS float8 LANGUAGE sql "
                "VOLATILE AS 'SELECT 1.0::float8'"
            ),
            "schema_changed",
            "function backoff_s(attempt integer)",
        ),
        (
            "ALTER TABLE awa.queue_meta ADD COLUMN owner text",
            "schema_changed",
            "table queue_meta",
        ),
        (
            "CREATE INDEX mine ON awa.finished_jobs (kind)",
            "schema_foreign",
            "index mine",
        ),
    ],
)
def test_objects_that_differ_from_the_migrated_schema_are_named(
    awa: Awa, change: Change, statement: str, code: str, name: str
) -> None:
    change(statement)
    ran = awa("--json", "doctor")
    finding = found(ran)[code]
    assert name in finding["detail"]
    assert finding["next_step"]
    assert finding["severity"] == ("warning" if code == "schema_foreign" else "problem")
    assert ran.code == (0 if code == "schema_foreign" else 1)


def test_not_null_constraints_of_a_newer_server_are_not_foreign(awa: Awa, change: Change) -> None:
    change("DELETE FROM awa.schema_objects WHERE kind = 'constraint' AND name ~ '_not_null$'")
    assert "schema_foreign" not in found(awa("--json", "doctor"))


def test_read_only_default_of_the_database_is_explained(awa: Awa, database_url: str) -> None:
    set_defaults(database_url, {"default_transaction_read_only": "on"})
    findings = found(awa("--json", "doctor"))
    for code in ("no_leader", "no_workers"):
        assert "writable" in findings[code]["next_step"]
    finding = findings["read_only"]
    assert finding["severity"] == "problem"
    assert ("default_transaction_read_only" in finding["detail"], finding["command"]) == (True, "")
    refused = awa("--json", "enqueue", "--kind", "k")
    assert (refused.code, "doctor" in refused.error["hint"]) == (1, True)


def test_unusual_settings_cause_no_differences(bare: Awa, empty_database_url: str) -> None:
    there = ("--database-url", empty_database_url)
    bare(*there, "migrate")
    set_defaults(empty_database_url, DEFAULTS)
    ran = bare(*there, "--json", "doctor")
    assert ran.code == 0, ran.out
    assert not [code for code in found(ran) if code.startswith("schema_")]


def test_new_canonical_schema_has_no_differences(bare: Awa, empty_database_url: str) -> None:
    there = ("--database-url", empty_database_url)
    bare(*there, "migrate", "--storage", "canonical")
    ran = bare(*there, "--json", "doctor")
    assert ran.code == 0
    assert not [code for code in found(ran) if code.startswith("schema_")]


@pytest.mark.parametrize(
    ("grants", "code", "severity"),
    [
        ("", "database", "problem"),
        ("GRANT USAGE ON SCHEMA awa TO {0}", "database", "problem"),
        (
            "GRANT USAGE ON SCHEMA awa TO {0}; GRANT SELECT ON ALL TABLES IN SCHEMA awa TO {0}",
            "no_write_rights",
            "warning",
        ),
        (OPERATOR, "no_maintenance_rights", "warning"),
    ],
    ids=["none", "usage", "viewer", "operator"],
)
def test_missing_rights_of_the_role_are_named(
    bare: Awa, database_url: str, grants: str, code: str, severity: str
) -> None:
    role = sql.Identifier(
        "awa_doctor_" + database_url.rsplit("awa_test_", 1)[1].split("?", maxsplit=1)[0]
    )
    with psycopg.connect(database_url, autocommit=True) as conn:
        conn.execute(sql.SQL("CREATE ROLE {}").format(role))
        try:
            if grants:
                conn.execute(sql.SQL(grants).format(role))
            name = role.as_string(conn).strip('"')
            separator = "&" if "?" in database_url else "?"
            ran = bare(
                "--database-url",
                f"{database_url}{separator}options=-c%20role%3D{name}",
                "--json",
                "doctor",
            )
        finally:
            conn.execute(sql.SQL("DROP OWNED BY {}").format(role))
            conn.execute(sql.SQL("DROP ROLE {}").format(role))
    finding = found(ran)[code]
    assert finding["severity"] == severity
    assert finding["next_step"]


@pytest.mark.parametrize(
    ("purpose", "code"), [("viewer", "no_write_rights"), ("operator", "no_maintenance_rights")]
)
def test_advice_does_not_widen_a_restricted_role(
    bare: Awa, database_url: str, change: Change, purpose: str, code: str
) -> None:
    role = f"awa_doctor_{uuid4().hex}"
    separator = "&" if "?" in database_url else "?"
    url = f"{database_url}{separator}options=-c%20role%3D{role}"
    change(f"CREATE ROLE {role}; SELECT awa.grant_role('{role}', '{purpose}')")
    try:
        finding = found(bare("--database-url", url, "--json", "doctor"))[code]
    finally:
        change(f"DROP OWNED BY {role}; DROP ROLE {role}")
    assert role not in finding["next_step"]
    assert purpose in finding["next_step"]
