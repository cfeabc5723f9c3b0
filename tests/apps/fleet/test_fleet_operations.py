"""Batch operations that span databases."""

import asyncio
import json
from typing import Any

import pytest

import awa
from awa.batch import service
from awa.batch.preview.outline import outline
from awa.batch.report import webhook
from awa.batch.submit.submit import submit
from awa.batch.submit.turns import Rivals
from awa.core.query.redaction.masking import Mask, masking
from tests.apps.fleet.conftest import Line, fill
from tests.apps.fleet.operations import MAIL, by_database
from tests.fixtures.plans import unbounded


async def test_preview_and_submission_refuse_a_spec_alike(fleet: awa.Fleet) -> None:
    for call in (fleet.preview_batch_operation, fleet.submit_batch_operation):
        with pytest.raises(awa.ValidationError, match="priority") as refused:
            await call("set_priority", filter=MAIL, spec={"priority": 99})
        assert refused.value.details["database"] == "eu"


async def test_one_plan_one_operation_and_one_undo(fleet: awa.Fleet) -> None:
    await fill(fleet, eu=20, us=30)
    plan = await fleet.preview_move_queue("slow", filter=MAIL)
    assert by_database(plan, "total_matched") == {"eu": 20, "us": 30}
    assert plan["breakdown"]["queue"] == {"mail": 50}
    assert {job["database"] for job in plan["sample"]} == {"eu", "us"}
    moved = (await fleet.move_queue("slow", filter=MAIL, plan_token=plan["plan_token"]))["id"]

    await fleet["us"].pause_batch_operation(moved)
    await fleet.start()
    await fleet["eu"].wait_batch_operation(moved)
    assert await fleet.list_batch_operations(state="completed") == []
    for refused in (fleet.undo_batch_operation, fleet.pause_batch_operation):
        with pytest.raises(awa.Conflict, match="paused"):
            await refused(moved)
    await fleet.resume_batch_operation(moved)
    done = await fleet.wait_batch_operation(moved)
    assert (done["state"], done["processed"], done["pending"]) == ("completed", 50, 0)
    assert done.keys() > done["databases"]["eu"].keys()

    plan = await fleet.preview_undo_batch_operation(moved)
    undo = (await fleet.undo_batch_operation(moved, plan_token=plan["plan_token"]))["id"]
    assert by_database(await fleet.wait_batch_operation(undo), "processed") == {"eu": 20, "us": 30}
    assert [one["processed"] for one in (await fleet.get_batch_operation(moved))["undos"]] == [50]
    with pytest.raises(awa.Conflict, match="already been undone"):
        await fleet.undo_batch_operation(moved)
    first, cursor = await fleet.batch_operations_page(limit=1)
    second, end = await fleet.batch_operations_page(limit=1, cursor=cursor)
    assert ([one["id"] for one in first + second], end) == ([undo, moved], None)


@unbounded
async def test_refusal_of_one_database_submits_nothing(fleet: awa.Fleet) -> None:
    await fill(fleet, eu=5, us=5)
    token = (await fleet.preview_move_queue("slow", filter=MAIL))["plan_token"]
    single = (await fleet["eu"].preview_move_queue("slow", filter=MAIL))["plan_token"]
    for wrong in (token[:-4], token + "AAAA", single, ""):
        with pytest.raises(awa.ValidationError, match="plan_token"):
            await fleet.move_queue("slow", filter=MAIL, plan_token=wrong)
    await fill(fleet, us=50)
    with pytest.raises(awa.PlanDrifted, match="database us"):
        await fleet.move_queue("slow", filter=MAIL, plan_token=token)
    await fleet["us"].move_queue("slow", filter=MAIL, idempotency_key="k")
    with pytest.raises(awa.Conflict, match="one database"):
        await fleet.move_queue("slow", filter=MAIL, idempotency_key="k")
    assert await fleet["eu"].list_batch_operations() == []


