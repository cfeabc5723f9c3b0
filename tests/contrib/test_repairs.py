"""Each repair reaches the handler of each type of task, or its preview says why it doesn't."""

import asyncio
import json
import re
import sys
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from functools import wraps
from zoneinfo import ZoneInfo

import pytest
from psycopg.conninfo import make_conninfo

from awa.batch.kinds import KINDS
from awa.batch.preview.preview import preview
from awa.batch.submit.undo import preview_undo
from awa.core.engine.inserting.task_keys import declare_tasks
from awa.core.errors import ValidationError
from awa.core.query.advising import remarks
from awa.core.query.redaction.masking import Mask, hidden_from_filters
from awa.testing import use_database
from tests.batch.kit import a_runtime, add_jobs, new_runner, operate, undone
from tests.contrib.task_types import MODULE, TYPES, CeleryTasks, DjangoTasks, Functions, in_thread

SEND = {"kind": f"{MODULE}.send"}
POST = {"kind": f"{MODULE}.post"}
OLD = "order, note, dry_run=False"
CALL = {"order": 7, "note": "hi", "dry_run": False}


@dataclass
class Scene:
    """A repair of `send(7, "hi")` and `send(order=7, note="hi")`. A path starts with `@`."""

    spec: dict
    received: list
    deploy: dict = field(default_factory=dict)
    warning: str | None = None


SCENES = {
    "edit_args": {
        "set": Scene({"set": {"@order": 8}}, [("send", CALL | {"order": 8})] * 2),
        "add": Scene({"set": {"@dry_run": True}}, [("send", CALL | {"dry_run": True})] * 2),
        "rename": Scene(
            {"rename": {"@order": "@pk"}},
            [("send", {"pk": 7, "note": "hi", "dry_run": False})] * 2,
            {"send": "pk, note, dry_run=False"},
        ),
        "remove first": Scene(
            {"remove": ["@order"]},
            [("send", {"note": "hi", "dry_run": False})] * 2,
            {"send": "note, dry_run=False"},
        ),
        "remove last": Scene(
            {"remove": ["@note"]},
            [("send", {"order": 7, "dry_run": False})] * 2,
            {"send": "order, dry_run=False"},
        ),
        "remove required": Scene(
            {"remove": ["@order"]}, [], warning="requires the argument @order, so 2 jobs would fail"
        ),
    },
    "set_kind": {
        "same parameters": Scene(POST, [("post", CALL)] * 2, {"post": OLD}),
        "more parameters": Scene(
            POST,
            [],
            {"post": "order, note, shop, dry_run=False"},
            "requires the argument @shop, so 2 jobs would fail",
        ),
    },
    "dedupe": {
        "one argument": Scene({"per": "arg:@order"}, [("send", CALL)]),
        "all arguments": Scene({"per": "args"}, [("send", CALL)]),
    },
    "rerun": {"copy": Scene({}, [("send", CALL)] * 2)},
}
# The kinds that change, copy or compare calls. One that has no scenes fails the collection.
REPAIRS = [
    pytest.param(name, scene, id=f"{name} {title}")
    for name, kind in KINDS.items()
    if kind.changes is None
    or kind.changes.columns & {"args", "kind", "id"}
    or kind.source.comparison
    for title, scene in SCENES[name].items()
]


def for_types(*types):
    return pytest.mark.parametrize("project", types, indirect=True)


@pytest.fixture
async def project(request, *, django_db, database_url, conn, pool, monkeypatch):
    project = request.param(database_url, conn)
    project.runner = await new_runner(conn, pool)
    monkeypatch.setenv("AWA_DATABASE_URL", database_url)
    monkeypatch.setitem(sys.modules, MODULE, project.module)
    # A Celery client would leave its application there for later tests.
    monkeypatch.setattr("awa.contrib.celery.internals.application.argument_readers", {})
    await project.deploy(send=OLD)
    yield project
    await project.close()


def with_paths(project, value):
    return json.loads(json.dumps(value).replace("@", project.prefix))


async def warnings(project, kind, spec):
    seen = await preview(project.conn, kind, SEND, with_paths(project, spec))
    return "\n".join(seen["warnings"])


async def repair(project, kind, spec):
    """Run an operation, and return it with the warnings of its preview."""
    said = await warnings(project, kind, spec)
    return await operate(project.conn, project.runner, kind, with_paths(project, spec), SEND), said


