"""`client.bulk` previews, submits, awaits and undoes operations with each of the clients."""

import ast
import asyncio
import inspect
import json
from contextlib import AsyncExitStack
from importlib.metadata import version

import pytest

import awa
from awa.apps.client.generate import bulk_methods
from awa.batch.client.bulk import template
from awa.batch.kinds import KINDS
from awa.batch.pages import python_code
from awa.batch.request import plan
from awa.batch.request.options import SubmitOptions
from tests.fixtures.refusals import fields


async def result_of(call):
    return await call if inspect.isawaitable(call) else call


async def add(client, count, **args):
    return await client.insert_many([args] * count, kind="news", queue="mail")


async def queues(client):
    groups = await result_of(client.count_jobs("kind:news", by="queue"))
    return {group["value"]: group["jobs"] for group in groups}


def test_generated_methods_are_up_to_date():
    assert template.PATH.read_text() == bulk_methods(), "run: make wording"


def test_version_is_the_installed_version():
    assert awa.__version__ == version("awa-jobs")


@pytest.mark.parametrize("sort", [awa.AsyncClient, awa.Client, awa.Fleet])
async def test_runbook_moves_and_restores_only_the_previewed_jobs(sort, database_url, second_url):
    async with AsyncExitStack() as stack:
        client = sort({"eu": database_url, "us": second_url} if sort is awa.Fleet else database_url)
        stack.push_async_callback(lambda: result_of(client.close()))
        await result_of(client.migrate())
        members = [client["eu"], client["us"]] if sort is awa.Fleet else [client, client]
        for member in members:
            await result_of(member.insert({}, kind="news", queue="mail"))
        await result_of(client.start(roles=["maintenance"]))
        bulk = client.bulk

        preview = await result_of(bulk.move_queue("kind:news age:<1h", queue="slow", preview=True))
        assert preview["summary"].startswith("2 jobs would be moved from mail to slow.")
        assert await result_of(client.list_batch_operations()) == []
        await result_of(members[0].insert({}, kind="news", queue="mail"))
        move = await result_of(bulk.submit(preview, reason="urgent", priority=1))
        move = await result_of(bulk.wait(move, timeout=60))
        assert (move["reason"], move["priority"], move["arrived_later"]) == ("urgent", 1, 1)
        assert (move["filter"], move["spec"]) == (preview["filter"], {"queue": "slow"})
        assert await queues(client) == {"mail": 1, "slow": 2}

        job, _ = await result_of(client.list_jobs("queue:slow"))
        preview = await result_of(bulk.undo(move, f"id:{job.id}", also_ran=True, preview=True))
        undo = await result_of(bulk.submit(preview))
        assert (await result_of(bulk.wait(undo["id"], 60)))["spec"]["also_ran"]
        assert await queues(client) == {"mail": 2, "slow": 1}
        await result_of(bulk.wait(await result_of(bulk.undo(str(move["id"])[:8])), 60))
        assert await queues(client) == {"mail": 3}


@pytest.mark.parametrize("name", KINDS)
async def test_preview_of_each_kind_can_be_stored_as_json_and_submitted(client, name):
    kind = KINDS[name]
    method = getattr(client.bulk, name)
    assert inspect.signature(method).parameters.keys() >= kind.spec_fields().keys()
    preview = await method("kind:news in:n=1,2 -age:>1d", **kind.example(), preview=True)
    operation = await client.bulk.submit(json.loads(json.dumps(preview, default=str)))
    assert (operation["op_kind"], operation["spec"]) == (name, kind.parse(kind.example()).to_json())


async def test_preview_of_a_continuation_submits_the_continuation(client):
    await add(client, 3)
    await client.start(roles=["maintenance"])
    first = await client.bulk.wait(await client.bulk.cancel("kind:news", max_jobs=1), 60)
    preview = await client.preview_continue_batch_operation(first["id"])
    assert (await client.bulk.submit(preview))["continues"] == first["id"]


async def test_hidden_values_arrive_unmasked(client):
    (job,) = await add(client, 1, password="old")
    await add(client, 1, password="other")
    await client.start(roles=["maintenance"])
    preview = await client.bulk.edit_args("in:password=old", set={"password": "new"}, preview=True)
    assert (await client.bulk.wait(await client.bulk.submit(preview), 60))["processed"] == 1
    assert (await client.get_job(job.id)).args == {"password": "new"}


async def test_summary_has_the_lines_that_the_command_prints(client, awa, monkeypatch):
    await add(client, 3, subject="[bold]\x1b[2J")
    ran = await asyncio.to_thread(awa, "bulk", "move", "kind:news", "--to", "slow", "--preview")
    monkeypatch.setenv("FORCE_COLOR", "1")
    monkeypatch.setenv("COLUMNS", "30")
    summary = (await client.bulk.move_queue("kind:news", queue="slow", preview=True))["summary"]
    assert [line for line in summary.splitlines() if line.rstrip() not in ran.out] == []
    assert "[bold]" in summary
    assert "\x1b" not in summary


