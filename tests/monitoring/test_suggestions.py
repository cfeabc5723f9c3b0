"""The commands and links of findings select only the jobs that the findings describe."""

from asyncio import to_thread
from dataclasses import asdict, replace
from datetime import UTC, datetime, timedelta
from urllib.parse import parse_qs, urlsplit

import pydantic
import pytest

import awa
from awa.core.engine.inserting.task_keys import publish_keys
from awa.core.json import loads, to_json, to_text
from awa.monitoring import offers
from awa.monitoring.diagnosing import halt_findings
from awa.monitoring.findings import Finding, Severity
from awa.monitoring.fleet import joined
from awa.monitoring.notifying import messages
from awa.rules.defining.declarations import declare
from awa.testing import drain
from tests.batch.sequential import STRICT
from tests.fixtures.suggestions import suggested
from tests.monitoring.findings import DOWN, FAILURES, fail, open_findings

pytestmark = pytest.mark.usefixtures("healthy")

ERROR = {"kind": "KeyError", "error": "no currency"}
REPAIR = replace(
    DOWN,
    next_step="Run: awa bulk retry is:halting",
    command="awa job list",
    offer=offers.breaker([], "charge"),
)


@pytest.fixture
async def client(database_url):
    async with awa.AsyncClient(database_url) as made:
        yield made


async def finding(world, code):
    """Return the only finding with this code, and free the leader's lease for a runner."""
    (found,) = [one for one in await open_findings(world) if one.code == code]
    await world.conn.execute("DELETE FROM awa.leases")
    return found


async def stop_key(world, key, outcome, error=ERROR, times=1):
    first, _ = await world.enqueue_keyed(2, key, **STRICT)
    for _ in range(times):
        await world.retry([first])
        await world.finish(await world.claim(), outcome, error=error, delay_s=86_400)
    return first


async def test_repair_of_halted_keys_spares_a_later_halt_with_another_cause(world, follow):
    halting = await stop_key(world, "a", "failed")
    step = (await finding(world, "key_halted")).next_step
    await stop_key(world, "b", "failed", {"kind": "Fraud", "error": "refused"})
    await follow(step, "run:", source="monitoring/diagnosing/halt_findings.py", changes=[halting])


@pytest.mark.parametrize("listed", [1, 50])
async def test_repair_of_blocked_keys_spares_a_first_failure(world, follow, monkeypatch, listed):
    monkeypatch.setattr(halt_findings, "LISTED_MAX_JOBS", listed, raising=False)
    await stop_key(world, "once", "retried")
    blocking = [await stop_key(world, key, "retried", times=3) for key in "ab"]
    step = (await finding(world, "key_blocked")).next_step
    await follow(step, "run:", source="monitoring/diagnosing/halt_findings.py", changes=blocking)


async def test_unknown_kind_gets_no_guessed_name_and_its_link_spares_other_jobs(world, client):
    await fail(world, "sms")
    await world.enqueue(1, "phone", kind="sms")
    waiting = await world.enqueue(1, "email", kind="sms")
    await world.return_unknown("email")
    found = await finding(world, "unknown_kind")
    assert found.command == ""
    assert [job.id for job in await client.list_jobs(found.search)] == waiting


class Options(pydantic.BaseModel):
    days: int


def embed(content: str, options: Options, force: bool = False) -> str:
    return f"{content[:8]} {options.days}"


DOCUMENT = "document" * 1_000
DAYS = {"days": 3}


async def returned(world, client, *calls):
    """Return the IDs of jobs that a worker has returned because of their arguments."""
    ids = [(await client.insert(args, kind="embed", queue="email")).id for args in calls]
    async with awa.AsyncClient(world.conn.info.dsn) as worker:
        worker.task(embed, queue="email")
        await drain(worker, "email", now=datetime.now(UTC))
        await publish_keys(world.conn, worker.tasks.published())
    return ids