async def play(project, kind, scene):
    await project.enqueue(7, "hi")
    await project.enqueue(order=7, note="hi")
    if kind == "rerun":
        await project.run()
    if scene.deploy:
        await project.deploy(**scene.deploy)
    return await repair(project, kind, scene.spec)


def assert_no_doubts(said):
    assert not re.search("would|won't|can't|Did you mean|reported|differ|leaves out", said), said


@for_types(*TYPES)
@pytest.mark.parametrize(("kind", "scene"), REPAIRS)
@pytest.mark.sample(29)
async def test_handler_receives_the_repair_or_the_preview_warns(project, kind, scene):
    _, said = await play(project, kind, scene)
    assert await project.run() == scene.received
    if scene.warning:
        assert with_paths(project, scene.warning) in said
    else:
        assert_no_doubts(said)


@for_types(*TYPES)
@pytest.mark.parametrize(("kind", "scene"), REPAIRS)
@pytest.mark.sample(13)
async def test_handler_receives_the_old_call_after_an_undo(project, conn, kind, scene):
    operation, _ = await play(project, kind, scene)
    if "send" in scene.deploy:
        assert "send doesn't take" in str((await preview_undo(conn, operation["id"]))["warnings"])
    if scene.deploy:
        await project.deploy(send=OLD)
    assert_no_doubts(str((await preview_undo(conn, operation["id"]))["warnings"]))
    await undone(conn, project.runner, operation)
    assert await project.run() == ([] if kind == "rerun" else [("send", CALL)] * 2)


@for_types(Functions, DjangoTasks, CeleryTasks)
@pytest.mark.parametrize(
    ("old", "new", "spec", "received"),
    [
        ("a, b, c, /", "x, b, c, /", {"rename": {"@a": "@x"}}, {"x": 1, "b": 2, "c": 3}),
        ("a, *more", "x, *more", {"rename": {"@a": "@x"}}, {"x": 1, "more": (2, 3)}),
        ("a, b, *more", "b, *more", {"remove": ["@a"]}, {"b": 2, "more": (3,)}),
        ("a, *more", "a=0, *more", {"remove": ["@a"]}, {"a": 0, "more": (2, 3)}),
        ("a, *more", "a, *more", {"remove": ["@a"]}, None),
    ],
)
@pytest.mark.sample(8)
async def test_edit_never_shifts_arguments_that_need_a_position(project, old, new, spec, received):
    await project.deploy(send=old)
    await project.enqueue(1, 2, 3)
    await project.deploy(send=new)
    _, said = await repair(project, "edit_args", spec)
    assert await project.run() == ([("send", received)] if received else [])
    assert ("would fail" in said) is (received is None)


@for_types(DjangoTasks, CeleryTasks)
@pytest.mark.parametrize(
    ("new", "warning", "received"),
    [
        ("note, order", "would receive @order as its parameter note", {"note": 7, "order": "hi"}),
        ("order, dry_run", "@dry_run both by position and by name", None),
        ("order, note, dry_run, /", "takes @dry_run only by position", None),
    ],
)
async def test_preview_warns_if_positions_differ_in_the_new_task(project, new, warning, received):
    await project.enqueue(7, "hi", **({} if received else {"dry_run": True}))
    await project.deploy(post=new)
    _, said = await repair(project, "set_kind", POST)
    assert await project.run() == ([("post", received)] if received else [])
    assert with_paths(project, warning) in said


@for_types(DjangoTasks, CeleryTasks)
async def test_renamed_argument_reaches_a_decorator_that_expects_its_position(project):
    def only_positions(function):
        @wraps(function)
        def wrapper(*args):
            return function(*args)

        return wrapper

    await project.enqueue(7, "hi")
    project.module.only_positions = only_positions
    project.source = f"@only_positions\n{project.source}"
    await project.deploy(send="pk, note")
    await repair(project, "edit_args", {"rename": {"@order": "@pk"}})
    assert await project.run() == [("send", {"pk": 7, "note": "hi"})]


@for_types(DjangoTasks)
async def test_result_of_a_django_task_with_a_context_has_the_edited_arguments(project):
    await project.deploy(send="context, shop, order")
    result = await project.enqueue(1, 7)
    await project.deploy(send="context, shop, pk")
    _, said = await repair(project, "edit_args", {"rename": {"@order": "@pk"}})
    assert_no_doubts(said)
    await project.run()
    result = await in_thread(project.module.send.get_result, result.id)
    assert (result.status, result.args, result.kwargs) == ("SUCCESSFUL", [1], {"pk": 7})


