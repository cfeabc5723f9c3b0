"""The findings about incidents, their ranks, and the rules that they offer."""

import asyncio
import shlex
from collections import Counter
from dataclasses import asdict, replace
from datetime import UTC, datetime, timedelta

import pytest

import awa
from awa.batch.submit.submit import submit
from awa.monitoring.diagnosing import flood_findings, queue_findings
from awa.monitoring.diagnosing.workflow_findings import about_workflows
from awa.monitoring.findings import SEPARATE_MAX, report
from awa.monitoring.notifying import messages
from tests.fixtures.engine import World
from tests.monitoring.findings import FAILURES, FOLLOW_UP, UNKNOWN_KIND, fail, open_findings

pytestmark = pytest.mark.usefixtures("healthy")


@pytest.fixture
async def client(database_url):
    async with awa.AsyncClient(database_url) as made:
        yield made


async def ranks(world):
    return [(one.code, one.severity) for one in await open_findings(world)]


async def test_each_kind_that_fails_permanently_is_a_problem_for_a_while(world):
    await fail(world, "charge", 2)
    await fail(world, "import", error="TerminalError", max_attempts=3)
    charge, other = await open_findings(world)
    assert (charge.code, charge.severity, charge.kind) == ("jobs_failed", "problem", "charge")
    assert "2 jobs" in charge.detail
    assert "ConnectionError" in charge.detail
    assert "ada" not in charge.detail
    assert (charge.offer.command, other.offer) == ("awa rule breaker kind:charge", None)
    assert charge.key != other.key
    await world.conn.execute(
        "UPDATE awa.finished_jobs SET finalized_at = now() - interval '1 hour'"
    )
    assert await ranks(world) == []


async def test_many_failing_kinds_have_their_own_findings_and_a_report_folds_them(world):
    for number in range(SEPARATE_MAX + 3):
        await fail(world, f"kind{number:02}")
    found = await open_findings(world)
    assert len({one.key for one in found}) == SEPARATE_MAX + 3
    listed = report(found)["findings"]
    assert len(listed) == SEPARATE_MAX + 1
    assert listed[-1].title == "Jobs of the kind kind10 fail permanently, and 2 more like it"
    assert report(listed)["findings"] == listed  # as a fleet does


@pytest.mark.parametrize(
    ("code", "situation"),
    [
        ("unserved_queue", "SELECT awa.enqueue('k', queue => 'NAME')"),
        (
            "paused_backlog",
            """SELECT awa.enqueue('k', queue => 'NAME');
               INSERT INTO awa.queue_meta (queue, paused) VALUES ('NAME', true)""",
        ),
        ("many_failures", FAILURES.replace("'default'", "'NAME'")),
        ("pending_follow_ups", FOLLOW_UP.replace("send_email", "NAME")),
        (
            "unknown_kind",
            UNKNOWN_KIND.replace("send_sms", "NAME").replace("(1,", "(length('NAME'),"),
        ),
        (
            "schedules_overdue",
            """INSERT INTO awa.cron_jobs (name, app, cron_expr, timezone, missed, args, options,
                                          next_fire_at)
               VALUES ('NAME', 'shop', '0 3 * * *', 'UTC', 'coalesce', '{}', '{}', '2020-01-01')""",
        ),
    ],
    ids=lambda value: value if value.isidentifier() else "",
)
async def test_old_incident_hides_no_new_one(world, code, situation):
    await world.conn.execute(situation.replace("NAME", "old"))
    (old,) = [one for one in await open_findings(world) if one.code == code]
    await world.conn.execute(situation.replace("NAME", "payments"))
    found = {one.subject: one for one in await open_findings(world) if one.code == code}
    assert found["old"].key == old.key != found["payments"].key
    assert "payments" in found["payments"].title
    assert "payments" not in found["old"].title + found["old"].detail


async def test_failing_queue_names_only_its_own_kinds(world):
    for queue, kind in (("email", "send"), ("pay", "charge")):
        await world.enqueue(1, queue, kind=kind)
        await world.finish(await world.claim(queue=queue), "retried", error={"kind": "OSError"})
        await world.conn.execute(FAILURES.replace("'default'", f"'{queue}'"))
        await world.conn.execute(FAILURES.replace("'queue', 'default'", f"'kind', '{kind}'"))
    found = [one for one in await open_findings(world) if one.code == "many_failures"]
    offers = {one.subject: one.offer.search for one in found}
    assert offers == {"email": "kind:send", "pay": "kind:charge"}