async def test_missing_part_of_a_cancellation_has_rivals(fleet: awa.Fleet, line: Line) -> None:
    await fill(fleet, eu=2, us=3)
    move = await fleet.move_queue("slow", filter=MAIL)
    line.cut()
    cancel = await submit(fleet._databases, "cancel", MAIL, {}, follows=[move["id"]])
    line.repair()
    seen = await service.preview_missing(fleet._databases, cancel["id"], with_rivals=True)
    assert Rivals.of(seen) == Rivals((move["id"],), move["priority"], yields_to_hold=False)


async def test_missing_parts_of_an_operation_and_its_undo_are_submitted_later(
    fleet: awa.Fleet, line: Line
) -> None:
    async def complete_later(operation: dict[str, Any]) -> None:
        assert operation["missing"] == list(operation["unreachable"]) == ["us"]
        assert (await fleet.wait_batch_operation(operation["id"]))["processed"] == 2
        with pytest.raises(awa.DatabaseError, match="database us"):
            await fleet.submit_missing_parts(operation["id"])
        line.repair()
        seen = await service.preview_missing(fleet._databases, operation["id"])
        assert seen["total_matched"] == 3
        assert (await fleet.submit_missing_parts(operation["id"]))["missing"] == []
        await fleet["us"].start()
        assert (await fleet.wait_batch_operation(operation["id"]))["processed"] == 5
        await fleet["us"].shutdown()
        line.cut()
        assert (await fleet.get_batch_operation(operation["id"]))["state"] == "running"

    await fill(fleet, eu=2, us=3)
    await fleet["eu"].start()
    line.cut()
    await complete_later(moved := await fleet.move_queue("slow", filter=MAIL))
    await complete_later(await fleet.undo_batch_operation(moved["id"]))


async def test_operation_shows_that_its_undo_leaves_out_an_unreachable_part(
    fleet: awa.Fleet, line: Line
) -> None:
    await fill(fleet, eu=2, us=3)
    moved = (await fleet.move_queue("slow", filter=MAIL))["id"]
    await fleet["eu"].start()
    await fleet["eu"].wait_batch_operation(moved)
    line.cut()
    undo = (await fleet.undo_batch_operation(moved))["id"]
    await fleet.wait_batch_operation(undo)
    assert (await fleet.get_batch_operation(moved))["undos"][0]["without"] == ["us"]

    line.repair()
    await fleet["us"].start()
    assert (await fleet.wait_batch_operation(moved))["undos"][0]["without"] == ["us"]
    await fleet.submit_missing_parts(undo)
    assert by_database(await fleet.wait_batch_operation(undo), "processed") == {"eu": 2, "us": 3}
    assert [one["without"] for one in (await fleet.get_batch_operation(moved))["undos"]] == [[]]


async def test_repeated_undo_returns_the_first_one_during_an_outage(
    fleet: awa.Fleet, line: Line
) -> None:
    await fill(fleet, eu=1, us=1)
    await fleet.start()
    moved = (await fleet.move_queue("slow", filter=MAIL))["id"]
    await fleet.wait_batch_operation(moved)
    await fleet.shutdown()
    first = await fleet.undo_batch_operation(moved, idempotency_key="k")
    line.cut()
    assert (await fleet.undo_batch_operation(moved, idempotency_key="k"))["id"] == first["id"]


async def test_plan_leaves_out_a_database_that_was_not_previewed(
    fleet: awa.Fleet, line: Line
) -> None:
    line.cut()
    plan = await fleet.preview_move_queue("slow", filter=MAIL)
    assert list(plan["unreachable"]) == ["us"]
    line.repair()
    operation = await fleet.move_queue("slow", filter=MAIL, plan_token=plan["plan_token"])
    assert operation["missing"] == ["us"]
    for stop in (fleet.pause_batch_operation, fleet.cancel_batch_operation):
        state = (await stop(operation["id"]))["state"]
        with pytest.raises(awa.Conflict, match=state):
            await fleet.submit_missing_parts(operation["id"])
        with pytest.raises(awa.Conflict, match=state):
            await service.preview_missing(fleet._databases, operation["id"])


