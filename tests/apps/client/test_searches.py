"""Every method that takes a job filter also takes a search."""

import inspect
import io
import time
from datetime import UTC, datetime, timedelta

import pytest

import awa
from awa.batch.kinds import KINDS
from awa.core.db import reading

METHODS = [
    name
    for name, method in inspect.getmembers(awa.Fleet, inspect.isfunction)
    if not name.startswith("_") and "filter" in inspect.signature(method).parameters
]
READING = {"count_jobs", "explain_failures", "export_jobs", "list_jobs"}
CONNECTED = [name for name in METHODS if name != "declare_rule"]


@pytest.fixture
async def call(client):
    """Call a method with a filter, and with valid values for its other parameters."""
    await client.insert_many([{}] * 2, kind="send", queue="email")
    await client.insert({}, kind="send", queue="email-eu")

    async def call(name, filter):
        values = {"op_kind": "cancel", "spec": {}, "queue": "email-eu", "priority": 1}
        values |= {"action": "hold", "name": "mail", "file": io.BytesIO(), "filter": filter}
        method = getattr(client, name)
        parameters = inspect.signature(method).parameters
        if "operation_id" in parameters:
            await client.start(roles=["maintenance"])
            tagged = await client.bulk.add_tags({"kind": "send"}, tags=["seen"])
            values["operation_id"] = (await client.bulk.wait(tagged, 60))["id"]
        required = [key for key, one in parameters.items() if one.default is one.empty]
        result = method(**{key: values[key] for key in {*required, "filter"} - {"options"}})
        return await result if inspect.isawaitable(result) else result

    return call


@pytest.mark.parametrize("name", METHODS)
async def test_search_selects_the_jobs_of_its_filter(client, call, name):
    result = await call(name, "queue:email")
    match name:
        case "declare_rule":
            assert client.declared_rules["mail"].rule.filter.given() == {"queue": "email"}
        case "explain_failures":
            assert result["verdict"] == (await call(name, {"queue": "email"}))["verdict"]
        case "list_jobs":
            assert [job.queue for job in result] == ["email", "email"]
        case _ if name in READING:
            assert result == await call(name, {"queue": "email"})
        case _:
            assert result["filter"] == {"queue": "email"}


@pytest.mark.parametrize("name", METHODS)
async def test_only_methods_that_read_jobs_accept_bare_words(call, name):
    if name in READING:
        assert await call(name, "kind:send email")
    else:
        with pytest.raises(awa.ValidationError, match=r"queue:email.*text:email"):
            await call(name, "kind:send email")


@pytest.mark.parametrize("preview", [False, True])
async def test_each_kind_refuses_bare_words(client, preview):
    for name, kind in KINDS.items():
        with pytest.raises(awa.ValidationError, match="text:email"):
            await getattr(client.bulk, name)("email", **kind.example(), preview=preview)
    assert (await client.bulk.cancel("text:email", preview=preview))["filter"] == {"text": "email"}


@pytest.fixture
def in_tokyo():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "JST-9")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.usefixtures("in_tokyo")
@pytest.mark.parametrize("name", CONNECTED)
async def test_search_has_the_warnings_of_the_command_line(call, name, caplog):
    result = await call(name, "queue:emial created:>09:00")
    text = " ".join(result["warnings"]) if name.startswith("preview") else caplog.text
    assert "09:00+09:00" in text
    assert "Did you mean 'email'?" in text


@pytest.mark.parametrize("name", ["submit_batch_operation", "create_rule", "declare_rule"])
async def test_empty_search_needs_allow_all(call, name):
    with pytest.raises(awa.ValidationError) as refused:
        await call(name, " ")
    assert "allow_all" in refused.value.hint


async def test_declared_rule_refuses_a_relative_time(call):
    with pytest.raises(awa.ValidationError, match="age:>1h"):
        await call("declare_rule", "queue:email age:>1h")


async def test_ages_are_measured_by_the_clock_of_the_database(call, monkeypatch):
    async def tomorrow(_):
        return datetime.now(UTC) + timedelta(days=1)

    monkeypatch.setattr(reading, "clock", tomorrow)
    assert (await call("preview_batch_operation", "age:>1h"))["total_matched"] == 3
