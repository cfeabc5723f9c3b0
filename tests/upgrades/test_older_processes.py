"""An older process refuses a schema or an operation that it doesn't understand."""

import subprocess
import sys

import pytest

from awa.batch.submit.submit import submit
from awa.monitoring.diagnosing.diagnosis import examine
from tests.batch.kit import add_jobs, check_sums, jobs_by, new_runner, run_to_end, value
from tests.fixtures.waiting import eventually
from tests.upgrades.releases import PROGRAM, RELEASES, Version, check_out

pytestmark = pytest.mark.slow

RELEASE_1_1 = RELEASES[16]
RELEASE_2_0 = RELEASES[18]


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