async def test_repeated_request_completes_an_interrupted_submission(
    fleet: awa.Fleet, line: Line, monkeypatch: pytest.MonkeyPatch
) -> None:
    def cut_between_the_rounds(_: object, jobs: dict[str, int]) -> dict[str, None]:
        line.cut()
        return dict.fromkeys(jobs)

    async def submit() -> dict[str, Any]:
        return await fleet.move_queue("slow", filter=MAIL, idempotency_key="k")

    with monkeypatch.context() as patch:
        patch.setattr("awa.batch.preview.counting.limit.shares", cut_between_the_rounds)
        first = await submit()
    assert (list(first["unreachable"]), first["missing"]) == (["us"], [])
    line.repair()
    assert (await fleet.get_batch_operation(first["id"]))["missing"] == ["us"]
    for again in await asyncio.gather(submit(), submit()):
        assert by_database(again, "id") == {"eu": first["id"], "us": first["id"]}
    with pytest.raises(awa.Conflict, match="another request"):
        await fleet.move_queue("other", filter=MAIL, idempotency_key="k")


async def test_max_jobs_is_a_total_and_undo_skips_unchanged_databases(
    fleet: awa.Fleet, line: Line
) -> None:
    async def changed(operation: dict[str, Any]) -> dict[str, int]:
        done = await fleet.wait_batch_operation(operation["id"])
        assert done["missing"] == []
        return by_database(done, "processed")

    await fill(fleet, eu=10, us=30)
    await fleet["eu"].start()
    line.cut()
    late = await fleet.set_priority(1, MAIL, max_jobs=14)
    for operation in (late, await fleet.bulk.wait(late)):
        assert "submit_missing_parts" in operation["warnings"][-1]
    line.repair()
    await fleet["us"].start()
    assert "only 4 " in (await service.preview_missing(fleet._databases, late["id"]))["warnings"][0]
    assert await changed(await fleet.submit_missing_parts(late["id"])) == {"eu": 10, "us": 4}
    assert await changed(await fleet.set_priority(3, MAIL, max_jobs=8)) == {"eu": 2, "us": 6}
    assert await changed(await fleet.set_priority(4, MAIL, max_jobs=1)) == {"us": 1}
    operation = await fleet.bulk.cancel({"priority": 4})
    assert await changed(operation) == {"eu": 0, "us": 1}
    assert await changed(await fleet.undo_batch_operation(operation["id"])) == {"us": 1}


async def test_id_from_before_the_fleet_needs_its_database(fleet: awa.Fleet) -> None:
    job = await fleet.insert({"n": 1}, kind="mail", database="us")
    for call in fleet.preview_move_queue, fleet.move_queue:
        with pytest.raises(awa.ValidationError) as refused:
            await call("slow", filter={"ids": [job.id, 1]})
        assert refused.value.fields[0].field == "ids"
    assert (await fleet.preview_move_queue("slow", filter={"ids": [job.id]}))["total_matched"] == 1


async def test_repeated_request_does_not_use_max_jobs_again_in_other_databases(
    fleet: awa.Fleet, line: Line
) -> None:
    async def submit() -> dict[str, Any]:
        return await fleet.set_priority(1, MAIL, max_jobs=4, idempotency_key="k")

    await fill(fleet, us=5)
    assert by_database(await submit(), "max_jobs") == {"us": 4}
    await fill(fleet, eu=5)
    line.cut()
    with pytest.raises(awa.DatabaseError, match="may have used max_jobs"):
        await submit()
    line.repair()
    assert by_database(await submit(), "max_jobs") == {"us": 4}


