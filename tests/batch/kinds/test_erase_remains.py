"""The last phase of an erasure: retired schedules go, and the report names what stays."""

import json

import pytest
from psycopg.types.json import Jsonb

from awa.batch.request import wording
from awa.batch.run import step_sizes
from awa.core.errors import Conflict, NotFound
from awa.cron import service as schedules
from tests.batch.kinds.states import jobs_in_every_state
from tests.batch.kit import operate, rows, value

ADA = "ada@example.org"
HERS = {"args_contains": {"customer": ADA}}


async def schedule(conn, name, args, *, retired):
    await conn.execute(
        "SELECT awa.declare_schedule(%s, NULL, 'shop', 'v1', '0 9 * * *', NULL, 'UTC', 'coalesce',"
        " %s::json, '{\"kind\": \"report\"}', now() + interval '1 day')",
        [name, json.dumps(args)],
    )
    if retired:
        await conn.execute("UPDATE awa.cron_jobs SET retired_at = now() WHERE name = %s", [name])


async def names(conn, table):
    return [row["name"] for row in await rows(conn, f"SELECT name FROM awa.{table} ORDER BY 1")]


async def test_an_erasure_names_the_places_that_keep_its_value(conn, runner, world, monkeypatch):
    for name in ("PAGE_START_ROWS", "PAGE_MIN_ROWS", "PAGE_MAX_ROWS"):
        monkeypatch.setattr(step_sizes, name, 2)
    others = [
        *await world.enqueue(args_json=json.dumps({"cc": ADA})),
        *await world.enqueue(tags=[f"by:{ADA}"]),
        *await world.enqueue(metadata={"by": ADA}),
        *await world.enqueue_keyed(key=f"mail:{ADA}"),
    ]
    await world.enqueue(args_json=json.dumps({"customer": "n" + ADA}))
    await world.enqueue(args_json=json.dumps({"customer": ADA}))
    await schedule(conn, "active", {"customer": ADA}, retired=False)
    await schedule(conn, f"for {ADA}", {}, retired=False)
    await schedule(conn, "retired", {"customer": ADA}, retired=True)
    await schedule(conn, "retired of another", {"customer": "bob"}, retired=True)
    rule = await value(conn, "SELECT awa.create_rule('hold', '{}', %s)", Jsonb(HERS))
    done = await operate(conn, runner, "erase", {}, HERS, reason=f"asked by {ADA}")
    names_by_place = {place: sorted(entry["names"]) for place, entry in done["remains"].items()}
    assert names_by_place.pop("event")
    assert names_by_place == {
        "job": sorted(map(str, others)),
        "rule": [str(rule)],
        "schedule": ["(erased)", "active"],
        "operation": [str(done["id"])],
    }
    assert any(f"1 rule: {rule}" in sentence for sentence in wording.left_out(done))
    kept = ["active", f"for {ADA}", "retired of another"]
    assert await names(conn, "cron_jobs") == await names(conn, "cron_declarations") == kept
    removals = "SELECT array_agg(actor) FROM awa.events WHERE action = 'schedule.removed'"
    assert await value(conn, removals) == ["operator"]


async def test_only_an_erasure_by_a_value_has_a_report(conn, runner):
    await schedule(conn, "retired", {"customer": ADA}, retired=True)
    assert (await operate(conn, runner, "erase", {}, {"kind": "report"}))["remains"] is None
    assert (await operate(conn, runner, "erase", {}, {"tag": "bob"}))["remains"] == {}
    some = await operate(conn, runner, "erase", {}, HERS | {"state": "completed"})
    assert some["remains"] == {"schedule": {"count": 1, "names": ["retired"]}}


async def test_a_long_list_is_looked_up_in_the_records_only(conn, runner):
    await schedule(conn, "active", {"customer": 1815}, retired=False)
    where = {"args_in": {"path": "customer", "values": list(range(1700, 1900))}}
    done = await operate(conn, runner, "erase", {}, where)
    assert done["remains"].keys() == {"schedule", "unsearched"}


async def test_an_erasure_reports_the_schedules_of_a_customer(conn, runner, client):
    for customer in (1815, 1816):
        await client.set_cron_job(f"r{customer % 2}", "@daily", {"customer": customer}, kind="k")
    done = await operate(conn, runner, "erase", {}, {"args_contains": {"customer": 1815}})
    assert done["remains"] == {"schedule": {"count": 1, "names": ["r1"]}}


@pytest.mark.parametrize(
    ("place", "shown"),
    [("schedule", ["(erased)"]), ("queue", ["(erased)"]), ("revocation", [])],
)
async def test_report_counts_each_record_with_the_value_in_its_name(
    conn, runner, world, place, shown
):
    for purpose in ("report", "invoice"):
        await schedule(conn, f"{purpose}:1815", {}, retired=False)
        await world.enqueue(1, f"{purpose}:1815")
        stamp = json.dumps([purpose, 1815])
        await conn.execute("INSERT INTO awa.celery_revoked (key) VALUES (%s)", [stamp])
    done = await operate(conn, runner, "erase", {}, {"args_contains": {"customer": 1815}})
    assert done["remains"][place] == {"count": 2, "names": shown}


