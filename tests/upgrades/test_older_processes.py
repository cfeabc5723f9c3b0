"""An older process refuses a schema or an operation that it doesn't understand."""

import pytest

from awa.batch.submit.submit import submit
from tests.batch.kit import add_jobs, jobs_by, value
from tests.upgrades.releases import OLDER_COMMIT, PROGRAM, RELEASES, Version, check_out

pytestmark = pytest.mark.slow

RELEASE_1_1 = RELEASES[16]
RELEASE_1_2 = RELEASES[17]


@pytest.mark.parametrize(
    "command",
    [(str(PROGRAM), "work"), ("-m", "awa", "serve", "--port", "0"), ("-m", "awa", "migrate")],
    ids=["worker", "server", "migration"],
)
def test_process_before_1_2_refuses_to_start_and_says_why(database_url, command):
    with pytest.raises(pytest.fail.Exception) as refused:
        Version(check_out(RELEASE_1_1), database_url).run(*command)
    output = " ".join(str(refused.value).split())
    assert "schema is newer than this program: it needs a program with schema version" in output
    assert "upgrade awa-jobs" in output.lower()


async def test_leader_of_the_last_release_refuses_an_unknown_kind(database_url, conn, client):
    await add_jobs(conn, 2, queue="unserved")
    operation_id = await value(
        conn,
        "INSERT INTO awa.batch_operations (op_kind, filter, spec, submitted_by)"
        """ VALUES ('new_kind', '{"queue": "unserved"}', '{}', 'ada') RETURNING id""",
    )
    with Version(check_out(OLDER_COMMIT), database_url).working():
        failed = await client.wait_batch_operation(operation_id, timeout=120)
    assert (failed["state"], failed["processed"]) == ("failed", 0)
    assert "finish the upgrade" in failed["last_error"]
    assert "new_kind" in failed["last_error"]
    assert await jobs_by(conn, "state") == {"available": 2}


async def test_only_a_dedupe_that_1_2_submits_and_runs_ignores_labels(database_url, conn, client):
    for kind in ("old", "new"):
        for request in ("a", "b"):
            await add_jobs(conn, 1, kind=kind, queue="unserved", tags=[f"request:{request}"])
    older = Version(check_out(RELEASE_1_2), database_url)
    older.run("-m", "awa", "bulk", "dedupe", "kind:old", "--per", "kind", "--yes")
    old_id = await value(conn, "SELECT id FROM awa.batch_operations")
    new_id = (await submit(conn, "dedupe", {"kind": "new"}, {"per": "kind"}))["id"]
    with older.working():
        old = await client.wait_batch_operation(old_id, timeout=120)
        new = await client.wait_batch_operation(new_id, timeout=120)
    assert (old["processed"], old["skipped"]) == (1, 0)
    assert (new["processed"], new["skipped"]) == (0, 1)
