"""An earlier move keeps the queue and the priority that a call for a single job has set."""

import inspect

import pytest

import awa
from tests.batch.kit import WORK, add_jobs, rows, value
from tests.batch.ordering import finish, stalled

pytestmark = pytest.mark.storage

EARLIER = {"queue": "slow", "priority": 4}
LATER = {"queue": "urgent", "priority": 1}
ROUTE = "SELECT queue, priority FROM awa.jobs WHERE id = %s"


def routing_calls():
    """Yield each method for one job with each route that it can set, so that new ones join."""
    for name, method in inspect.getmembers(awa.AsyncClient, inspect.iscoroutinefunction):
        parameters = inspect.signature(method).parameters
        if name.startswith("_") or "job_id" not in parameters:
            continue
        offered = LATER.keys() & parameters.keys()
        required = {key for key in offered if parameters[key].default is inspect.Parameter.empty}
        for fields in ({"queue"}, {"priority"}, {"queue", "priority"}):
            if required <= fields <= offered:
                yield name, sorted(fields)


def test_the_known_calls_are_found():
    assert {name for name, _ in routing_calls()} >= {
        "move_job",
        "retry_from_dlq",
        "set_job_priority",
    }


@pytest.fixture
async def job_id(conn):
    (job_id,) = await add_jobs(conn, 1)
    return job_id


async def stalled_change(conn, runner, field):
    kind = "move_queue" if field == "queue" else "set_priority"
    spec = {field: EARLIER[field]}
    return await stalled(conn, runner, kind, WORK, spec, state="running", hold_jobs=False)


async def make_dead_letter(client, world):
    await client.set_dlq("default", True)
    await world.finish(await world.claim(1, "default"), "failed", error={"error": "no"})


@pytest.mark.parametrize("field", EARLIER)
@pytest.mark.parametrize("call", [*routing_calls(), ("retry_from_dlq", [])], ids=str)
async def test_earlier_operation_keeps_exactly_the_fields_of_a_later_call(
    conn, runner, client, world, *, job_id, call, field
):
    name, fields = call
    earlier = await stalled_change(conn, runner, field)
    if name == "retry_from_dlq":
        await make_dead_letter(client, world)
    await getattr(client, name)(job_id, **{key: LATER[key] for key in fields})
    await finish(conn, runner, earlier)
    (job,) = await rows(conn, ROUTE, job_id)
    assert job[field] == (LATER if field in fields else EARLIER)[field]


async def test_name_of_a_queue_is_not_read_as_a_priority(conn, runner, client, job_id):
    earlier = await stalled_change(conn, runner, "priority")
    await client.move_job(job_id, "mail with priority 1")
    await finish(conn, runner, earlier)
    assert await rows(conn, ROUTE, job_id) == [{"queue": "mail with priority 1", "priority": 4}]


@pytest.mark.parametrize("field", EARLIER)
@pytest.mark.parametrize(
    "row",
    [
        ("moved to default", {"queue"}),
        ("moved to default with priority 2", {"queue", "priority"}),
        ("given priority 2", {"priority"}),
        ("retried", set()),
    ],
    ids=lambda row: row[0],
)
async def test_change_that_an_older_release_records_keeps_its_effect(
    conn, runner, job_id, row, field
):
    text, fields = row
    earlier = await stalled_change(conn, runner, field)
    await conn.execute("SELECT awa.record_change(%s, %s, 'ada')", [job_id, text])
    earlier = await finish(conn, runner, earlier)
    assert earlier["totals"].get("skipped") == ({"moved": 1} if field in fields else None)


async def test_record_of_an_edit_names_the_field_without_its_values(conn, client, job_id):
    await client.edit_job_args(job_id, set={"password": "hunter2"})
    assert await value(conn, "SELECT set_fields FROM awa.job_changes") == ["args"]
