"""The page of a job: its history, and its actions without scripts."""

import pytest

from awa.callbacks import service as callbacks
from awa.core.engine.working.results import store_results
from tests.fixtures.engine import World, new_job
from tests.fixtures.pages import TOKENS, Visit, Visitor


async def failed_job(world: World) -> int:
    (job_id,) = await world.enqueue(queue="email", max_attempts=3)
    error = {"error": "no answer", "kind": "ConnectionError", "traceback": "Traceback\n  line 7"}
    await world.finish(await world.claim(queue="email"), "failed", error=error)
    return job_id


async def test_history_is_in_order(console: Visitor, world: World) -> None:
    page = await console.get(f"/jobs/{await failed_job(world)}")
    entries = [line.text for line in page.one("ol", class_="timeline").all("li")]
    lines = page.one("ol", class_="timeline").all("li")
    assert [line.attributes["class"] for line in lines] == ["enqueued", "claimed", "failed"]
    assert ("email" in entries[0], "priority 2" in entries[0]) == (True, True)
    assert "ConnectionError: no answer" in entries[2]
    assert "Traceback line 7" in entries[2]


async def test_arguments_can_be_folded_without_scripts(console: Visitor, world: World) -> None:
    deep = '{"order": {"lines": [{"sku": "a", "paid": true, "note": null, "n": 1.5}]}}'
    (job_id,) = await world.enqueue(args_json=deep)
    tree = next((await console.get(f"/jobs/{job_id}")).all(class_="tree"))
    assert len(list(tree.all("details"))) == 4
    assert 'sku: "a"' in tree.text
    assert "paid: true" in tree.text
    assert "note: null" in tree.text
    assert "n: 1.5" in tree.text


async def test_result_is_shown_without_its_secrets(console: Visitor, world: World) -> None:
    (job_id,) = await world.enqueue()
    await world.finish(await world.claim(), "completed")
    await store_results(world.conn, {job_id: b'{"pages": 12, "token": "hunter2"}'})
    page = await console.get(f"/jobs/{job_id}")
    assert page.says("pages: 12")
    assert not page.says("hunter2")


async def test_very_large_arguments_are_shortened(console: Visitor, world: World) -> None:
    many = "[" + ",".join(["1"] * 2_000) + "]"
    deep = "[" * 60 + "]" * 60
    (job_id,) = await world.enqueue(args_json=f'{{"many": {many}, "deep": {deep}}}')
    page = await console.get(f"/jobs/{job_id}")
    assert page.says("1,500")
    assert page.says("40 levels")


async def test_ended_job_lists_only_possible_actions(console: Visitor, world: World) -> None:
    page = await console.get(f"/jobs/{await failed_job(world)}")
    posts = {form.attributes["action"].rpartition("/")[2] for form in page.all("form")}
    assert "retry" in posts
    assert not posts & {"cancel", "move", "priority"}
    assert not page.says("Not possible")
    assert not list(page.all(aria_disabled="true"))


async def test_waiting_job_can_be_moved_cancelled_and_get_another_priority(
    console: Visitor, world: World
) -> None:
    (job_id,) = await world.enqueue(queue="email")
    there = f"/jobs/{job_id}"
    await console.send(await console.get(there), "/move", queue="escalations")
    await console.send(await console.get(there), "/priority", priority="1")
    page = await console.get(there)
    assert str(job_id) in page.one(role="status").text
    job = await world.job(job_id)
    assert (job["queue"], job["priority"]) == ("escalations", 1)
    await console.send(page, "/cancel")
    assert str(job_id) in (await console.get(there)).one(role="status").text
    assert await world.state(job_id) == "cancelled"


async def test_failed_job_can_be_retried(console: Visitor, world: World) -> None:
    job_id = await failed_job(world)
    await console.send(await console.get(f"/jobs/{job_id}"), "/retry")
    assert await world.state(job_id) == "available"


async def test_action_on_a_changed_job_shows_its_new_state(console: Visitor, world: World) -> None:
    (job_id,) = await world.enqueue(queue="email")
    page = await console.get(f"/jobs/{job_id}")
    await world.finish(await world.claim(queue="email"))
    refused = await console.send(page, "/cancel", status=409)
    assert f"ob {job_id} is completed" in refused.one(class_="error").text
    assert refused.one("h1").text.endswith("completed")


async def test_invalid_queue_name_is_rejected_with_the_reason(
    console: Visitor, world: World
) -> None:
    (job_id,) = await world.enqueue(queue="email")
    page = await console.get(f"/jobs/{job_id}")
    for queue in ("", "  ", "x" * 300):
        refused = await console.send(page, "/move", status=422, queue=queue)
        assert refused.one(id="problem-queue").text
    assert (await world.job(job_id))["queue"] == "email"