async def test_failing_queue_is_not_explained_by_pacing_or_by_the_kinds_of_others(world, client):
    for name in ("paced", "held", "unguarded"):
        await world.conn.execute(FAILURES.replace("'default'", f"'{name}'"))
        await world.conn.execute(FAILURES.replace("'queue', 'default'", f"'kind', '{name}'"))
    for name, error in (("paced", None), ("unguarded", {"kind": "OSError"})):
        await world.enqueue(1, name, kind=name)
        await world.finish(await world.claim(queue=name), "retried", error=error)
    found = {one.subject: one for one in await open_findings(world) if one.code == "many_failures"}
    assert "fail" not in found["paced"].title
    assert "fail" in found["unguarded"].title
    assert [found[name].offer for name in ("paced", "held")] == [None, None]
    assert found["unguarded"].offer.search == "kind:unguarded"
    assert found["unguarded"].detail.endswith("Kinds: unguarded.")
    rule = await client.create_rule("breaker", {"per": "kind"}, {}, allow_all=True)
    await put_in_force(world, rule, "open", "elsewhere")
    assert "awa rule list" not in [one.command for one in await open_findings(world) if one.queues]


async def test_repeated_attempts_of_a_finished_backlog_point_to_no_errors(world):
    for scope in ("'queue', 'email'", "'kind', 'paced'"):
        repeated = FAILURES.replace("70, 5, 25", "70, 0, 30")
        await world.conn.execute(repeated.replace("'queue', 'default'", scope))
    (finding,) = await open_findings(world)
    assert (finding.code, finding.offer) == ("many_failures", None)
    assert "Read the errors" not in finding.next_step
    assert finding.command == "awa queue stats email"


@pytest.mark.parametrize("options", [{}, {"concurrency_key": "bank"}], ids=["lane", "key"])
async def test_unknown_kind_is_reported_while_its_job_waits_for_a_slot(world, monkeypatch, options):
    async def unknown():
        return [one.detail for one in await open_findings(world) if one.code == "unknown_kind"]

    monkeypatch.setattr(queue_findings, "RETURNED_WAIT_S", -1)
    await world.enqueue(1, "email", kind="chrage", **options)
    error = {"kind": "UnknownJobKind", "error": "no handler"}
    await world.finish(await world.claim(queue="email"), "snoozed", error=error, delay_s=60.0)
    await world.enqueue(1, "email", kind="charge", **options)
    await world.promote(now=await world.now(later_s=120))
    assert await world.fetch("SELECT count(*) FROM awa.jobs WHERE state = 'available'") == (2,)
    (detail,) = await unknown()
    assert "1 of kind chrage in email" in detail
    await world.conn.execute("UPDATE awa.runtimes SET kinds = '{chrage,charge}'")
    assert await unknown() == []


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("next_fire_at = now() - interval '1 minute'", []),
        ("next_fire_at = now() - interval '1 hour'", [("schedules_overdue", "problem")]),
        ("next_fire_at = now() - interval '1 hour', paused_at = now() - interval '2 hours'", []),
        ("paused_at = now() - interval '2 days'", [("schedules_paused", "warning")]),
        ("paused_at = now() - interval '2 days', retired_at = now()", []),
    ],
)
async def test_schedule_is_overdue_or_paused_for_long(world, change, expected):
    await world.conn.execute(
        f"""INSERT INTO awa.cron_jobs (name, app, cron_expr, timezone, missed, args, options)
            VALUES ('nightly', 'shop', '0 3 * * *', 'UTC', 'coalesce', '{{}}', '{{}}');
            UPDATE awa.cron_jobs SET {change}"""
    )
    assert await ranks(world) == expected


async def test_rule_is_a_note_until_its_hold_is_about_to_expire(world, client, api):
    rule = await client.create_rule("hold", {}, {"kind": "k"}, expires_at=timedelta(hours=2))
    assert await ranks(world) == [("rule_active", "note")]
    seen = (await api.get("/api/stats")).json()["diagnosis"]
    assert (seen["severity"], seen["summary"]) == ("ok", "No problems found, 1 note")
    await client.change_rule(rule["id"], expires_at=datetime.now(UTC) + timedelta(minutes=10))
    assert await ranks(world) == [("hold_expiring", "warning"), ("rule_active", "note")]


