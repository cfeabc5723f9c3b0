"""A full disk and a lack of connections have their own hints."""

import asyncio
from types import SimpleNamespace
from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

import awa
from awa.apps.commands.worker_replies import replies
from awa.apps.supervisor import health
from awa.core.db import catalog, disk, pool
from awa.core.db.errors import DISK_FULL_HINT, translate
from awa.monitoring.diagnosing import installation

RAISE = "RAISE EXCEPTION 'could not extend file: No space left on device' USING ERRCODE = '53100'"


@pytest.fixture(autouse=True)
def forget_errors(monkeypatch):
    monkeypatch.setattr(disk, "_failed_s", {})


@pytest.fixture
async def full_disk(conn):
    await conn.execute(
        f"""CREATE FUNCTION public.no_space() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {RAISE}; END $$;
            CREATE TRIGGER no_space BEFORE INSERT ON awa.ready_entries
                FOR EACH ROW EXECUTE FUNCTION public.no_space()"""
    )


async def test_worker_is_not_ready_after_a_write_has_failed(database_url, full_disk, monkeypatch):
    monkeypatch.setattr("awa.apps.commands.worker_replies.WRITABLE_TIMEOUT_S", 60)
    async with awa.AsyncClient(database_url) as client:
        client.task(dict, kind="k")(lambda job: None)
        await client.start([("default", 1)], roles={"worker"})
        answers = replies(client) | {"sees_database": lambda: True}

        async def request(name, _timeout_s):
            return await asyncio.to_thread(answers[name])

        async def status():
            return SimpleNamespace(stopping=False, loop_blocked_s=0, lost_queues=[], queues=[])

        exited = SimpleNamespace(done=lambda: False)
        process = SimpleNamespace(
            is_starting=False, is_stalled=False, exited=exited, status=status, request=request
        )
        assert await health._problem(process) is None
        with pytest.raises(awa.DatabaseError, match="disk is full") as raised:
            await client.insert({}, kind="k")
        assert DISK_FULL_HINT in raised.value.hint
        assert "disk is full" in await health._problem(process)
        monkeypatch.setattr(disk, "REMEMBERED_S", 0)
        assert await health._problem(process) is None
        await client.shutdown()


async def test_server_is_not_ready_after_a_write_has_failed(api, full_disk):
    assert (await api.get("/readyz")).status_code == 200
    assert (await api.post("/api/jobs", json={"kind": "k", "args": {}})).status_code == 503
    assert (await api.get("/readyz")).status_code == 503
    assert (await api.get("/healthz")).status_code == 200


async def test_doctor_and_server_find_a_full_disk_by_themselves(api, conn, monkeypatch):
    text = catalog.text
    fake = {"db/write_temporary_file": f"DO $$ BEGIN {RAISE}; END $$"}
    monkeypatch.setattr(catalog, "text", lambda name: fake.get(name) or text(name))
    assert "disk_full" in {one.code for one in await installation.examine(conn)}
    assert (await api.get("/readyz")).status_code == 503


async def test_check_of_the_disk_writes_a_file_and_tolerates_a_limit(conn):
    await conn.execute("SET temp_file_limit = 0")
    with pytest.raises(psycopg.errors.ConfigurationLimitExceeded):
        await conn.execute(catalog.text("db/write_temporary_file"))
    assert not await disk.is_full(conn)


def test_lack_of_shared_memory_is_not_called_a_full_disk():
    error = psycopg.errors.DiskFull("could not resize shared memory segment: No space left")
    assert translate(error).hint != DISK_FULL_HINT


async def test_lack_of_connections_has_its_own_hint(conn, database_url):
    role = f"limited_{uuid4().hex}"
    await conn.execute(f"CREATE ROLE {role} LOGIN PASSWORD 'x' CONNECTION LIMIT 0")
    with pytest.raises(awa.DatabaseError, match="no free connection") as raised:
        await pool.connect(make_conninfo(database_url, user=role, password="x"))
    assert "lower AWA_POOL_MAX_SIZE" in raised.value.hint
