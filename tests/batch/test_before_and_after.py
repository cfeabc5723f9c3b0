"""A preview compares the jobs' queues, times and values before and after the change."""

import re
from datetime import UTC, datetime, timedelta

import pytest

import awa as library
from awa.batch import KINDS, consequences_of_job
from awa.batch.kinds.effects import Effect
from awa.batch.preview.outline import outline
from awa.batch.preview.preview import preview
from awa.batch.submit.undo import preview_undo
from awa.core.query.searching import search
from awa.toolkit.cli import output
from tests.batch.kit import a_runtime, add_jobs, operate

MAIL, SLOW = {"queue": "mail"}, {"queue": "slow"}
PER_MINUTE = {"rate_limit": 100, "rate_period_seconds": 60}


def in_days(days):
    return datetime.now(UTC) + timedelta(days=days)


def facts(seen):
    return {fact.label: (fact.now, fact.after) for fact in outline(seen).facts}


def ties(seen):
    return [(each["tie"], each["jobs"]) for each in seen["consequences"]]


async def add_worker(conn, queue, kinds):
    await conn.execute(
        "UPDATE awa.runtimes SET queues = jsonb_build_object(%s::text, 1), kinds = %s"
        " WHERE id = %s",
        [queue, kinds, await a_runtime(conn)],
    )


async def test_move_compares_settings_workers_and_times(conn, client, console):
    await client.set_queue_limits("mail", **PER_MINUTE)
    await client.set_dlq("mail", True)
    await add_worker(conn, "mail", ["work"])
    await add_worker(conn, "mail", None)
    await add_worker(conn, "slow", ["other"])
    await add_jobs(conn, 3, queue="mail")
    await add_jobs(conn, 4, queue="slow")  # these need no change
    for days in (7, 90):
        await add_jobs(conn, 1, queue="mail", run_at=in_days(days))
    seen = await preview(conn, "move_queue", {"kind": "work"}, SLOW)
    assert facts(seen) == {
        "queue": ("mail", "slow"),
        "rate limit": ("100/min", "none"),
        "dead letters": ("kept", "not kept"),
        "workers": ("2", "1, which doesn't know work"),
        "due": ("3 now, 2 in 7 d to 90 d", None),
    }
    assert list(outline(seen).breakdown) == ["queue", "state"]
    for form in ("/operations/new?op_kind=", "/rules/new?action="):
        page = await console.get(f"{form}move_queue&q=kind:work&move_queue.queue=slow&check=1")
        assert "100/min" in page.one(id="facts").text
        assert "5 jobs out of the rate limit" in page.one(id="warnings").text


async def test_new_setting_of_queues_is_compared_by_itself(conn):
    await add_jobs(conn, 1, queue="mail")
    async with conn.transaction(force_rollback=True):
        await conn.execute("ALTER TABLE awa.queue_meta ADD max_bytes int")
        await conn.execute("INSERT INTO awa.queue_meta (queue, max_bytes) VALUES ('mail', 5)")
        assert facts(await preview(conn, "move_queue", MAIL, SLOW))["max bytes"] == ("5", "not set")


@pytest.mark.parametrize(
    ("old", "new", "is_warned"),
    [
        (PER_MINUTE, PER_MINUTE, False),
        (PER_MINUTE, {"rate_limit": 1}, False),
        (PER_MINUTE, {"rate_limit": 2}, True),
        (PER_MINUTE, {"rate_limit": 1_000, "rate_period_seconds": 3_600}, True),
        (PER_MINUTE, {"max_running": 1}, True),
        ({"max_running": 2}, {"max_running": 1}, False),
        ({"max_running": 2}, {"max_running": 3}, True),
        ({"max_running": 2}, PER_MINUTE, True),
    ],
)
async def test_only_a_looser_limit_is_a_warning(conn, client, old, new, is_warned):
    await add_jobs(conn, 1, queue="mail")
    await client.set_queue_limits("mail", **old)
    await client.set_queue_limits("slow", **new)
    assert len((await preview(conn, "move_queue", MAIL, SLOW))["warnings"]) == is_warned


