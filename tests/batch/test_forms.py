"""The forms that control an operation refuse what isn't allowed, and say why."""

import pytest

from tests.batch.kit import run_to_end
from tests.fixtures.pages import TOKENS

CHECK = {"check": "1", "op_kind": "move_queue", "move_queue.queue": "bulk", "q": "queue:email"}


@pytest.fixture
async def operation(client):
    """The id of a pending move of 30 jobs."""
    await client.insert_many([{}] * 30, kind="send_email", queue="email")
    return (await client.move_queue("bulk", filter={"queue": "email"}))["id"]


@pytest.mark.parametrize("why", ["read-only", "viewer"])
async def test_controls_are_disabled_with_the_reason(visit, client, operation, why):
    console = visit(tokens=TOKENS) if why == "viewer" else visit(read_only=True)
    if why == "viewer":
        await console.log_in("viewer")
    page = await console.get("/operations")
    assert "bulk" in page.one(data_part="active").one(class_="op-what").text
    assert page.one(data_part="held").one("button").attributes["aria-disabled"] == "true"
    assert "viewer-token" not in page.html

    controls = (await console.get(f"/operations/{operation}")).one(data_part="controls")
    assert (why in controls.text, list(controls.all("form"))) == (True, [])
    buttons = [button.attributes for button in controls.all("button")]  # pause, change, cancel
    assert [(tag["aria-disabled"], bool(tag["title"])) for tag in buttons] == [("true", True)] * 3

    page = await console.get("/operations/new", **CHECK)
    check = page.one(id="check")
    assert "30 jobs" in check.one(class_="op-summary").text
    assert check.one("button", class_="primary").attributes["aria-disabled"] == "true"
    assert why in check.text
    assert not list(page.all("form", method="post", action="/operations/new"))
    assert len(await client.list_batch_operations()) == 1


async def test_form_with_the_csrf_token_of_another_session_is_refused(visit, client, operation):
    console = visit(tokens=TOKENS)
    await console.log_in("operator")
    for headers, form in (
        ({}, {}),
        ({}, {"csrf_token": "x"}),
        ({"origin": "https://evil.example"}, {}),
        ({"sec-fetch-site": "cross-site"}, {}),
    ):
        address = f"/operations/{operation}/cancel"
        assert (await console.client.post(address, data=form, headers=headers)).status_code == 403
    assert (await client.get_batch_operation(operation))["state"] == "pending"


async def test_paused_operation_is_cancelled_at_once(console, client, operation):
    await client.pause_batch_operation(operation, reason="wait")
    page = await console.submit(await console.get(f"/operations/{operation}"), "/cancel")
    assert page.one(data_part="head").one(class_="cancelled")
    assert (await client.get_batch_operation(operation))["state"] == "cancelled"


async def test_invalid_rate_changes_nothing(console, client, operation):
    page = await console.get(f"/operations/{operation}")
    assert (await console.send(page, "/pace", 422, max_rows_per_second="fast")).says("'fast'")
    assert (await client.get_batch_operation(operation))["max_rows_per_second"] is None


async def test_operation_that_another_user_has_undone_is_not_undone_again(
    console, client, operation, runner
):
    await run_to_end(runner)
    page = await console.get(f"/operations/{operation}/undo")
    undo = await client.undo_batch_operation(operation)
    await run_to_end(runner)
    page = await console.send(page, "/undo", 409)
    assert str(undo["id"]) in page.one(id="check").one(class_="notice").text
    assert len(await client.list_batch_operations()) == 2