async def test_webhook_notices_name_their_part_of_the_operation(
    fleet: awa.Fleet, line: Line, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def notice(name: str) -> tuple[str, list[str], list[str]]:
        assert await webhook.send_next(fleet[name].pool, fleet.settings)
        return sent[-1]["database"], sent[-1]["databases"], sent[-1]["missing"]

    sent: list[dict[str, Any]] = []
    monkeypatch.setattr(webhook, "_post", lambda _, body: sent.append(json.loads(body)))
    await fleet.cancel_batch_operation((await fleet.set_priority(1, MAIL))["id"])
    for name in ("eu", "us"):
        assert await notice(name) == (name, ["eu", "us"], [])
    assert sent[-1]["text"].startswith("us: ")
    assert sent[-1]["text"].endswith("one part of an operation in eu, us.")
    await fleet.cancel_batch_operation((await fleet["us"].set_priority(1, MAIL))["id"])
    assert await notice("us") == ("us", ["us"], [])
    line.cut()
    await fleet.cancel_batch_operation((await fleet.set_priority(1, MAIL))["id"])
    assert await notice("eu") == ("eu", ["eu", "us"], ["us"])


async def test_plan_token_leaves_out_newer_jobs_in_each_database(fleet: awa.Fleet) -> None:
    await fill(fleet, eu=5, us=5)
    token = (await fleet.preview_move_queue("slow", filter=MAIL))["plan_token"]
    await fill(fleet, eu=1, us=50)
    submitted = await fleet.move_queue("slow", filter=MAIL, plan_token=token)
    assert by_database(submitted, "confirmed") == {"eu": 5, "us": 5}
    assert (submitted["confirmed"], submitted["arrived_later"]) == (10, 51)


async def test_remaining_jobs_of_all_databases_are_added_up(fleet: awa.Fleet) -> None:
    await fill(fleet, eu=4, us=4)
    token = (await fleet.preview_move_queue("slow", filter=MAIL))["plan_token"]
    submitted = await fleet.move_queue("slow", filter=MAIL, plan_token=token, max_jobs=2)
    await fleet.start(roles=["maintenance"])
    done = await fleet.wait_batch_operation(submitted["id"])
    assert (done["previewed"], done["remaining"]) == (8, {"available": 6})
    assert len(done["remaining_detail"]["ids"]) == 6


async def test_preview_of_missing_parts_suggests_no_command_with_a_hidden_value(
    fleet: awa.Fleet, line: Line
) -> None:
    args = {"password": "hunter2"}
    await fleet["us"].insert(args, kind="log_in")
    line.cut()
    operation = await fleet.submit_batch_operation("discard", {}, {"args_contains": args})
    line.repair()
    with masking(Mask.of("password"), searchable=True):
        seen = await service.preview_missing(fleet._databases, operation["id"])
    assert "hunter2" not in str(seen["filter"])
    assert "hunter2" not in str(seen["warnings"])
    (note,) = outline(seen).left_out
    assert "awa bulk cancel" in note.text


SECRET_URL = "https://ada:hunter2@example.com/"


@pytest.mark.parametrize(
    "selection",
    [
        {"args_in": {"path": "args.0", "values": ["hunter2"]}},
        MAIL | {"tags_none": [SECRET_URL]},
    ],
    ids=["positional argument", "exclusion"],
)
async def test_preview_of_missing_parts_has_no_remark_about_a_hidden_value(fleet, line, selection):
    await fill(fleet, eu=1, us=1)
    line.cut()
    operation = await fleet.submit_batch_operation("cancel", {}, selection)
    line.repair()
    assert "hunter2" in str(await service.preview_missing(fleet._databases, operation["id"]))
    with masking(Mask.of("password"), searchable=False):
        seen = await service.preview_missing(fleet._databases, operation["id"])
    assert "hunter2" not in str(seen)


async def test_preview_of_the_missing_parts_of_an_undo_repeats_no_hidden_value(fleet, line):
    await fill(fleet, eu=1, us=2)
    await fleet.start()
    moved = await fleet.wait_batch_operation((await fleet.move_queue("slow", filter=MAIL))["id"])
    await fleet.shutdown()
    changed, _ = await fleet["us"].list_jobs()
    await fleet.reschedule_job(changed.id, "2100-01-01T00:00:00Z")
    line.cut()
    undo = await fleet.undo_batch_operation(moved["id"], filter={"tags_none": [SECRET_URL]})
    line.repair()
    with masking(Mask.of("password"), searchable=False):
        seen = await service.preview_missing(fleet._databases, undo["id"])
    assert "--also-ran" in str(seen["warnings"])
    assert "hunter2" not in str(seen)