@pytest.mark.parametrize(
    ("args", "old", "new"),
    [
        ({"text": DOCUMENT, "options": DAYS}, "text", "content"),
        ({"content": DOCUMENT, "options": {"age": 3}}, "options.age", "options.days"),
    ],
    ids=["parameter", "field"],
)
async def test_rename_keeps_the_value_and_replaces_none(world, client, follow, *, args, old, new):
    both = {"text": "old", "content": "new", "options": {"age": 1, "days": 2}}
    *ids, other = await returned(world, client, args, args, both)
    await client.insert(args, kind="embed", queue="other")
    found = await finding(world, "unknown_kind")
    assert f"the argument {old} is unknown, the parameter {new} is missing" in found.detail
    await follow(found.command, source="monitoring/diagnosing/argument_findings.py", changes=ids)
    await world.cancel([other])
    client.task(embed, queue="email")
    await drain(client, "email", now=datetime.now(UTC) + timedelta(minutes=1))
    assert (await client.wait_job(ids[0])).result == "document 3"


@pytest.mark.parametrize(
    "args",
    [
        {"content": "a", "options": DAYS, "dry_run": True},
        {"text": "a", "title": "b", "options": DAYS},
        {"text": "a"},
        {"text": "a", "settings": DAYS},
        {"pages": [1], "options": DAYS},
        {"content": "a", "options": {}, "age": 3},
    ],
    ids=["optional", "two unknown", "two missing", "two each", "other type", "other place"],
)
async def test_arguments_without_an_evident_rename_are_only_named(world, client, args):
    (job_id,) = await returned(world, client, args)
    found = await finding(world, "unknown_kind")
    assert (found.command, found.search) == (f"awa job show {job_id}", "")
    assert "is unknown" in found.detail


async def test_queue_page_names_the_unknown_argument(world, client, console):
    await returned(world, client, {"text": "a"})
    assert "the argument text of the kind embed" in (await console.get("/queues/email")).text


async def publish(world, queue):
    worker = awa.AsyncClient()
    worker.task(embed, queue=queue)
    await publish_keys(world.conn, worker.tasks.published())


@pytest.mark.parametrize("worker", ["none", "has returned them", "has yet to claim them"])
async def test_jobs_of_an_early_producer_are_moved_to_their_tasks_queue(world, follow, worker):
    early = await world.enqueue(2, kind="embed")
    if worker != "none":
        await world.conn.execute(
            """UPDATE awa.runtimes SET queues = '{"default": 1}', kinds = '{other}'"""
        )
    if worker == "has returned them":
        await world.return_unknown("default")
    await world.enqueue(1, "chosen", kind="embed")
    await publish(world, "email")
    found = await open_findings(world)
    assert [one.code for one in found if "default" in one.queues] == ["misplaced_jobs"]
    command = (await finding(world, "misplaced_jobs")).command
    await follow(command, source="monitoring/diagnosing/queue_findings.py", changes=early)
    assert command.endswith("--to=email")


async def test_jobs_that_belong_in_the_default_queue_are_not_moved(world):
    await world.enqueue(1, kind="embed")
    await publish(world, "default")
    assert [one.code for one in await open_findings(world)] == ["unserved_queue"]
    await publish(world, "email")
    await world.enqueue(1, kind="other")
    assert {one.code for one in await open_findings(world)} == {"unserved_queue", "misplaced_jobs"}
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"default": 1}'""")
    assert await open_findings(world) == []


async def test_list_of_failures_has_the_jobs_that_the_finding_counts(world, awa):
    await fail(world, "charge", 3)
    await world.conn.execute("UPDATE awa.finished_jobs SET finalized_at = now() - interval '1 day'")
    await fail(world, "charge", 2)
    found = await finding(world, "jobs_failed")
    listed = await to_thread(awa, "--json", *suggested(found.command))
    assert ("2 jobs" in found.detail, len(listed.document["items"])) == (True, 2)


async def test_declared_rule_is_never_ended_by_a_suggestion(world, client):
    client.declare_rule("quota", "limit", {"max_running": 1}, "kind:a")
    await declare(world.conn, "shop", client.declared_rules.values())
    assert [(one.code, one.command) for one in await open_findings(world)] == [("rule_active", "")]