async def test_cancellation_shows_the_operator(visit: Visit, world: World) -> None:
    (job_id,) = await world.enqueue(queue="email")
    console = visit(tokens=TOKENS)
    await console.log_in("operator")
    await console.send(await console.get(f"/jobs/{job_id}"), "/cancel")
    assert await world.state(job_id) == "cancelled"


@pytest.mark.parametrize(
    ("action", "payload", "state"),
    [
        ("complete", '{"paid": 7}', "completed"),
        ("resume", "", "available"),
        ("retry", "the bank is closed", "retryable"),
        ("fail", "no money", "failed"),
    ],
)
async def test_callback_can_be_resolved(
    *, console: Visitor, world: World, action: str, payload: str, state: str
) -> None:
    job_id, callback = await world.waiting()
    page = await console.get(f"/jobs/{job_id}")
    assert page.says(str(callback))
    posts = {form.attributes["action"].rpartition("/")[2] for form in page.all("form")}
    assert posts >= {"cancel", str(callback)}
    assert not posts & {"retry", "move", "priority"}
    assert all("callback" in why.text for why in page.all(class_="why-not"))
    (*_, ended, ends) = page.one("ol", class_="timeline").all("li")
    assert ["future" in one.attributes["class"] for one in (ended, ends)] == [False, True]
    await console.send(page, f"/callbacks/{callback}", response=action, payload=payload)
    result = await console.get(f"/jobs/{job_id}")
    done = result.one(role="status").text
    assert (str(job_id) in done, state in done) == (True, True)
    assert "local" in result.one("ol", class_="timeline").text
    assert str(callback) not in str(result.links())
    assert await world.state(job_id) == state
    late = await console.send(
        page, f"/callbacks/{callback}", status=409, response="fail", payload=""
    )
    assert list(late.all(class_="notice"))


async def test_waiting_job_shows_its_follow_up_jobs(console: Visitor, world: World) -> None:
    job_id, callback = await world.waiting()
    assert not (await console.get(f"/jobs/{job_id}")).says("Follow-ups")
    note = new_job("note", "{}", "notes")
    await callbacks.keep_follow_ups(world.conn, {callback: ([note], [note, note])})
    page = await console.get(f"/jobs/{job_id}")
    assert (page.says("success: 1."), page.says("failure: 2.")) == (True, True)


async def test_invalid_json_for_a_callback_is_rejected(console: Visitor, world: World) -> None:
    job_id, callback = await world.waiting()
    page = await console.get(f"/jobs/{job_id}")
    refused = await console.send(
        page, f"/callbacks/{callback}", status=422, response="complete", payload="{"
    )
    assert "JSON" in refused.one(id="problem-payload").text
    assert await world.state(job_id) == "waiting_external"


async def test_jobs_waiting_for_callbacks_have_a_tab(console: Visitor, world: World) -> None:
    job_id, _ = await world.waiting()
    await world.enqueue()
    tab = await console.get("/jobs", q="state:waiting_external")
    (current,) = tab.one(class_="tabs").all("a", aria_current="page")
    assert current.text.endswith(" 1")
    assert f"/jobs/{job_id}" in tab.html


async def test_job_waiting_for_its_concurrency_key_shows_it(console: Visitor, world: World) -> None:
    first, second, third = await world.enqueue_keyed(3, key="tenant 7", limit=2)
    assert (await console.get(f"/jobs/{third}")).says("“tenant 7”")
    assert not (await console.get(f"/jobs/{second}")).says("“tenant 7”")
    assert (await console.get(f"/jobs/{first}")).says("tenant 7")


async def test_unique_job_shows_the_holder_of_its_key(console: Visitor, world: World) -> None:
    waits = ["scheduled", "available", "retryable"]
    job = await world.enqueue_unique(by_states=waits, by_queue=True)
    there = f"/jobs/{job}"
    assert (await console.get(there)).says("kind, arguments, queue")
    attempts = await world.claim()
    other = await world.enqueue_unique(by_states=waits, by_queue=True)
    await world.finish(attempts, "returned")
    page = await console.get(there)
    assert page.says(f"job {other}")
    assert any(link.attributes.get("href", "").endswith(f"/jobs/{other}") for link in page.all("a"))


async def test_move_that_would_create_a_duplicate_is_refused(
    console: Visitor, world: World
) -> None:
    job = await world.enqueue_unique(by_queue=True)
    other = await world.enqueue_unique(queue="there", by_queue=True)
    there = f"/jobs/{job}"
    page = await console.send(await console.get(there), "/move", 409, queue="there")
    assert f"ob {other} " in page.one(class_="error").text


async def test_job_of_an_unknown_kind_shows_what_it_waits_for(
    console: Visitor, world: World
) -> None:
    (job_id,) = await world.enqueue(kind="send_sms")
    assert not (await console.get(f"/jobs/{job_id}")).says("knows this kind")
    await world.return_unknown()
    page = await console.get(f"/jobs/{job_id}")
    assert "send_sms" in page.one(class_="notice").text