async def test_operation_that_is_paused_during_its_trial_is_a_warning(world):
    await submit(world.conn, "retry", {"queue": "email"}, {}, trial={"jobs": 5})
    assert await ranks(world) == []
    await world.conn.execute(
        "UPDATE awa.batch_operations SET state = 'paused', paused_from = 'pending'"
    )
    assert await ranks(world) == [("trial_paused", "warning")]


async def test_queue_without_a_worker_becomes_a_problem(world, monkeypatch):
    await world.enqueue(1, "other")
    assert await ranks(world) == [("unserved_queue", "warning")]
    monkeypatch.setattr(queue_findings, "LONG_WAIT_S", -1)
    assert await ranks(world) == [("unserved_queue", "problem")]


async def test_overview_shows_the_most_urgent_findings_and_folds_the_rest(world, client, console):
    for number in range(4):
        await client.create_rule(
            "hold", {}, {"kind": f"k{number}"}, expires_at=timedelta(minutes=9)
        )
    await fail(world, "charge")
    card = (await console.get("/")).one(class_="diagnosis")
    assert card.one("h2").text == "1 problem, 4 warnings and 4 notes"
    folded = card.one(id="more-findings")
    assert "open" not in folded.attributes
    assert next(folded.all("summary")).text == "Also 2 warnings and 4 notes"
    items = list(card.all("li"))
    assert [one.attributes["class"] for one in items] == ["bad", *["warn"] * 4, *["info"] * 4]
    assert len({one.attributes["id"] for one in items}) == len(items)


async def test_links_of_notices_lead_to_pages_of_the_console(world, client, console):
    await client.create_rule("hold", {}, {"kind": "k"})
    await fail(world, "a_b/c d")
    await world.enqueue(1, "_no worker")
    found = await open_findings(world)
    found.append(replace(found[0], job_id=1))
    links = {messages._link("", asdict(one), None) for one in found}
    assert [(await console.get(link)).response.status_code for link in links] == [200] * 4


async def test_culprit_is_named_once_until_it_is_retried(world):
    await fail(world, "resize", error="WorkerKilled")
    await world.conn.execute(
        """SELECT awa.add_culprit_events(ARRAY[job_id], ARRAY[kind], ARRAY[queue],
                                         ARRAY['{"exit": "was killed by SIGSEGV"}'::jsonb])
             FROM awa.finished_jobs, generate_series(1, 2)"""
    )
    (culprit,) = await open_findings(world)
    assert (culprit.code, culprit.severity, culprit.kind) == ("culprit", "problem", "resize")
    assert "SIGSEGV" in culprit.detail
    await world.retry([culprit.job_id])
    assert await ranks(world) == []


async def test_crashes_are_a_warning_and_a_shutdown_is_not(world):
    change = "UPDATE awa.runtimes SET state = %s, exit_reason = %s WHERE id = %s"
    await world.conn.execute(change, ["stopped", None, world.runtime_id])
    assert await ranks(world) == []
    for reason in (None, "was killed by SIGKILL"):
        await world.conn.execute(change, ["dead", reason, (await World.on(world.conn)).runtime_id])
    (crashes,) = await open_findings(world)
    assert (crashes.code, crashes.severity) == ("workers_crash", "warning")
    assert "2 times" in crashes.detail
    assert crashes.detail.endswith("was killed by SIGKILL.")


async def put_in_force(world, rule, state, *values):
    await world.conn.execute(
        """INSERT INTO awa.rule_values (rule_id, value_key, value, state, due_at)
           SELECT %s, hashtext(v), v, %s, now() FROM unnest(%s::text[]) v
               ON CONFLICT (rule_id, value_key) DO UPDATE SET state = excluded.state""",
        [rule["id"], state, list(values)],
    )


async def test_breaker_is_one_finding_until_it_closes_and_another_when_it_is_overdue(world, client):
    rule = await client.create_rule("breaker", {"per": "arg:host"}, {"kind": "call"})
    keys = {}
    for state in ("open", "recovering", "overdue", "closed"):
        await put_in_force(world, rule, state, "a", "b")
        keys[state] = {one.key for one in await open_findings(world) if one.severity == "problem"}
    assert keys["open"] == keys["recovering"] < keys["overdue"]
    assert [len(found) for found in keys.values()] == [2, 2, 4, 0]