async def test_report_counts_an_edit_once_on_all_pages(conn, runner, world, monkeypatch):
    await world.enqueue(6, kind="mail", args_json=json.dumps({"cc": ADA}))
    for number in range(12):
        await operate(conn, runner, "edit_args", {"set": {"n": number}}, {"kind": "mail"})
    for name in ("PAGE_START_ROWS", "PAGE_MIN_ROWS", "PAGE_MAX_ROWS"):
        monkeypatch.setattr(step_sizes, name, 2)
    edits = (await operate(conn, runner, "erase", {}, HERS))["remains"]["operation"]
    assert edits["count"] == 12
    assert len(edits["names"]) == 10


async def test_only_a_retired_schedule_can_be_removed(conn):
    await schedule(conn, "active", {}, retired=False)
    await schedule(conn, "retired", {}, retired=True)
    with pytest.raises(Conflict):
        await schedules.remove(conn, "active")
    await schedules.remove(conn, "retired")
    with pytest.raises(NotFound):
        await schedules.remove(conn, "retired")
    assert await names(conn, "cron_jobs") == await names(conn, "cron_declarations") == ["active"]


@pytest.mark.parametrize(
    ("erased", "text", "is_found"),
    [
        (ADA, '"ADA@Example.org"', True),
        (ADA, '"/mail?to=ada%40example.org"', True),
        (ADA, '"\\u0061da@example.org"', True),
        ("a_b%c", '"a_b%c"', True),
        ("17", "17.0", True),
        ("17", "170", False),
    ],
)
async def test_report_finds_a_value_however_it_is_written(conn, runner, erased, text, is_found):
    job_id = await value(conn, "SELECT awa.enqueue('work', %s::json)", f'{{"cc": {text}}}')
    done = await operate(conn, runner, "erase", {}, {"tag": erased})
    expected = [str(job_id)] if is_found else []
    assert done["remains"].get("job", {"names": []})["names"] == expected


async def test_report_finds_a_value_in_jobs_of_every_state(conn, runner):
    ids = await jobs_in_every_state(conn, {}, ADA)
    done = await operate(conn, runner, "erase", {}, {"tag": ADA})
    without_text = {"available", "scheduled"}
    assert {str(ids[state]) for state in ids.keys() - without_text} == {
        *done["remains"]["job"]["names"]
    }


@pytest.mark.parametrize("other", ["acme-eu", "acme_2", "eu-acme", "acme:eu", "acme labs"])
@pytest.mark.parametrize("by", ["tag", "args_contains", "args_in", "context_in"])
async def test_report_never_names_a_tenant_with_a_longer_name(conn, runner, client, by, other):
    labels = {
        "tags": [f"tenant:{other}".replace(" ", ".")],
        "metadata": {"_awa_context": {"tenant": other}},
    }
    args = {"tenant": other}
    await conn.execute("SELECT awa.enqueue('work', %s::json)", [json.dumps(args)])
    await conn.execute(
        "UPDATE awa.ready_entries SET tags = %s, metadata = %s",
        [labels["tags"], Jsonb(labels["metadata"])],
    )
    await client.set_cron_job("nightly", "@daily", args, kind="k", tags=labels["tags"])
    await conn.execute(
        "UPDATE awa.cron_jobs SET options = options || %s",
        [Jsonb({"metadata": labels["metadata"]})],
    )
    listed = {"path": "tenant", "values": ["acme"]}
    wanted = {"tag": "tenant:acme", "args_contains": {"tenant": "acme"}}.get(by, listed)
    assert (await operate(conn, runner, "erase", {}, {by: wanted}))["remains"] == {}


async def test_report_only_counts_the_records_of_others_with_the_same_number(conn, runner, world):
    await world.enqueue(args_json=json.dumps({"customer": 1816, "amount": 1815}))
    await schedule(conn, "bill", {"customer": 1816, "amount": 1815}, retired=False)
    (unowned,) = await world.enqueue(tags=["customer-1815"])
    done = await operate(conn, runner, "erase", {}, {"args_contains": {"customer": 1815}})
    assert done["remains"] == {
        "job": {"count": 1, "names": [str(unowned)]},
        "shared": {"count": 2, "names": []},
    }


async def test_report_names_the_jobs_of_others_with_an_erased_address(conn, runner, world):
    (job,) = await world.enqueue(args_json=json.dumps({"customer": "bob", "cc": ADA}))
    done = await operate(conn, runner, "erase", {}, HERS)
    assert done["remains"] == {"job": {"count": 1, "names": [str(job)]}}
