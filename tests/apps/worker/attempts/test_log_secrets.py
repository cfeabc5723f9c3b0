"""What a handler logs has none of its job's hidden values, wherever it runs."""

import logging
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest
import structlog

import awa
from awa.core.query.redaction.job_secrets import JobSecrets
from awa.core.query.redaction.masking import DEFAULT_MASK
from awa.core.telemetry.log_records import hide_in_record
from awa.toolkit.cli.logs import JsonFormatter

PASSWORD = "hunter2-log"


def log_in(path: str, password: str, url: str) -> None:
    log = logging.getLogger("shop")
    handler = logging.FileHandler(path)
    handler.setFormatter(JsonFormatter())
    log.addHandler(handler)
    log.warning("calling %s", url, extra={"call": {"with": [password]}})
    with ThreadPoolExecutor(1) as pool:
        pool.submit(log.warning, "in a thread with %r", password).result()
    try:
        raise KeyError(password)
    except KeyError:
        log.exception("refused")
    log.removeHandler(handler)
    handler.close()


async def log_in_async(path: str, password: str, url: str) -> None:
    log_in(path, password, url)


async def log_in_step(path: str, password: str, url: str) -> None:
    await awa.step(log_in, path, password, url)


def assert_hidden(path):
    text = Path(path).read_text()
    assert "hunter" not in text
    assert "calling amqp://ada:•••@mq" in text
    assert "in a thread with '•••'" in text
    assert "in log_in\\n" in text
    assert "KeyError: '•••'" in text


PLACES = {
    "thread": lambda client: client.task(log_in),
    "event loop": lambda client: client.task(log_in_async),
    "workflow": lambda client: client.workflow(log_in_step),
    "process": lambda client: client.task(executor="process")(log_in),
}


async def run(client, task, path):
    await client.start([("default", 1)], roles=["worker"])
    await client.result(await task.enqueue(str(path), PASSWORD, "amqp://ada:pw@mq"), timeout=60)


@pytest.mark.parametrize("place", PLACES)
async def test_a_handler_logs_no_hidden_value(database_url, tmp_path, place):
    async with awa.AsyncClient(database_url) as client:
        await run(client, PLACES[place](client), tmp_path / "log")
    assert_hidden(tmp_path / "log")


@pytest.mark.parametrize("place", ["thread", "process"])
async def test_the_setting_decides_what_the_log_hides(database_url, tmp_path, place):
    async with awa.AsyncClient(database_url, settings=awa.Settings(masked_keys="off")) as client:
        await run(client, PLACES[place](client), tmp_path / "log")
    assert PASSWORD in (tmp_path / "log").read_text()


async def test_arguments_are_not_read_for_a_job_that_logs_nothing(database_url, monkeypatch):
    read = []
    monkeypatch.setattr(JobSecrets, "_arguments", read.append)
    async with awa.AsyncClient(database_url) as client:

        @client.task
        async def silent(password: str) -> None: ...

        await client.start([("default", 1)], roles=["worker"])
        await client.result(await silent.enqueue(PASSWORD), timeout=60)
    assert read == []


def hidden(message, args=(), problem=None):
    job = SimpleNamespace(kind="k", args=f'{{"pin": "{PASSWORD}"}}', metadata=None)
    raised = problem and (type(problem), problem, None)
    record = logging.LogRecord("shop", logging.ERROR, "", 0, message, args, raised)
    hide_in_record(record, JobSecrets(DEFAULT_MASK, job).hide)
    return record


def test_a_record_keeps_its_structure():
    assert hidden("order %d", (7,)).args == (7,)
    assert hidden({"event": "refused", "as": PASSWORD}).msg == {"event": "refused", "as": "•••"}
    assert hidden("%d", (PASSWORD,)).args == ("•••",)
    harmless = ValueError("no")
    assert hidden(PASSWORD, problem=harmless).exc_info[1] is harmless


def test_a_value_that_cannot_be_checked_is_left_out():
    class Closed(dict):
        def values(self):
            raise OSError

    assert "left out" in hidden(Closed(pin=PASSWORD)).getMessage()


def test_causes_notes_and_members_of_an_exception_are_hidden():
    member = OSError("down")
    member.__cause__ = KeyError(PASSWORD)
    member.__cause__.__context__ = member
    member.add_note(f"as {PASSWORD}")
    text = logging.Formatter().format(hidden("", problem=ExceptionGroup("all", [member])))
    assert "hunter" not in text
    for part in ("ExceptionGroup: all", "OSError: down", "KeyError: '•••'", "as •••"):
        assert part in text


@pytest.mark.parametrize("exc_info", [lambda: True, sys.exception, sys.exc_info])
def test_structlog_keeps_its_traceback(exc_info):
    formatter = structlog.stdlib.ProcessorFormatter(
        processors=[structlog.processors.format_exc_info, lambda _, __, event: event["exception"]]
    )
    try:
        raise KeyError(PASSWORD)
    except KeyError:
        record = hidden({"event": "refused", "exc_info": exc_info()})
        vars(record).update(_logger=logging.getLogger("shop"), _name="error")
        text = formatter.format(record)
    assert "in test_structlog_keeps_its_traceback" in text
    assert text.endswith("KeyError: '•••'")
