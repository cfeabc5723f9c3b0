"""Previews compare edits and new kinds with the jobs, and with the parameters of their tasks."""

import functools
import json
import re
import subprocess
import sys
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Annotated, Literal

import pydantic
import pytest

import awa
from awa.batch.kinds import calls
from awa.batch.preview.outline import outline
from awa.batch.preview.preview import preview
from awa.core.engine.inserting.task_keys import publish_keys
from awa.core.query.redaction.masking import DEFAULT_MASK, masking
from awa.core.query.searching import search
from awa.core.tasks.mismatches import CallForm, misfits_of_call
from awa.core.tasks.parameters import parameters_of
from awa.core.tasks.task import Tasks
from tests.batch.kit import add_jobs

UPLOAD = {"kind": "upload"}
BY_NAME = CallForm(None, None, None)


@dataclass
class Retry:
    limit: int
    mode: Literal["fast", "slow"] = "fast"


class Invoice(pydantic.BaseModel, extra="forbid"):
    number: int = pydantic.Field(alias="no")
    due: datetime | None = None
    lines: list[Retry] = []
    code: Annotated[str, pydantic.BeforeValidator(str)] = ""


def with_session(function):
    @functools.wraps(function)
    async def wrapper(*args, **kwargs):
        return await function(*args, session=1, **kwargs)

    return wrapper


@pytest.fixture
def tasks():
    client = awa.AsyncClient("postgresql:///unused")

    @client.task
    async def upload(bucket: str, size: int = 0, retry: Retry | None = None): ...

    @client.task
    async def store(job: awa.Job, target: str, *parts: int, size: int = 0, **options: bool): ...

    @client.task
    @with_session
    async def query(text, session): ...

    @client.task
    async def invoice(job: awa.Job[Invoice]): ...

    @client.task
    async def retry(job: awa.Job[Retry]): ...

    return client.tasks


@pytest.fixture
async def uploads(conn, tasks):
    await publish_keys(conn, tasks)
    await add_jobs(conn, 3, kind="upload", args={"bucket": "old", "size": 1, "retry": {"limit": 1}})
    await add_jobs(conn, 2, kind="upload", args={"bucket": "old", "size": "1"})


async def warnings(conn, spec, kind="edit_args", selection=UPLOAD):
    return (await preview(conn, kind, selection, spec))["warnings"]


def test_predicted_failures_are_those_of_the_worker(tasks):
    values = [None, True, 1, 1.5, "1", "text", "fast", "2030-01-01T00:00:00Z", [], [1], ["a"], {}]
    values += [{"limit": 1}, {"limit": "a"}, {"limit": 1, "mode": "x"}, {"a": True}, [{"limit": 1}]]
    valid = {
        "upload": {"bucket": "b"},
        "store": {"target": "t"},
        "query": {"text": "t"},
        "invoice": {"no": 1},
        "retry": {"limit": 1},
    }
    for kind, args in valid.items():
        task = tasks.need(kind)
        accepted = json.loads(json.dumps(parameters_of(task)))
        names = [*accepted["fields"], "other"]
        for edited in [{}, *(args | {name: value} for name in names for value in values)]:
            misfits = misfits_of_call(accepted, edited, BY_NAME)
            try:
                task.decode(json.dumps(edited))
                fails = False
            except ValueError:
                fails = True
            assert any(misfit.how != "ignored" for misfit in misfits) is fails, (kind, edited)


@pytest.mark.usefixtures("uploads")
async def test_edit_says_what_is_new_retyped_or_invalid(conn):
    cases = [
        ({"set": {"bucket": "new"}}, []),
        ({"remove": ["size"]}, []),
        (
            {"set": {"bukcet": "new"}},
            ["None of the 5 jobs .* mean bucket", "doesn't take .* bukcet.* ignore it in 5 jobs"],
        ),
        ({"set": {"retry.mode": "slow"}}, ["None of the 5", "requires .* retry.limit, so 2 jobs"]),
        ({"remove": ["retry.limt"]}, ["nothing to remove. Did you mean retry.limit"]),
        ({"rename": {"bukcet": "target"}}, ["nothing to rename. Did you mean bucket"]),
        ({"remove": ["bucket"]}, ["requires the argument bucket, so 5 jobs would fail"]),
        ({"rename": {"bucket": "b"}}, ["requires the argument bucket", "doesn't take .* b,"]),
        ({"rename": {"retry.limit": "size"}}, ["In 3 jobs, the rename replaces", "requires"]),
        ({"set": {"bucket": 7}}, ["5 jobs, .* from a text to a number", "expects a text"]),
        ({"set": {"size": "2"}}, ["In 3 jobs, .* from a number to a text"]),
        ({"set": {"size.unit": "kb"}}, ["None of the 5", "can't be applied to 5 jobs"]),
    ]
    for spec, expected in cases:
        said = await warnings(conn, spec)
        assert len(said) == len(expected), said
        assert all(map(re.search, expected, said, strict=True)), said