@for_types(DjangoTasks)
@pytest.mark.parametrize("is_reported", [True, False])
async def test_preview_suggests_the_path_of_a_django_argument(project, conn, is_reported):
    await project.deploy(send="order, priority, dry_run=False")
    await project.enqueue(7, 1)
    await project.enqueue(8, 2)
    if not is_reported:
        await conn.execute("DELETE FROM awa.task_keys")
    for kind, spec, path in [
        ("edit_args", {"set": {"dry_run": True}}, "kwargs.dry_run"),
        ("edit_args", {"set": {"ordr": 1}}, "kwargs.order"),
        ("edit_args", {"set": {"@ordr": 1}}, "kwargs.order"),
        ("edit_args", {"set": {"priority": 1}}, "kwargs.priority"),
        ("edit_args", {"remove": ["priority"]}, "kwargs.priority"),
        ("edit_args", {"remove": ["order"]}, "kwargs.order"),
        ("edit_args", {"rename": {"@order": "pk"}}, "kwargs.pk"),
        ("dedupe", {"per": "arg:priority"}, "arg:kwargs.priority"),
    ]:
        assert f"Did you mean {path}?" in await warnings(project, kind, spec), spec
    with pytest.raises(ValidationError, match=r"they have arg:kwargs\.order"):
        await warnings(project, "dedupe", {"per": "arg:order"})


@for_types(DjangoTasks)
async def test_value_that_was_set_beside_the_arguments_can_be_moved_into_them(project):
    await project.enqueue(7, "hi")
    await repair(project, "edit_args", {"set": {"dry_run": True}})
    _, said = await repair(project, "edit_args", {"rename": {"dry_run": "@dry_run"}})
    assert_no_doubts(said)
    assert await project.run() == [("send", CALL | {"dry_run": True})]


@for_types(DjangoTasks)
async def test_dedupe_compares_only_the_arguments_of_django_tasks(project):
    await project.deploy(send="order, *more")
    for call in [(7,), (8,), (7, 1)]:
        await project.enqueue(*call)
    await in_thread(project.module.send.using(priority=1).enqueue, 7)
    await repair(project, "dedupe", {"per": "args"})
    calls = [(values["order"], *values["more"]) for _, values in await project.run()]
    assert calls == [(7,), (8,), (7, 1)]


@for_types(DjangoTasks)
async def test_preview_warns_if_another_job_becomes_a_django_task(project, conn):
    await add_jobs(conn, 1, args=CALL, **SEND)
    await project.deploy(post=OLD)
    await conn.execute("DELETE FROM awa.task_keys WHERE kind = %(kind)s", SEND)
    _, said = await repair(project, "set_kind", POST)
    assert await project.run() == []
    assert "so 1 job would fail" in said


@for_types(DjangoTasks)
async def test_django_task_of_a_running_worker_is_a_known_kind(project, conn):
    await project.enqueue(7, "hi")
    await project.deploy(post=OLD)
    await declare_tasks(conn, await a_runtime(conn), project.client.tasks.published())
    await conn.execute("UPDATE awa.runtimes SET kinds = '{function_task}'")
    assert "No running worker" not in await warnings(project, "set_kind", POST)
    said = await warnings(project, "set_kind", {"kind": f"{MODULE}.psot"})
    assert f"workers can import. Did you mean '{MODULE}.post'?" in said


@for_types(CeleryTasks)
async def test_preview_warns_if_an_edit_does_not_fit_a_type_of_celery(project):
    await project.enqueue(Decimal("1.10"), "hi")
    assert_no_doubts(await warnings(project, "edit_args", {"set": {"order": "2.5"}}))
    said = await warnings(project, "edit_args", {"set": {"order": "hunter2"}})
    assert "1 job would fail" in said
    assert "hunter2" not in said
    await project.deploy(send="price, note")
    _, said = await repair(project, "edit_args", {"rename": {"order": "price"}})
    assert await project.run() == [("send", {"price": "1.10", "note": "hi"})]
    assert "decimals, dates and times in order would arrive as text" in said


@for_types(Functions)
async def test_preview_warns_if_a_rename_loses_a_time_zone(project):
    project.module.datetime = datetime
    await project.deploy(send="at: datetime")
    await project.enqueue(datetime(2030, 1, 1, tzinfo=ZoneInfo("Europe/Berlin")))
    await project.deploy(send="due: datetime")
    _, said = await repair(project, "edit_args", {"rename": {"at": "due"}})
    ((_, values),) = await project.run()
    assert not isinstance(values["due"].tzinfo, ZoneInfo)
    assert "at would lose" in said