async def test_every_way_out_of_a_paused_queue_is_a_warning(conn, client, runner, world):
    await client.set_dlq("mail", True)
    await add_jobs(conn, 2, queue="mail")
    await world.finish(await world.claim(1, "mail"))
    await world.finish(await world.claim(1, "mail"), "failed", error={"error": "no"})
    await world.cancel(await add_jobs(conn, 1, queue="mail"))
    (job_id,) = await add_jobs(conn, 1, queue="slow")
    moved = await operate(conn, runner, "move_queue", MAIL, SLOW)
    await client.pause_queue("mail")
    kinds = [name for name, kind in KINDS.items() if "queue" in kind.model_fields]
    searches = {"retry": MAIL | {"state": "cancelled"}}
    results = {
        name: await preview(conn, name, searches.get(name, MAIL), SLOW) for name in kinds
    } | {
        "undo": await preview_undo(conn, moved["id"]),
        "job": {"warnings": await consequences_of_job(conn, "move_queue", SLOW, job_id)},
        "rule without jobs": await client.preview_rule("move_queue", SLOW, MAIL | {"tag": "x"}),
        "new rule": await client.create_rule("move_queue", SLOW, MAIL),
    }
    for way, result in results.items():
        assert "out of the paused queue mail" in " ".join(result["warnings"]), way


async def test_fleet_compares_the_queues_of_each_database(two):
    two.enqueue("eu", 2)
    two.enqueue("us", 3)
    async with library.Fleet(two.urls) as fleet:
        change = "move_queue", SLOW, {"queue": "email"}
        seen = await fleet.preview_batch_operation(*change)
        assert [(move["jobs"], move["databases"]) for move in seen["moves"]] == [(5, ["eu", "us"])]
        await fleet["eu"].set_queue_limits("email", max_running=1)
        seen = await fleet.preview_batch_operation(*change)
    assert [move["databases"] for move in seen["moves"]] == [["eu"], ["us"]]
    assert "eu: This takes 2 jobs out of the limit" in " ".join(seen["warnings"])
    assert [(period["when"], period["jobs"]) for period in seen["times"]["after"]] == [("now", 5)]


async def test_concurrency_key_is_a_warning_where_its_job_cannot_run(conn, client):
    await client.insert_many([{}, {}], kind="work", queue="mail", concurrency_key="shop")
    await add_jobs(conn, 1, queue="mail")
    for queue, kind in {"mail": "work", "slow": "work", "paused": "work", "other": "x"}.items():
        await add_worker(conn, queue, [kind])
    await client.pause_queue("paused")
    assert ties(await preview(conn, "move_queue", MAIL, SLOW)) == []
    for queue in ("paused", "other", "parked"):
        assert ties(await preview(conn, "move_queue", MAIL, {"queue": queue})) == [("limited", 2)]
    assert ties(await preview(conn, "set_kind", MAIL, {"kind": "x"})) == [("limited", 2)]


async def test_reschedule_warns_about_jobs_that_it_brings_forward(conn, runner):
    await add_jobs(conn, 2, queue="mail")
    await add_jobs(conn, 3, queue="mail", run_at=in_days(90))
    (failing,) = await add_jobs(conn, 1, queue="mail", run_at=in_days(7))
    await conn.execute(
        "UPDATE awa.deferred_jobs SET state = 'retryable' WHERE job_id = %s", [failing]
    )
    spec = {"run_at": in_days(1).isoformat(), "spread_seconds": 86_400}
    seen = await preview(conn, "reschedule", MAIL, spec)
    assert ties(seen) == [("later", 3), ("later", 1)]
    assert facts(seen)["due"] == ("2 now, 4 in 7 d to 90 d", "6 in 1 d to 2 d")
    assert outline(seen).sample[2]["changed"] == {"due": ("in 90 d", "in 1 d")}

    terms = " ".join(each["without"] for each in seen["consequences"])
    others = search.parse(f"queue:mail {terms}", now=datetime.now(UTC)).filter
    seen = await preview(conn, "reschedule", others, spec)
    assert (seen["total_matched"], ties(seen)) == (2, [])
    operation = await operate(conn, runner, "reschedule", {"shift_seconds": 86_400}, others)
    seen = await preview_undo(conn, operation["id"])
    assert (facts(seen)["due"], ties(seen)) == (("2 in 1 d", "2 now"), [])


