"""The selection and its options survive each step of the console."""

from datetime import UTC, datetime

import pytest

from awa.batch.kinds import KINDS
from awa.batch.pages.form import OPTION_FIELDS
from awa.batch.pages.next_steps import form_fields
from awa.batch.preview.preview import preview
from awa.batch.report.follow_ups import FollowUp
from awa.batch.request import approval
from awa.batch.submit.continuation import submit_continuation
from awa.batch.submit.submit import submit
from awa.core.query.filter import JobFilter
from awa.core.query.searching import narrowing, search
from awa.core.query.searching.search_words import WORDS
from awa.dead_letters import service as dead_letters
from tests.batch.kinds.states import end
from tests.batch.kit import WORK, add_jobs, rows, run_to_end, undone
from tests.fixtures.pages import ORIGIN

NEW = "/operations/new"
OPTIONS = {
    "reason": "the gateway is back",
    "max_rows_per_second": "2",
    "priority": "3",
    "trial": "1",
    "min_success": "50%",
}


async def with_list(console, q, status=200, **fields):
    page = await console.get(NEW, q=q, op_kind="cancel")
    return await console.send(page, "/list", status, values="7\n8", **fields)


def search_of(page):
    return page.one(id="q").attributes["value"]


@pytest.mark.parametrize("path", ["", "invoice"], ids=["ids", "values"])
async def test_list_keeps_each_term_of_the_search(console, path):
    examples = [word.example for word in WORDS if ":" in word.example]
    for term in [*examples, "-id:1", "-arg:invoice=1", "arg:tenant=acme near:accept"]:
        job_filter = search.parse(term, now=datetime.now(UTC)).filter
        is_refused = path and job_filter.args_in
        page = await with_list(console, term, 422 if is_refused else 200, arg=path)
        if is_refused:
            assert (search_of(page), page.one(id="list-values").text) == (term, "7 8")
        elif not path and job_filter.ids:
            assert search_of(page) == "id:7,8"
            assert page.says(f"The list replaces {term}")
        else:
            assert search_of(page) == f"{term} {'arg:invoice=7,8' if path else 'id:7,8'}"


@pytest.mark.parametrize(("text", "value"), [("acme", "acme"), ("17", 17), ("true", True)])
async def test_refusal_of_a_second_list_names_an_equivalent_term(
    conn, client, console, text, value
):
    (own,) = await add_jobs(conn, 1, args={"tenant": value, "customer": 7})
    await add_jobs(conn, 1, args={"tenant": "globex", "customer": 7})
    term = narrowing.as_match("tenant", [text])
    page = await with_list(console, f"arg:tenant={text}", 422, arg="customer")
    assert page.says(f"replace arg:tenant={text} with {term}")
    page = await with_list(console, term, arg="customer")
    assert [job.id for job in await client.list_jobs(search_of(page))] == [own]


async def test_update_of_an_operation_has_the_commands_with_its_new_pace(conn, client, console):
    await add_jobs(conn, 1)
    operation = await submit(conn, "cancel", WORK, {}, max_rows_per_second=7)
    await client.change_batch_operation(operation["id"], max_rows_per_second=20)
    update = await console.get(f"/operations/{operation['id']}", part="live")
    assert "--max-rows-per-second 20" in update.one(data_part="meaning").text


async def test_list_of_ids_changes_only_the_jobs_of_the_search(conn, runner, client, console):
    acme, _ = await add_jobs(conn, 2, args={"tenant": "acme"})
    (globex,) = await add_jobs(conn, 1, args={"tenant": "globex"})
    page = await console.get(NEW, q="arg:tenant=acme", op_kind="cancel")
    page = await console.send(page, "/list", 200, values=f"{acme}\n{globex}")
    await console.submit(await console.get(NEW, **page.form("/list").fields, check="1"), NEW)
    await run_to_end(runner)
    assert [job.id for job in await client.list_jobs(state="cancelled")] == [acme]


@pytest.mark.parametrize("op_kind", [name for name in KINDS if name != "undo"])
async def test_plan_of_each_kind_fits_its_form(conn, console, op_kind):
    spec = KINDS[op_kind].parse(KINDS[op_kind].example()).to_json()
    job_filter = JobFilter(args_in={"path": "tenant", "values": ["acme"]})
    fields = form_fields(FollowUp("", op_kind, job_filter, spec))
    plan = (await preview(conn, op_kind, job_filter, spec))["plan_token"]
    page = await console.get(NEW)
    sent = {**page.form("/check").fields, **fields, "plan": plan, "typed": "0"}
    assert (
        await console.client.post(NEW, data=sent, headers={"Origin": ORIGIN})
    ).status_code == 303


async def test_each_link_and_form_of_a_preview_keeps_the_options(conn, console):
    assert {*OPTIONS, "hold"} == set(OPTION_FIELDS)
    await add_jobs(conn, 3)
    await end(conn, "default", "failed")
    await add_jobs(conn, 1)
    kept = OPTIONS | {"other_jobs": "9", "hold": "off"}
    spread = {"retry.spread_seconds": "60"}
    page = await console.get(NEW, q="kind:work", op_kind="retry", check="1", **kept, **spread)
    links = [link for link in page.one("main").all("a") if f"{NEW}?" in link.attributes["href"]]
    assert len(links) >= 2
    later = [await console.follow(link.attributes["href"].partition("#")[0]) for link in links]
    later.append(await console.submit(page, "/check", op_kind="retry"))
    later.append(await console.send(page, "/list", 200, values="1"))
    for step in page, *later:
        assert kept.items() <= step.form("/check").fields.items()