async def test_resume_spares_other_paused_queues(world, follow):
    await world.enqueue(1, "email")
    for queue in "email", "other":
        await world.pause(queue)
    await follow(
        (await finding(world, "paused_backlog")).command,
        source="monitoring/diagnosing/queue_findings.py",
        changes=["email"],
        add=(),
        watching="SELECT queue, paused FROM awa.queue_meta",
    )


@pytest.mark.parametrize("code", ["rule_active", "hold_expiring"])
async def test_command_for_a_rule_spares_other_rules(world, client, follow, code):
    expiry = await world.now(later_s=120)
    rule = await client.create_rule("hold", {}, {"kind": "a"}, expires_at=expiry)
    command = (await finding(world, code)).command
    await client.create_rule("hold", {}, {"kind": "b"})
    await follow(
        command,
        source="monitoring/diagnosing/operation_findings.py",
        changes=[rule["id"]],
        add=(),
        watching="SELECT id, expires_at, ended_at FROM awa.rules",
    )


async def test_new_queue_is_suggested_only_if_it_spares_served_schedules(world, client, follow):
    await world.conn.execute("""UPDATE awa.runtimes SET queues = '{"default": 1, "vip": 1}'""")
    for queue in "gone", "default", "vip":
        await client.set_cron_job(queue, "@yearly", {}, kind="bill", queue=queue)
    assert "cron list" in (await finding(world, "schedules_without_worker")).command
    await client.remove_cron_job("vip")
    await follow(
        (await finding(world, "schedules_without_worker")).command,
        source="monitoring/diagnosing/schedule_findings.py",
        changes=["gone"],
        watching="SELECT name, options FROM awa.cron_jobs",
    )


async def test_failing_queue_gets_no_breaker_for_a_kind_that_it_does_not_have(world):
    for scope in "'queue', 'email'", "'kind', 'elsewhere'":
        await world.conn.execute(FAILURES.replace("'queue', 'default'", scope))
    found = await finding(world, "many_failures")
    assert (found.offer, "elsewhere" in found.detail) == (None, False)
    assert found.command.endswith("--queue=email")
    assert found.next_step.endswith("awa why queue:email")


async def test_retry_link_spares_older_failures(world, console):
    await fail(world, "charge", 3)
    await world.conn.execute("UPDATE awa.finished_jobs SET finalized_at = now() - interval '1 day'")
    await fail(world, "charge", 2)
    link = (await console.get("/")).one(class_="retry-failed").attributes["href"]
    assert "Retry 2 jobs" in (await console.get(link)).one(id="go").text


async def test_link_of_a_queue_lists_only_its_own_stopped_keys(world, console):
    await stop_key(world, "a", "failed")
    link = (await console.get("/queues/default")).link("is%3Asequential")
    assert "queue:default" in parse_qs(urlsplit(link).query)["q"][0]


def notice_text(found: Finding) -> str:
    notice = {"finding": asdict(found), "database": "eu", "event": "began"}
    return messages.compose(notice | {"episode": 1, "began_at": None}, None).body


def test_all_commands_of_a_finding_and_its_notice_name_the_database():
    assert repr(REPAIR.of("eu")).count("awa --database eu ") == 3
    assert notice_text(REPAIR).count("awa --database eu ") == 3


def test_json_of_a_finding_has_only_the_commands_for_its_database():
    limited = REPAIR.of("eu")
    assert loads(to_json(limited)) == loads(to_text(limited))
    assert to_text(limited).count("awa ") == 3


def test_notice_never_cuts_a_command():
    long = replace(REPAIR, next_step=f"{REPAIR.next_step} id:{'12345,' * 60}6")
    assert "bulk retry" not in notice_text(long)


def test_shared_repair_spares_a_database_without_the_finding():
    shared = [replace(REPAIR, code="unknown_kind").of(name) for name in ("eu", "us")]
    (everywhere,) = joined(shared)
    assert "--database" not in repr(everywhere)
    healthy = Finding("leader", Severity.OK, "A leader runs").of("ap")
    assert joined([*shared, healthy]) == [*shared, healthy]