async def test_preview_refuses_each_option_of_the_submission(client):
    for name in ("allow_all", *SubmitOptions.__annotations__):
        with pytest.raises(awa.ValidationError, match="submit", check=fields(name)):
            await client.bulk.discard("kind:news", preview=True, **{name: 1})
        with pytest.raises(awa.ValidationError, match="submit", check=fields(name)):
            await client.bulk.undo("abcd", preview=True, **{name: 1})


@pytest.mark.parametrize(
    ("keywords", "advice"),
    [
        ({"preveiw": True}, "'preview'"),
        ({"spread_second": 1}, "'spread_seconds'"),
        ({"preview": None}, "True or False"),
    ],
)
async def test_wrong_keyword_submits_nothing(client, keywords, advice):
    with pytest.raises(awa.ValidationError, match=advice):
        await client.bulk.retry("kind:news", **keywords)
    assert await client.list_batch_operations() == []


async def test_submit_refuses_what_would_differ_from_the_preview(client):
    preview = await client.bulk.cancel("kind:news", preview=True)
    everything = await client.bulk.cancel("", preview=True)
    with pytest.raises(awa.Forbidden):
        await client.bulk.submit(preview | {"plan_token": None})
    with pytest.raises(awa.ValidationError, check=fields("filter")):
        await client.bulk.submit(preview | {"filter": {"queue": "mail"}})
    with pytest.raises(awa.ValidationError, check=fields("plan_token")):
        await client.bulk.submit(preview, plan_token=everything["plan_token"])
    with pytest.raises(awa.ValidationError, check=fields("filter")):
        await client.bulk.submit(everything)
    with pytest.raises(awa.ValidationError, check=fields("operation_or_id")):
        await client.bulk.wait(preview)
    operation = await client.bulk.submit(everything, allow_all=True)
    with pytest.raises(awa.ValidationError, check=fields("preview")):
        await client.bulk.submit(operation)
    assert len(await client.list_batch_operations()) == 1


async def test_expired_preview_is_refused(client, monkeypatch):
    make = plan.Plan.make
    monkeypatch.setattr(plan.Plan, "make", lambda *args: make(*args[:-1], minutes=0))
    with pytest.raises(awa.PlanExpired):
        await client.bulk.submit(await client.bulk.cancel("kind:news", preview=True))


async def test_drifted_preview_is_refused(client):
    await add(client, 300)
    await client.insert({}, kind="news", tags=["old"])
    preview = await client.bulk.cancel("tag:old", preview=True)
    await client.start(roles=["maintenance"])
    await client.bulk.wait(await client.bulk.add_tags("kind:news", tags=["old"]), 60)
    with pytest.raises(awa.PlanDrifted):
        await client.bulk.submit(preview)


async def test_reason_of_a_cancellation_is_also_the_reason_of_its_operation(client):
    preview = await client.bulk.cancel("kind:news", reason="left", preview=True)
    operations = [
        await client.bulk.cancel("kind:news", reason="left"),
        await client.bulk.submit(preview),
        await client.bulk.submit(preview, reason="ticket 7"),
    ]
    assert [operation["reason"] for operation in operations] == ["left", "left", "ticket 7"]
    assert all(operation["spec"] == {"reason": "left"} for operation in operations)


async def test_search_without_a_preview_warns_about_its_dead_letters(client, caplog):
    @client.task(kind="news", queue="mail")
    async def fail():
        raise awa.TerminalError("refused")

    await client.set_dlq("mail", True)
    await client.start([("mail", 1)])
    await client.wait_job(await fail.enqueue(), timeout=60)
    await client.bulk.retry("kind:news state:cancelled")
    await client.bulk.retry("kind:news priority:1")
    assert "For dead letters" not in caplog.text
    assert "bulk.retry_from_dlq" in (await client.bulk.retry("kind:news"))["warnings"][0]
    assert "bulk.purge_dlq" in (await client.bulk.discard("kind:news"))["warnings"][0]


async def run_snippet(client, filter, spec):
    operation = {"op_kind": "cancel", "filter": filter, "spec": spec}
    code = python_code.submission("client", operation, {})
    scope = {"client": client}
    await eval(compile(code, "snippet", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), scope)
    return scope["operation"]


async def test_snippet_of_the_console_has_no_bare_words(client):
    assert (await run_snippet(client, {"text": "mail eu"}, {}))["filter"] == {"text": "mail eu"}


async def test_snippet_of_the_console_keeps_the_name_of_a_field_as_text(client):
    with pytest.raises(awa.ValidationError):
        await run_snippet(client, {"queue": "mail"}, {"reason=1/0, running": True})


async def test_command_shows_an_operation_with_a_number_beyond_64_bits(client, awa):
    operation = await client.bulk.edit_args('args:{"n":1e22}', set={"n": 1e23})
    ran = await asyncio.to_thread(awa, "bulk", "show", str(operation["id"]))
    assert ran.code == 0, ran.err
    assert str(10**23) in ran.out
