"""An older process refuses a schema or an operation that it doesn't understand."""

import subprocess
import sys

import pytest

from awa.batch.submit.submit import submit
from awa.core.db.pool import connect
from awa.monitoring.diagnosing.diagnosis import examine
from tests.batch.kit import add_jobs, check_sums, jobs_by, new_runner, run_to_end, value
from tests.conftest import STORAGE
from tests.fixtures.waiting import eventually
from tests.upgrades.releases import PROGRAM, RELEASES, Version, check_out, newer

pytestmark = pytest.mark.slow

RELEASE_1_2 = RELEASES[17]
RELEASE_2_0 = RELEASES[18]


@pytest.mark.parametrize(
    "command",
    [(str(PROGRAM), "work"), ("-m", "awa", "serve", "--port", "0"), ("-m", "awa", "migrate")],
    ids=["worker", "server", "migration"],
)
def test_process_before_2_0_refuses_to_start_and_says_why(database_url, command):
    with pytest.raises(pytest.fail.Exception) as refused:
        Version(check_out(RELEASE_1_2), database_url).run(*command)
    output = " ".join(str(refused.value).split())
    assert "schema is newer than this program: it needs a program with schema version" in output
    assert "upgrade awa-jobs" in output.lower()


@pytest.mark.long
async def test_worker_of_1_2_that_was_not_stopped_completes_its_jobs(empty_database_url):
    before, after = Version(check_out(RELEASE_1_2), empty_database_url), newer(empty_database_url)
    before.migrate("--storage", STORAGE)
    async with await connect(empty_database_url) as conn:

        async def have_completed():
            return set(await jobs_by(conn, "state")) == {"completed"}

        with before.working():
            before.run(str(PROGRAM), "enqueue")
            after.migrate()
            await add_jobs(conn, 3, kind="again")
            await add_jobs(conn, 3, kind="report")
            await eventually(have_completed, invariant=True)


async def test_operation_waits_for_a_newer_leader_while_jobs_run(database_url, conn, pool, capfd):
    await add_jobs(conn, 2, queue="unserved")
    operation_id = (await submit(conn, "cancel", {"queue": "unserved"}, {}))["id"]
    await add_jobs(conn, 3, kind="plain")
    logged = []

    def has_refused():
        logged.append(capfd.readouterr().err)
        return "waits for a maintenance leader of Awa 3.0" in "".join(logged)

    def shown():
        show = ["--database-url", database_url, "bulk", "show", str(operation_id)]
        return subprocess.check_output([sys.executable, "-m", "awa", *show], text=True)

    async def have_run():
        return (await jobs_by(conn, "state")).get("completed") == 3

    with Version(check_out(RELEASE_2_0), database_url).working():
        await eventually(has_refused)
        await eventually(have_run)
        assert "older_leader" in {finding.code for finding in await examine(conn)}
        assert "Finish the upgrade" in shown()
    assert await value(conn, "SELECT state FROM awa.batch_operations") == "pending"
    runner = await new_runner(conn, pool)
    assert "older_leader" not in {finding.code for finding in await examine(conn)}
    assert "Finish the upgrade" not in shown()
    await run_to_end(runner)
    assert (await check_sums(conn, operation_id))["processed"] == 2
