"""An old worker gets a job with an argument that only the new release knows."""

from dataclasses import dataclass
from datetime import UTC, datetime

import pydantic
import pytest

import awa
from awa.core.db.reading import run_query
from awa.core.engine.maintaining import maintenance_tasks
from awa.monitoring.diagnosing.queue_findings import about_unknown_kinds
from awa.testing import drain
from tests.fixtures.waiting import eventually


@dataclass
class Purge:
    account: int


class PurgeModel(pydantic.BaseModel):
    number: int = pydantic.Field(alias="account")


async def as_function(account: int) -> None: ...
async def as_dataclass(job: awa.Job[Purge]) -> None: ...
async def as_model(job: awa.Job[PurgeModel]) -> None: ...


@pytest.mark.parametrize("handler", [as_function, as_dataclass, as_model])
@pytest.mark.parametrize(("choice", "state"), [("warn", "completed"), ("wait", "scheduled")])
async def test_each_unknown_argument_is_logged_once(database_url, caplog, handler, choice, state):
    async with awa.AsyncClient(database_url, unknown_args=choice) as client:
        added = [{}, {"dry_run": True}, {"dry_run": True}, {"note": "long" * 500}]
        await client.insert_many([{"account": 7} | more for more in added], kind="purge")
        client.task(handler, kind="purge")
        ran = await drain(client, now=datetime.now(UTC))
    assert [attempt.job.state for attempt in ran] == ["completed", state, state, state]
    first, second = (message for message in caplog.messages if "the argument" in message)
    assert "'dry_run'" in first
    assert "'note'" in second


async def test_waiting_job_runs_when_a_newer_worker_starts(database_url, conn, monkeypatch):
    monkeypatch.setattr("awa.apps.worker.attempts.unknown_kinds.DELAY_MIN_S", 300)
    async with awa.AsyncClient(database_url) as old, awa.AsyncClient(database_url) as new:
        old.task(as_function, kind="purge", unknown_args="wait")

        @new.task(max_attempts=1)
        async def purge(customer: int) -> int:
            return customer

        job = await purge.enqueue(7)
        await old.start(["default"], roles=["worker"])
        rows = await eventually(lambda: run_query(conn, maintenance_tasks.unknown_kinds_query()))
        assert await maintenance_tasks.promote_known(conn) == 0
        (finding,) = about_unknown_kinds(rows, datetime.now(UTC))
        assert finding.command.endswith("--remove=customer")
        await old.shutdown()
        await new.start(["default"], roles=["worker"])
        assert (await new.wait_job(job)).result == 7


def test_misspelt_choice_is_refused():
    with pytest.raises(awa.ValidationError, match="unknown_args"):
        awa.AsyncClient(unknown_args="fail")