@pytest.mark.usefixtures("uploads")
@pytest.mark.parametrize(
    ("spec", "left"), [({"set": {"size": 2}}, 3), ({"set": {"retry.mode": "slow"}}, 3)]
)
async def test_search_of_a_warning_leaves_its_jobs_out(conn, spec, left):
    warning = (await warnings(conn, spec))[-1]
    text = "kind:upload " + warning.partition("narrow the search with ")[2]
    rest = await preview(conn, "edit_args", search.parse(text, now=datetime.now(UTC)).filter, spec)
    assert rest["total_matched"] == left
    assert not any("2 jobs" in said for said in rest["warnings"])


@pytest.mark.usefixtures("uploads")
async def test_jobs_that_lack_an_argument_are_not_said_to_have_the_values(conn):
    (note,) = outline(await preview(conn, "edit_args", UPLOAD, {"remove": ["retry"]})).left_out
    assert note.text == "2 jobs lack the arguments to remove."


@pytest.mark.usefixtures("uploads")
async def test_new_kind_is_compared_with_the_arguments(conn):
    said = "\n".join(await warnings(conn, {"kind": "store"}, "set_kind"))
    assert "store requires the argument target, so 5 jobs would fail" in said
    assert "write options.bucket" in said
    assert "in 3 jobs. For its **options, write options.retry. To leave" in said
    assert "size" not in said


async def test_preview_says_when_no_worker_has_reported_and_when_it_samples(conn, monkeypatch):
    await add_jobs(conn, 5, kind="upload", args={"bucket": "old"})
    assert await warnings(conn, {"set": {"bucket": "new"}}) == []
    assert "No worker has reported" in (await warnings(conn, {"remove": ["bucket"]}))[0]
    monkeypatch.setitem(calls.SAMPLE, "sample_jobs", 2)
    said = await warnings(conn, {"set": {"bucket": 1}})
    assert "about 5 jobs" in said[0]
    assert "a sample of 2 of the 5 jobs" in said[-1]
    monkeypatch.setitem(calls.SAMPLE, "sample_bytes", 2)
    assert "too large" in (await warnings(conn, {"set": {"bucket": 1}}))[0]


async def test_warnings_show_nothing_from_inside_a_hidden_value(conn):
    client = awa.AsyncClient("postgresql:///unused")

    @client.task
    async def login(tokens: dict[str, int]): ...

    await publish_keys(conn, client.tasks)
    await add_jobs(conn, 1, kind="upload", args={"tokens": {"hunter2": "swordfish"}})
    await add_jobs(conn, 1, kind="upload", args={"tokens": {}})
    with masking(DEFAULT_MASK, searchable=True):
        said = await warnings(conn, {"kind": "login"}, "set_kind")
        said += await warnings(conn, {"remove": ["tokens.hunter"]})
    assert "for tokens, so 1 job" in str(said)
    assert not re.search("hunter2|swordfish|match:", str(said))


async def test_celery_calls_are_bound_as_their_worker_binds_them(conn):
    def send(to, subject="", *, urgent=False): ...

    def anything(*args, **kwargs): ...

    tasks = Tasks()
    for function in (send, anything):
        tasks.add(dict, print, None, function, kind=function.__name__)
    await publish_keys(conn, tasks)
    for args, form in (
        ({"old": "a"}, {"positional": ["old"]}),
        ({"args": ["a"]}, {"rest": "args"}),
    ):
        await add_jobs(conn, 1, kind="send", args=args, metadata={"celery": {"_call": form}})
    said = functools.partial(warnings, conn, selection={"kind": "send"})
    assert len(await said({"set": {"urgent": True}})) == 1
    assert "urgnt, so 2 jobs would fail" in (await said({"set": {"urgnt": True}}))[1]
    assert "requires the argument to, so 1 job" in (await said({"remove": ["old"]}))[0]
    assert "task anything" not in str(await said({"kind": "anything"}, "set_kind"))


@pytest.mark.long
def test_describing_a_plain_task_does_not_load_pydantic():
    program = """
import sys, awa
from awa.core.tasks.parameters import parameters_of
client = awa.AsyncClient("postgresql:///unused")
@client.task
async def plain(a, b: int = 1): ...
assert parameters_of(client.tasks.need("plain"))["required"] == ["a"]
assert "pydantic" not in sys.modules"""
    subprocess.run([sys.executable, "-c", program], check=True)
