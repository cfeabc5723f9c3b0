"""The doctor names the schedules whose arguments their task doesn't accept."""

import pydantic
import pytest

import awa
from awa.core.engine.inserting.task_keys import publish_keys
from awa.monitoring.diagnosing.diagnosis import examine


class Options(pydantic.BaseModel):
    days: int = 30

    @pydantic.computed_field
    def weeks(self) -> int:
        return self.days // 7


def purge(account: int, options: Options, token: str = "") -> None: ...


async def findings(conn, **client_options):
    worker = awa.AsyncClient(**client_options)
    worker.task(purge)
    await publish_keys(conn, worker.tasks.published())
    return [one for one in await examine(conn) if one.code == "schedule_arguments"]


@pytest.mark.parametrize(
    ("args", "reason"),
    [
        ({"options": {}}, "the parameter account is missing"),
        ({"account": 7, "options": {"gone": "hunter2"}}, "the argument options.gone is unknown"),
    ],
    ids=["missing", "unknown"],
)
async def test_finding_states_the_misfit_and_changes_no_argument(client, conn, args, reason):
    await client.set_cron_job("nightly", "0 3 * * *", args, kind="purge")
    (finding,) = await findings(conn)
    assert (finding.command, reason in finding.detail) == ("awa cron show nightly", True)
    assert "hunter2" not in str(finding.json())
    assert bool(await findings(conn, unknown_args="warn")) is ("missing" in reason)


async def test_fields_that_a_worker_drops_are_not_reported(client, conn):
    class NewOptions(Options):
        dry_run: bool = False

    class Purge(pydantic.BaseModel):
        account: int
        options: NewOptions

    await client.set_cron_job("nightly", "0 3 * * *", Purge(account=7, options=NewOptions()))
    assert await findings(conn) == []


async def test_only_arguments_that_make_jobs_wait_are_reported(client, conn):
    class Event(pydantic.BaseModel, extra="ignore"):
        name: str

    @client.task(kind="purge")
    def former(account: int, options: Options, verbose: bool = False) -> None: ...

    worker = awa.AsyncClient()
    worker.task(Event)(lambda job: None)
    await publish_keys(conn, worker.tasks.published())
    await client.set_cron_job("ignored", "@daily", {"name": "a", "more": 1}, kind="event")
    await client.set_cron_job("filled", "@daily", former.draft(7, Options()))
    await client.set_cron_job("passed", "@daily", former.draft(7, Options(), verbose=False))
    assert [finding.subject for finding in await findings(conn)] == ["passed"]