async def test_dead_letters_are_retried_with_the_same_options(conn, console):
    await dead_letters.enable(conn, "email", True)
    for queue in "email", "sms":
        await add_jobs(conn, 1, queue=queue)
        await end(conn, queue, "failed")
    page = await console.get(NEW, q="kind:work", op_kind="retry", check="1")
    page = await console.submit(page, NEW, dead_letters="1", **OPTIONS)
    assert page.one("select", name="priority").one("option", selected="").attributes["value"] == "3"
    await console.submit(page, NEW, priority="3")
    first, second = await rows(
        conn,
        "SELECT op_kind, reason, max_rows_per_second, priority, trial -> 'jobs' AS trial,"
        " trial -> 'min_success' AS share FROM awa.batch_operations ORDER BY 1",
    )
    assert (first["max_rows_per_second"], first["trial"]) == (2, 1)
    assert second == first | {"op_kind": "retry_from_dlq"}


async def fail_five(conn):
    for _ in range(5):
        await end(conn, "default", "failed")


async def edit_in_two_parts(conn, runner):
    await add_jobs(conn, 5)
    await fail_five(conn)
    first = await submit(conn, "edit_args", WORK, {"set": {"bucket": "new"}}, max_jobs=2)
    await run_to_end(runner)
    second = await submit_continuation(conn, first["id"])
    await run_to_end(runner)  # whose clock is ahead
    await conn.execute("UPDATE awa.batch_operations SET finalized_at = now()")
    return first, second


async def offered_retry(console, operation):
    page = await console.get(f"/operations/{operation['id']}")
    return await console.get(NEW, **page.form(f"{NEW}#check").fields)


async def test_retry_of_repaired_jobs_covers_all_parts(conn, runner, console):
    parts = await edit_in_two_parts(conn, runner)
    for part in parts:
        page = await offered_retry(console, part)
        assert page.says("5 jobs will be")
    await console.submit(page, NEW)
    await run_to_end(runner)
    await fail_five(conn)
    for part in parts:
        assert not (await console.get(f"/operations/{part['id']}")).says("need a retry")


@pytest.mark.parametrize(("restored", "jobs"), [(0, 3), (1, 2)])
async def test_retry_of_repaired_jobs_leaves_out_an_undone_part(
    conn, runner, console, restored, jobs
):
    parts = await edit_in_two_parts(conn, runner)
    await undone(conn, runner, parts[restored])
    for part in parts:
        assert (await offered_retry(console, part)).says(f"{jobs} jobs will be")


async def test_retry_of_repaired_jobs_leaves_out_an_undone_middle_part(conn, runner, console):
    await add_jobs(conn, 5)
    await fail_five(conn)
    parts = [await submit(conn, "edit_args", WORK, {"set": {"bucket": "new"}}, max_jobs=1)]
    for jobs in 3, 1:
        await run_to_end(runner)
        parts.append(await submit_continuation(conn, parts[-1]["id"], max_jobs=jobs))
    await run_to_end(runner)
    await undone(conn, runner, parts[1])
    for part in parts:
        assert (await offered_retry(console, part)).says("2 jobs will be")


async def test_retry_of_repaired_jobs_follows_a_partial_undo_and_its_undo(conn, runner, console):
    first, second = await edit_in_two_parts(conn, runner)
    undo = await undone(conn, runner, second, max_jobs=1)
    assert (await offered_retry(console, first)).says("4 jobs will be")
    await undone(conn, runner, undo)
    assert (await offered_retry(console, first)).says("5 jobs will be")


@pytest.mark.parametrize(
    ("op_kind", "spec", "shown"),
    [
        ("edit_args", {"set": {"bucket": "new-eu"}}, ["new-eu"]),
        ("edit_args", {"set": {"password": "hunter2"}}, ["password"]),
        ("signal", {"name": "approved", "payload": {"limit": 750}}, ["750", "can't be undone"]),
        ("cancel", {"running": True}, ["End their attempts now", "can't be undone"]),
        ("discard", {}, ["can't be undone"]),
    ],
)
async def test_approval_shows_the_new_values_and_what_is_final(conn, console, op_kind, spec, shown):
    await approval.set_policy(conn, kinds=[op_kind])
    await add_jobs(conn, 1)
    operation = await submit(conn, op_kind, WORK, spec)
    page = await console.get(f"/operations/{operation['id']}")
    card = page.one(aria_labelledby="approval-head")
    assert [text for text in shown if text not in card.text] == []
    assert not list(card.all("details"))
    assert "hunter2" not in page.html


def test_approver_sees_each_field_of_each_kind():
    for name, kind in KINDS.items():
        operation = {"op_kind": name, "spec": dict.fromkeys(kind.model_fields, "x")}
        assert len(approval.new_values(operation)) == len(kind.model_fields), name
        assert kind.undoable or approval.warnings(operation), name
