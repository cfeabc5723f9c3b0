"""Only a migration with work needs the owner, and a change of purpose is announced."""

import psycopg
import pytest

import awa
from awa.core.db.migrate import pending
from tests.docs.roles import PURPOSES, as_role, url_as
from tests.fixtures.commands import Awa

OUTDATE = "UPDATE awa.schema_migrations SET checksum = 'old' WHERE name = 'definitions'"
WORK = {
    "definitions": OUTDATE,
    "older release": f"{OUTDATE}; DROP FUNCTION awa.applied_migrations",
    "repair": "GRANT EXECUTE ON FUNCTION awa.erase_records TO PUBLIC",
    "restore": "UPDATE awa.ring SET system_identifier = 1",
    "no rights": "REVOKE USAGE ON SCHEMA awa FROM jobs_producer, jobs_viewer",
}


async def test_every_role_can_migrate_a_current_schema(granted: str) -> None:
    for purpose in PURPOSES:
        async with as_role(granted, f"jobs_{purpose}") as client, client.connection() as conn:
            assert await client.migrate() == await pending(conn) == []


@pytest.mark.parametrize("purpose", PURPOSES)
def test_every_role_can_migrate_a_current_fleet(
    granted: str, bare: Awa, monkeypatch: pytest.MonkeyPatch, purpose: str
) -> None:
    monkeypatch.setenv("AWA_DATABASES", f"eu={url_as(granted, f'jobs_{purpose}')}")
    assert "needs the role" in bare("--json", "migrate").error["message"]  # it has yet to join
    assert "would apply node number" in bare("migrate", "--pending").out
    for url in granted, url_as(granted, f"jobs_{purpose}"):
        monkeypatch.setenv("AWA_DATABASES", f"eu={url}")
        ran = bare("--json", "migrate")
        assert ran.code == 0, ran.err
        assert ran.document["databases"]["eu"]["applied"] == []
        ran = bare("--json", "migrate", "--pending")
        assert ran.code == 0, ran.err
        assert ran.document["databases"]["eu"]["pending"] == []


@pytest.mark.parametrize("work", WORK)
async def test_migration_with_work_names_the_owner(granted: str, work: str) -> None:
    with psycopg.connect(granted) as conn:
        conn.execute(WORK[work].encode())
        owner = conn.info.user
    for role in ("jobs_producer", "jobs_viewer"):
        async with as_role(granted, role) as client:
            with pytest.raises(awa.DatabaseError, match=role) as refused:
                await client.migrate()
        assert f" {owner}," in refused.value.hint


async def test_notice_about_lost_rights_has_statements_that_give_both(granted: str) -> None:
    hints = []
    with psycopg.connect(granted) as conn, conn.transaction(force_rollback=True):
        conn.add_notice_handler(lambda notice: hints.append(notice.message_hint))
        conn.execute("SELECT awa.grant_role('jobs_producer', 'producer')")
        conn.execute("SELECT awa.grant_role('jobs_viewer', 'operator')")
        assert hints == []
        conn.execute("SELECT awa.grant_role('jobs_producer', 'viewer')")
        (hint,) = hints
        conn.execute(hint.partition(": ")[2])
        conn.execute("SET ROLE jobs_producer; SELECT awa.enqueue('a')")
        assert conn.execute("SELECT kind FROM awa.jobs").fetchall() == [("a",)]


async def test_member_of_two_roles_enqueues_and_reads(granted: str) -> None:
    async with as_role(granted, "jobs_web") as client:
        job = await client.insert({}, kind="mail")
        assert (await client.get_job(job.id)).kind == "mail"