async def test_time_beyond_the_year_9999_does_not_fail_a_preview(conn):
    await add_jobs(conn, 1, queue="mail", run_at=datetime(9999, 1, 1, tzinfo=UTC))
    seen = await preview(conn, "reschedule", MAIL, {"shift_seconds": 5 * 365 * 86_400})
    assert seen["times"]["after"][0]["last_at"].year == 9999


@pytest.mark.parametrize(
    ("op_kind", "spec", "column", "values"),
    [
        ("cancel", {}, "state", ("available", "cancelled")),
        ("move_queue", SLOW, "queue", ("mail", "slow")),
        ("set_priority", {"priority": 1}, "priority", ("2", "1")),
        ("set_kind", {"kind": "new"}, "kind", ("work", "new")),
        ("add_tags", {"tags": ["a", "b"]}, "tags", ("none", "a, b")),
        ("set_max_attempts", {"max_attempts": 3}, "attempts", ("9", "3")),
        ("set_concurrency", {"limit": None}, "limit", ("1", "none")),
    ],
)
async def test_sample_has_old_and_new_values_and_the_undo_swaps_them(
    conn, client, runner, *, op_kind, spec, column, values
):
    await client.insert({}, kind="work", queue="mail", max_attempts=9, concurrency_key="shop")
    (job,) = outline(await preview(conn, op_kind, MAIL, spec)).sample
    assert job["changed"] == {column: values}
    seen = await preview_undo(conn, (await operate(conn, runner, op_kind, spec, MAIL))["id"])
    assert outline(seen).sample[0]["changed"] == {column: values[::-1]}
    assert ("ended" in facts(seen)) == (Effect.STOPS in KINDS[op_kind].effect)


async def test_retry_shows_when_its_jobs_ended(conn, client):
    for hours, job_id in zip((11, 48), await add_jobs(conn, 2, queue="mail"), strict=True):
        await client.cancel(job_id)
        await conn.execute(
            "UPDATE awa.finished_jobs SET finalized_at = now() - %s WHERE job_id = %s",
            [timedelta(hours=hours), job_id],
        )
    seen = await preview(conn, "retry", MAIL | {"state": "cancelled"}, {})
    assert facts(seen) == {"ended": ("2 (11 h to 2 d ago)", None), "due": ("none", "2 now")}


def test_terminal_shows_no_boilerplate(awa):
    awa("enqueue", "--kind", "k", "--queue", "mail", "--args", '{"n": 1}')
    out = awa("bulk", "move", 'kind:k args:{"n":1}', "--to", "slow", "--preview").out
    assert "mail -> slow" in out
    assert re.findall("no index|assumed|1 MiB|by kind|by queue", out) == []


@pytest.mark.parametrize("command", ["cancel", "retry"])
def test_terminal_asks_nothing_about_no_jobs(awa, rows, monkeypatch, command):
    at_terminal = property(lambda _: True, lambda *_: None)
    monkeypatch.setattr(output.Output, "can_ask", at_terminal, raising=False)
    ran = awa("bulk", command, "kind:k")
    assert (ran.code, "nothing to change" in ran.out) == (0, True)
    assert rows("SELECT id FROM awa.batch_operations") == []


async def test_retry_opens_its_preview_from_the_alarm(conn, world, console):
    await add_jobs(conn, 2, queue="mail")
    await world.finish(await world.claim(2, "mail"), "failed", error={"error": "no"})
    link = (await console.get("/")).one(class_="retry-failed")
    page = await console.get(link.attributes["href"])
    assert "Retry 2 jobs" in page.one(id="go").text
    for fold in ("options-retry", "pace"):
        assert "open" not in page.one(id=fold).attributes
