"""Each step of an operation waits for the disk, so a crash undoes nothing that it has shown."""

from itertools import groupby

import pytest
from psycopg import AsyncConnection

from awa.batch.run.runner import Runner
from awa.batch.submit.submit import submit
from awa.core.db.migrate import migrate
from awa.embedded.postgres import Server
from tests.batch.kit import (
    Conn,
    add_jobs,
    add_scheduled,
    check_sums,
    jobs_by,
    new_runner,
    pool_of,
    run_to_end,
    value,
)

CRASHES = 4
STEPS_BETWEEN_CRASHES = 3


# Records for each commit that changes the operation whether it waits for the disk.
COMMITS = """
    CREATE TABLE commits (state text, waits text);
    CREATE FUNCTION note_commit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO public.commits
        SELECT state, current_setting('synchronous_commit') FROM awa.batch_operations;
        RETURN NULL;
    END $$;
    CREATE CONSTRAINT TRIGGER noted AFTER UPDATE ON awa.batch_operations INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION note_commit()
"""


async def test_every_commit_of_an_operation_waits_for_the_disk(
    conn: Conn, runner: Runner, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("awa.batch.run.step_sizes.PAGE_AIM", 0.0)  # one page per transaction
    await add_jobs(conn, 150)
    await conn.execute(COMMITS)
    await submit(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    await run_to_end(runner)
    commits = await value(conn, "SELECT array_agg(state || ' ' || waits) FROM commits")
    expected = ["scanning on", "running on", "completed on"]
    assert [commit for commit, _ in groupby(commits)] == expected


@pytest.mark.long
async def test_accounting_holds_after_a_crash_of_the_server(own_server: Server) -> None:
    async with await AsyncConnection.connect(own_server.url(), autocommit=True) as conn:
        await migrate(conn)
        await add_jobs(conn, 3_000)
        await add_scheduled(conn, 200)
        submitted = await submit(conn, "move_queue", {"kind": "work"}, {"queue": "b"})
    for _ in range(CRASHES):
        async with (
            pool_of(own_server.url()) as pool,
            await AsyncConnection.connect(own_server.url(), autocommit=True) as conn,
        ):
            runner = await new_runner(conn, pool)
            for _ in range(STEPS_BETWEEN_CRASHES):
                await runner.step()
        own_server.restart("immediate")
        async with await AsyncConnection.connect(own_server.url(), autocommit=True) as conn:
            await check_sums(conn, submitted["id"])
            assert sum((await jobs_by(conn, "queue")).values()) == 3_200
    async with (
        pool_of(own_server.url()) as pool,
        await AsyncConnection.connect(own_server.url(), autocommit=True) as conn,
    ):
        await run_to_end(await new_runner(conn, pool))
        done = await check_sums(conn, submitted["id"])
        assert (done["state"], done["processed"]) == ("completed", 3_200)
        assert await jobs_by(conn, "queue") == {"b": 3_200}
