"""The page of an operation describes the current state of its changes."""

import pytest

from awa.batch.run.runner import Runner
from awa.batch.submit.undo import undo as submit_undo
from tests.batch.kit import WORK, Conn, add_jobs, operate, undone
from tests.fixtures.pages import TOKENS, Visitor

KINDS_AND_RIGHTS = [
    ("move_queue", {"queue": "slow"}, True),
    ("edit_args", {"set": {"n": -1}}, False),
    ("set_kind", {"kind": "renamed"}, False),
]


async def test_page_says_that_an_undo_was_undone(
    console: Visitor, conn: Conn, runner: Runner
) -> None:
    await add_jobs(conn, 3)
    moved = await operate(conn, runner, "move_queue", {"queue": "slow"}, {"state": "available"})
    undo = await undone(conn, runner, moved)
    assert not (await console.get(f"/operations/{moved['id']}")).says("itself undone")
    await undone(conn, runner, undo)
    assert (await console.get(f"/operations/{moved['id']}")).says("itself undone for 3 jobs")


@pytest.fixture
async def operator(visit):
    visitor = visit(tokens=TOKENS)
    await visitor.log_in("operator")
    return visitor


@pytest.mark.parametrize(("kind", "spec", "is_allowed"), KINDS_AND_RIGHTS)
async def test_operator_gets_only_the_controls_that_the_server_accepts(
    conn, runner, client, operator, *, kind, spec, is_allowed
):
    await add_jobs(conn, 2)
    ended = await operate(conn, runner, kind, spec, WORK, max_jobs=1)
    path = f"/operations/{ended['id']}"
    assert (f"{path}/continue" in (await operator.get(path)).links()) == is_allowed
    undo = await submit_undo(conn, ended["id"])
    for active in (undo, await client.submit_batch_operation(kind, spec, WORK)):
        path = f"/operations/{active['id']}"
        page = await operator.submit(await operator.get(path), "/pause")
        actions = {form.attributes["action"] for form in page.all("form")}
        offered = [name for name in ("resume", "pace", "cancel") if f"{path}/{name}" in actions]
        assert offered == (["resume", "pace", "cancel"] if is_allowed else ["cancel"])


@pytest.mark.parametrize(("kind", "spec", "is_allowed"), KINDS_AND_RIGHTS)
async def test_operator_is_offered_only_approvals_that_the_server_accepts(
    conn, client, operator, *, kind, spec, is_allowed
):
    await add_jobs(conn, 2)
    await client.set_approval_policy(kinds=[kind])
    requested = await client.submit_batch_operation(kind, spec, WORK)
    page = await operator.get(f"/operations/{requested['id']}")
    assert page.says("Approve this operation") == is_allowed
    await operator.send(page, "/answer", 303 if is_allowed else 403, answer="approve")


async def test_undo_has_a_button_for_the_jobs_that_it_left(console, conn, runner, world):
    for tag in ("wanted", "other", "wanted"):
        await add_jobs(conn, 1, tags=[tag])
    moved = await operate(conn, runner, "move_queue", {"queue": "slow"}, WORK)
    await world.finish(await world.claim(2, "slow"), "retried", delay_s=600.0)
    preview = await console.get(f"/operations/{moved['id']}/undo", q="tag:wanted")
    warnings = preview.one(id="warnings")
    assert "bulk undo" not in warnings.text
    assert (await console.follow(warnings.link("also_ran"))).says("2 jobs will be")
    undo = await undone(conn, runner, moved, filter={"tag": "wanted"})
    left = (await console.get(f"/operations/{undo['id']}")).one(class_="notice")
    assert "bulk undo" not in left.text
    assert (await console.follow(left.link("also_ran"))).says("1 job will be")


async def test_button_for_the_rest_of_an_undo_has_no_hidden_value(operator, conn, runner):
    secret = {"password": "hunter22"}
    await add_jobs(conn, 2, args=secret)
    moved = await operate(conn, runner, "move_queue", {"queue": "slow"}, WORK)
    undo = await undone(conn, runner, moved, filter={"args_contains": secret}, max_jobs=1)
    page = await operator.get(f"/operations/{undo['id']}")
    assert page.link(f"{moved['id']}/undo?q=")
    assert "hunter22" not in page.html


async def test_step_of_a_rerun_is_not_folded(console):
    page = await console.get("/operations/new", q="is:workflow", op_kind="rerun")
    field = page.one("input", name="rerun.from_step")
    assert not any(field in fold.all("input") for fold in page.all("details"))
