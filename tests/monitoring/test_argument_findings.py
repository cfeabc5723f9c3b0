"""The doctor names the schedules whose arguments their task doesn't accept."""

import pydantic
import pytest

import awa
from awa.core.engine.inserting.task_keys import publish_keys
from awa.monitoring.diagnosing.diagnosis import examine

SCHEDULE = """
    SELECT cron_expr, every_s, timezone, missed, jitter_s, start_at, end_at, options, next_fire_at
      FROM awa.cron_jobs ORDER BY name
"""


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


async def rows(conn, query):
    return await (await conn.execute(query)).fetchall()


@pytest.mark.parametrize("when", ["0 3 * * *", "@every 90m"])
async def test_repair_removes_only_the_unknown_arguments(client, conn, follow, when):
    args = {"account": 7, "dry_run": True, "options": {"days": 3, "gone": 1}}
    options = {"queue": "slow", "priority": 4, "tags": ["a b"], "timeout": 60, "expires": 3600}
    await client.set_cron_job(
        "nightly", when, args, kind="purge", timezone="Europe/Berlin", jitter=60, **options
    )
    await client.set_cron_job("other", when, {"account": 8, "options": {}}, kind="purge")
    before = await rows(conn, SCHEDULE)
    (finding,) = await findings(conn)
    assert "options.gone" in finding.detail
    assert "account" not in str(finding.for_notice())
    assert await findings(conn, unknown_args="warn") == []
    await follow(
        finding.command,
        source="monitoring/diagnosing/argument_findings.py",
        changes=["nightly"],
        add=(),
        watching="SELECT name, args FROM awa.cron_jobs",
    )
    assert await findings(conn) == []
    assert await rows(conn, SCHEDULE) == before
    stored = await rows(conn, "SELECT args FROM awa.cron_jobs WHERE name = 'nightly'")
    assert stored == [({"account": 7, "options": {"days": 3}},)]


@pytest.mark.parametrize(
    "args",
    [{"options": {}}, {"account": 7, "options": {}, "token": "hunter2", "dry_run": True}],
    ids=["missing", "secret"],
)
async def test_command_neither_invents_a_value_nor_shows_a_secret(client, conn, args):
    await client.set_cron_job("nightly", "0 3 * * *", args, kind="purge")
    (finding,) = await findings(conn)
    assert finding.command == "awa cron show nightly"
    assert "hunter2" not in str(finding.json())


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
