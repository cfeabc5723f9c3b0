"""Mistakes in the application's logging and validation don't stop a worker."""

import asyncio
import io
import logging
import sys
from typing import Any

import pydantic
import pytest

import awa


async def fail_two_jobs(client: awa.AsyncClient, args: type[Any] = dict) -> None:
    """Run two failing jobs, one after the other, and wait for their hooks."""
    ended: asyncio.Queue[awa.JobEvent] = asyncio.Queue()
    client.on("failed")(ended.put)

    @client.task(args, kind="mail")
    async def mail(job: awa.Job[Any]) -> None:
        raise ConnectionError("refused.")

    await client.start(["default"], roles=["worker"])
    for _ in range(2):
        job: awa.Job[Any] = await client.insert({}, kind="mail", max_attempts=1)
        assert (await asyncio.wait_for(ended.get(), 20)).job.id == job.id


async def test_message_goes_to_stderr_if_a_log_handler_fails(
    client: awa.AsyncClient, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    class Webhook(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            raise OSError("100% down")

    monkeypatch.setattr(logging.getLogger("awa"), "handlers", [Webhook(logging.ERROR)])
    await fail_two_jobs(client)
    first, _ = capsys.readouterr().err.splitlines()
    assert "(permanently): ConnectionError: refused. To run it again" in first
    assert first.endswith("logging failed with OSError: 100% down)")


async def test_failure_is_logged_if_the_record_factory_sets_the_same_field(
    client: awa.AsyncClient, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    def factory(*args: Any, **options: Any) -> logging.LogRecord:
        record = logging.LogRecord(*args, **options)
        record.job_id = "-"
        return record

    monkeypatch.setattr(logging, "_logRecordFactory", factory)
    await fail_two_jobs(client)
    errors = [one for one in caplog.records if one.levelname == "ERROR"]
    assert [(vars(one)["job_id"], one.module) for one in errors] == [
        (1, "failures"),
        (2, "failures"),
    ]


async def test_hook_is_called_if_a_validator_exits(client: awa.AsyncClient) -> None:
    class Mail(pydantic.BaseModel):
        @pydantic.model_validator(mode="after")
        def check(self) -> Any:
            sys.exit("no key")

    await fail_two_jobs(client, Mail)


async def test_failure_is_logged_if_logging_is_configured_after_the_start(
    client: awa.AsyncClient, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    def disable(event: awa.JobEvent) -> None:
        monkeypatch.setattr(logging.getLogger("awa.worker"), "disabled", True)  # as dictConfig does

    client.on("failed")(disable)
    await fail_two_jobs(client)
    assert caplog.text.count("failed in attempt 1 of 1") == 2


async def test_worker_continues_if_stderr_is_closed(
    client: awa.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    closed = io.StringIO()
    closed.close()
    monkeypatch.setattr(sys, "stderr", closed)
    monkeypatch.setattr(logging.getLogger("awa"), "handlers", [logging.StreamHandler(closed)])
    await fail_two_jobs(client)