async def test_floods_and_observed_outages_are_notes(world, client):
    fair = await client.create_rule("fair", {"per": "tag:tenant"}, {"queue": "email"})
    breaker = await client.create_rule("breaker", {"observe": True}, {"kind": "call"})
    await put_in_force(world, fair, "noisy", *map(str, range(SEPARATE_MAX + 5)))
    await put_in_force(world, breaker, "open", "a")
    assert Counter(await ranks(world)) == {
        ("flood", "note"): SEPARATE_MAX + 5,
        ("rule_observes", "note"): 1,
        ("rule_active", "note"): 2,
    }


@pytest.mark.parametrize(
    ("action", "pages"),
    [
        ("breaker", ["/", "/kinds", "/kind?name=my+kind", "/queues/email"]),
        ("fair", ["/", "/queues/email"]),
    ],
)
async def test_offered_rule_can_be_created_and_is_then_no_longer_offered(
    world, console, awa, monkeypatch, *, action, pages
):
    monkeypatch.setattr(flood_findings, "FLOOD_WAIT_S", -1)
    await fail(world, "my kind")
    await world.conn.execute(FAILURES.replace("'queue', 'default'", "'kind', 'my kind'"))
    await world.enqueue(100, "email", tags=["tenant:acme", "region:eu"])
    assert "dominating_tag" not in dict(await ranks(world))  # nobody waits behind a lone tenant
    await world.enqueue(1, "email", tags=["tenant:ada", "region:eu"])

    async def offers():
        found = (one.offer for one in await open_findings(world) if one.offer)
        return [offer for offer in found if offer.action == action]

    for path in pages:
        links = (await console.get(path)).links()
        for link in {one for one in links if f"action={action}" in one} or ["/missing"]:
            assert (await console.get(link)).form("/rules/new"), (path, link)
    (offer,) = await offers()
    assert offer.command in (await asyncio.to_thread(awa, "doctor")).out
    assert (await asyncio.to_thread(awa, *shlex.split(offer.command)[1:], "--yes")).code == 0
    assert await offers() == []
    for path in pages[1:]:  # the findings of the overview are cached
        assert [one for one in (await console.get(path)).links() if f"action={action}" in one] == []


async def test_failed_attempts_blame_no_kind_after_a_crash_and_defer_to_a_breaker(world, client):
    async def finding():
        return next(one for one in await open_findings(world) if one.code == "many_failures")

    await world.conn.execute(
        f"{FAILURES}; " + FAILURES.replace("'queue', 'default'", "'kind', 'pay'")
    )
    await world.enqueue(1, kind="pay")
    await world.finish(await world.claim(), "retried", error={"kind": "OSError"})
    assert (await finding()).offer.search == "kind:pay"
    async with world.rolled_back():
        await world.conn.execute("UPDATE awa.runtimes SET state = 'dead'")
        assert ("pay" in (await finding()).detail, (await finding()).offer) == (False, None)
    await put_in_force(world, await client.create_rule("breaker", {}, {"kind": "pay"}), "open", "")
    assert ((await finding()).command, (await finding()).offer) == ("awa rule list", None)


@pytest.mark.parametrize(("held_queue", "findings"), [("steps", 1), ("other", 0)])
def test_held_child_is_reported_only_if_a_hold_covers_it(held_queue, findings):
    child = {"job_id": 2, "kind": "child", "queue": "steps", "reason": "held", "workflow_id": 1}
    health = {"unread_s": 0, "changed": {}, "blocked": [child]}
    hold = {"action": "hold", "filter": {"queue": held_queue}}
    assert len(list(about_workflows(health, None, [hold]))) == findings


async def test_failures_of_a_recovered_kind_are_not_attributed_to_another(world):
    for _ in range(3):
        await world.conn.execute(FAILURES)
    await world.conn.execute("UPDATE awa.activity SET retried = retried + failed, failed = 0")
    (healed,) = await open_findings(world)
    assert healed.next_step.startswith("No job is failed or in a backoff at the moment.")

    await world.conn.execute(FAILURES.replace("'queue', 'default'", "'kind', 'invoice'"))
    await world.enqueue(kind="invoice")
    await world.finish(await world.claim(), "retried", error={"kind": "KeyError"})
    (mixed,) = await open_findings(world)
    assert mixed.detail.endswith("invoice. Most of the failed attempts were of other kinds.")
