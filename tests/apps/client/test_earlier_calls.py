"""Calls keep the unique keys that release 0dffc378 gave them, and its decorators keep working."""

import enum
import json
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Sequence
from functools import wraps
from unittest import mock

import pytest

import awa
from awa.core.tasks.prepare import prepare
from awa.testing import drain, run_job


class Format(enum.StrEnum):
    PDF = "pdf"


def render(n: int, sizes=(1, 2), cc: Sequence[str] = (), form=Format.PDF, name: str = Format.PDF):
    return repr((n, sizes, cc, form, name))


def upload(parts: list[bytes], head: bytes = b""):
    return repr((parts, head))


def charge(tenant: int = 7, cents: int = 1):
    return repr((tenant, cents))


def with_dry_run(function):
    @wraps(function)
    def wrapper(*args, dry_run=False, **kwargs):
        return function(*args, **kwargs)

    return wrapper


def with_other_default(function):
    @wraps(function)
    def wrapper(tenant, cents=5):
        return function(tenant, cents)

    return wrapper


RENDERED = {"n": 1, "sizes": [1, 2], "cc": [], "form": "pdf", "name": "pdf"}
# The arguments as 0dffc378 stored them, and what the function returns.
STORED = [
    (render, (1,), RENDERED, render(1)),
    (render, (1, [1, 2]), RENDERED, render(1, [1, 2])),
    (
        upload,
        (["abcd"], "abcd"),
        {"parts": ["abcd"], "head": "YWJjZA=="},
        upload([b"abcd"], b"abcd"),
    ),
    (upload, ([b"a", "abcd"],), {"parts": ["YQ==", "abcd"], "head": ""}, upload([b"a", b"abcd"])),
    (with_dry_run(charge), (3,), {"tenant": 3, "cents": 1}, charge(3)),
    (with_other_default(charge), (3,), {"tenant": 3, "cents": 1}, charge(3, 5)),
]


@pytest.mark.parametrize(("function", "args", "stored", "returned"), STORED)
async def test_unique_call_is_stored_as_before(database_url, function, args, stored, returned):
    async with awa.AsyncClient(database_url) as client, awa.AsyncClient(database_url) as earlier:
        task = client.task(function, kind="any", unique_opts={})
        await task.enqueue(*args)
        with pytest.raises(awa.UniqueConflict):
            await earlier.insert(stored, kind="any", unique_opts={})
        assert [ran.returned for ran in await drain(client)] == [returned]
        job = await earlier.insert(stored, kind="any", unique_opts={})
        assert (await client.cancel_by_unique_key(task.draft(*args))).id == job.id


async def test_keys_and_filters_see_a_default_that_json_changes(database_url):
    async with awa.AsyncClient(database_url) as client:
        task = client.task(render, concurrency_key="{form}", unique_opts={"by_args": ["n", "form"]})
        await task.enqueue(1)
        await client.insert({"n": 2}, kind="render")
        assert [ran.returned for ran in await drain(client)] == [render(1), render(2)]
    job = prepare(task.draft(1), {})
    assert (json.loads(job.args_json), job.options["concurrency_key"]) == (RENDERED, "pdf")


async def test_waiting_job_keeps_a_default_that_json_changes(database_url):
    async with awa.AsyncClient(database_url) as old, awa.AsyncClient(database_url) as new:
        await old.task(lambda sizes=(1, 2): sizes, kind="any").enqueue()
        new.task(lambda sizes=(3,): sizes, kind="any")
        assert [ran.returned for ran in await drain(new)] == [[1, 2]]


def by_subscript(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return kwargs["tenant"], function(*args, **kwargs)

    return wrapper


def by_get_with_log(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        repr((args, kwargs))
        return kwargs.get("tenant"), function(*args, **kwargs)

    return wrapper


def by_variable(function, name="tenant"):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return kwargs.get(name), function(*args, **kwargs)

    return wrapper


def by_template(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return int("{tenant}".format(**kwargs)), function(*args, **kwargs)

    return wrapper


def by_parameter(function):
    @wraps(function)
    def wrapper(*args, tenant=None, **kwargs):
        return tenant, function(*args, tenant=tenant, **kwargs)

    return wrapper


def by_replacing(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        kwargs["tenant"] = int(kwargs["tenant"])
        return kwargs["tenant"], function(*args, **kwargs)

    return wrapper


def by_either(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return kwargs.get("tenant") or args[0], function(*args, **kwargs)

    return wrapper


READERS = [by_subscript, by_get_with_log, by_variable, by_template, by_replacing, by_either]


@pytest.mark.parametrize(
    ("wrap", "args"),
    [(wrap, args) for wrap in READERS for args in [(), (7, 2)]] + [(by_parameter, (7, 2))],
)
async def test_wrapper_finds_the_keyword_that_it_reads(wrap, args):
    client = awa.AsyncClient()
    ran = await run_job(client, client.task(wrap(charge)).draft(*args))
    assert ran.returned == (7, charge(*args))


async def test_wrapper_reads_one_argument_by_index_and_one_by_keyword():
    @wraps(charge)
    def wrapper(*args, **kwargs):
        return args[0], kwargs["cents"]

    client = awa.AsyncClient()
    assert (await run_job(client, client.task(wrapper).draft(3, 4))).returned == (3, 4)


async def test_patch_supplies_an_argument():
    client = awa.AsyncClient()

    @client.task
    @mock.patch("os.getcwdb")
    def probe(n: int, patched):
        return n, type(patched).__name__

    assert (await run_job(client, probe.draft(1))).returned == (1, "MagicMock")


def task_for(hint):
    def function(value): ...

    function.__annotations__ = {"value": hint}
    return awa.AsyncClient().task(function)


@pytest.mark.parametrize(
    ("hint", "value", "message"),
    [
        (deque[int], deque([1], maxlen=3), "without its maxlen"),
        (defaultdict[str, int], defaultdict(lambda: 5), "without its default_factory"),
    ],
)
def test_value_that_loses_its_setting_is_refused(hint, value, message):
    with pytest.raises(awa.ValidationError, match=f"argument value.* {message}"):
        task_for(hint).draft(value)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (defaultdict[str, list], defaultdict(list, a=[1])),
        (Counter[str], Counter("aa")),
        (OrderedDict[str, int], OrderedDict(b=1, a=2)),
        (dict[Format, int], {Format.PDF: 1}),
        (deque[int], deque([1])),
    ],
)
def test_annotated_collection_arrives_without_a_warning(hint, value):
    assert repr(task_for(hint).draft(value).args["value"]) == repr(value)