@for_types(Functions)
async def test_preview_warns_if_the_handler_reads_an_argument_from_the_metadata(project):
    await project.deploy(send="parts: list[bytes]")
    await project.module.send.options(unique_opts={"by_args": True}).enqueue(["abcd"])
    _, said = await repair(project, "edit_args", {"set": {"parts": []}})
    assert await project.run() == [("send", {"parts": [b"abcd"]})]
    assert "won't see the edit" in said


@for_types(DjangoTasks, Functions)
async def test_unpreviewed_edit_warns_about_a_path_outside_kwargs(project, client, api, caplog):
    await project.enqueue(7, "hi")
    await client.bulk.edit_args(SEND, set=with_paths(project, {"@note": "x"}))
    assert "won't receive" not in caplog.text
    operation = await client.bulk.edit_args(SEND, set={"note": "x"})
    body = {"op_kind": "edit_args", "filter": SEND, "spec": {"remove": ["note"]}}
    for said in (str(operation), caplog.text, (await api.post("/api/batch-ops", json=body)).text):
        assert ("Did you mean kwargs.note?" in said) is isinstance(project, DjangoTasks)


@for_types(DjangoTasks)
async def test_sample_marks_a_value_outside_kwargs(project, console, awa):
    await project.enqueue(7, "hi")
    for edit, is_marked in [("note=x", True), ("kwargs.note=x", False)]:
        form = {"q": "queue:default", "op_kind": "edit_args", "edit_args.set": edit}
        page = await console.get("/operations/new", check="1", **form)
        assert page.says("outside kwargs") is is_marked
        words = ["bulk", "edit-args", "queue:default", "--set", edit, "--preview"]
        assert ("outside kwargs" in (await asyncio.to_thread(awa, *words)).out) is is_marked


@for_types(DjangoTasks)
async def test_search_outside_kwargs_gets_a_hint(*, project, client, api, console, awa, caplog):
    await project.enqueue(7, "hi")
    search, hint = 'args:{"note":"hi"}', "are in kwargs"
    assert await client.list_jobs('args:{"note":"other"}') == []
    await client.bulk.cancel('args:{"kwargs":{"note":"hi"}}')
    assert hint not in caplog.text
    assert await client.list_jobs(search) == []
    assert hint in caplog.text
    assert hint in str(await client.bulk.cancel({"args_contains": {"note": "hi"}}, preview=True))
    assert hint in str(await client.bulk.cancel(search))
    assert hint in (await api.get("/api/jobs", params={"q": search})).text
    assert (await console.get("/jobs", q=search)).says(hint)
    printed = await asyncio.to_thread(awa, "job", "list", search)
    assert hint in printed.out + printed.err


@for_types(DjangoTasks)
async def test_hint_does_not_confirm_a_value_in_hidden_kwargs(project, conn):
    await project.enqueue(7, "hi")
    token = hidden_from_filters.set(Mask.of("kwargs"))
    try:
        assert "kwargs" not in str(await remarks.about(conn, {"args_contains": {"note": "hi"}}))
    finally:
        hidden_from_filters.reset(token)


@for_types(DjangoTasks)
async def test_use_database_warns_if_django_enqueues_elsewhere(project, database_url, caplog):
    async with use_database(project.client, database_url):
        assert "still writes" not in caplog.text
    async with use_database(project.client, make_conninfo(database_url, dbname="other_test")):
        assert "still writes to DATABASES['default']" in caplog.text


@for_types(DjangoTasks)
async def test_move_shows_that_a_worker_knows_its_django_tasks(project, conn, client):
    await client.pause_queue("default")
    await project.enqueue(7, "hi")
    await project.client.start([("default", 1)])
    (move,) = (await preview(conn, "move_queue", SEND, {"queue": "slow"}))["moves"]
    assert {row["setting"]: row["before"] for row in move["differences"]}["workers"] == "1"


@for_types(DjangoTasks, CeleryTasks)
async def test_wrong_rename_also_counts_the_jobs_that_did_not_fit_before(project):
    target = "pk" if project.prefix else "other"
    scene = Scene({"rename": {"@order": target}}, [], {"send": "pk, note"})
    _, said = await play(project, "edit_args", scene)
    assert await project.run() == []
    assert with_paths(project, "requires the argument @pk, so 2 jobs would fail") in said
