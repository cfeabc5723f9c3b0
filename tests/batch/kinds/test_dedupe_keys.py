"""A dedupe is refused if its `per` looks misspelt."""

import pytest
from psycopg.types.json import Jsonb

from awa.batch.preview.preview import preview
from awa.batch.submit.submit import submit
from awa.core.errors import ValidationError
from tests.batch.kit import WORK, add_jobs, check_sums, operate, run_to_end, value

pytestmark = pytest.mark.storage


@pytest.mark.parametrize("call", [preview, submit])
async def test_key_that_resembles_the_one_of_the_jobs_is_refused(conn, call):
    await add_jobs(conn, 2, args={"order": 1})
    with pytest.raises(ValidationError, match="arg:ordr, but they have arg:order"):
        await call(conn, "dedupe", WORK, {"per": "arg:ordr"})


async def test_leader_fails_such_an_operation_from_sql(conn, runner):
    await add_jobs(conn, 2, args={"order": 1})
    statement = "SELECT awa.submit_batch_operation('dedupe', %s, %s)"
    operation_id = await value(conn, statement, Jsonb(WORK), Jsonb({"per": "arg:ordr"}))
    await run_to_end(runner)
    assert "use arg:order" in (await check_sums(conn, operation_id))["last_error"]


async def test_key_that_some_jobs_have_is_accepted(conn, runner):
    await add_jobs(conn, 2, args={"order_id": 1})
    await add_jobs(conn, 2, args={"order": 1})
    assert (await operate(conn, runner, "dedupe", {"per": "arg:order"}, WORK))["processed"] == 1
