"""Neither the log nor a refusal repeats a large text."""

import logging

import pytest

import awa
from awa.core.logs import Log
from awa.toolkit.cli.logs import JsonFormatter

LARGE = "start " + "x" * 1_000_000 + " end"


def caused():
    error = ValueError("short")
    error.__cause__ = OSError(LARGE)
    return error


def with_note():
    error = ValueError("short")
    error.add_note(LARGE)
    return error


@pytest.mark.parametrize("formatter", [logging.Formatter(), JsonFormatter()])
@pytest.mark.parametrize(
    "error",
    [ValueError(LARGE), caused(), with_note(), ExceptionGroup("all", [caused()])],
    ids=["plain", "cause", "note", "group"],
)
def test_log_keeps_the_start_and_the_end_of_a_large_error(caplog, formatter, error):
    Log("awa.worker").error("failed: %s", error, exc_info=error)
    text = formatter.format(*caplog.records)
    assert len(text) < 35_000
    assert all(part in text for part in ("ValueError", "start x", "left out", "x end"))


def test_handlers_get_an_ordinary_exception_itself(caplog):
    Log("awa.worker").error("failed", exc_info=(error := ValueError("short")))
    assert caplog.records[0].exc_info[1] is error


@pytest.mark.parametrize("option", ["queue", "kind", "priority", "tags", "delay", "run_at"])
async def test_refusal_of_a_large_option_is_short(client, option):
    with pytest.raises(awa.ValidationError) as raised:
        await client.insert({}, **{"kind": "k", option: LARGE})
    assert len(f"{raised.value} {raised.value!r} {raised.value.fields}") < 20_000


@pytest.mark.parametrize(
    "words", [["job", "show"], ["job", "list", "--limit"], ["job", "list", "--state"], ["job"]]
)
@pytest.mark.parametrize("form", [[], ["--json"]])
def test_refusal_of_a_large_argument_is_short(awa, words, form):
    ran = awa(*form, *words, "x" * 100_000)
    assert ran.code != 0
    assert len(ran.err) < 10_000
