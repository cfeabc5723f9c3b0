"""An old worker gets a job with an argument that only the new release knows."""

from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from typing import TypedDict

import pydantic
import pytest

import awa
from awa.core.db.reading import run_query
from awa.core.engine.maintaining import maintenance_tasks
from awa.testing import drain
from tests.fixtures.waiting import eventually


@dataclass
class Purge:
    account: int


class PurgeModel(pydantic.BaseModel):
    number: int = pydantic.Field(alias="account")


class PurgeDict(TypedDict):
    account: int


async def as_dict(job: awa.Job[PurgeDict]) -> None: ...
async def as_function(account: int) -> None: ...
async def as_dataclass(job: awa.Job[Purge]) -> None: ...
async def as_model(job: awa.Job[PurgeModel]) -> None: ...


@pytest.mark.parametrize("handler", [as_function, as_dataclass, as_model, as_dict])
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
        old.task(as_function, kind="purge")

        @new.task(max_attempts=1)
        async def purge(customer: int) -> int:
            return customer

        job = await purge.enqueue(7)
        await old.start(["default"], roles=["worker"])
        await eventually(lambda: run_query(conn, maintenance_tasks.unknown_kinds_query()))
        assert await maintenance_tasks.promote_known(conn) == 0
        await old.shutdown()
        await new.start(["default"], roles=["worker"])
        assert (await new.wait_job(job)).result == 7


class Options(pydantic.BaseModel):
    days: int = 30


class NewOptions(Options):
    dry_run: bool = pydantic.Field(False, alias="dryRun")
    spared: list[int] = pydantic.Field(default_factory=list)


def with_spared() -> NewOptions:
    options = NewOptions()
    options.spared.append(7)
    return options


@pytest.mark.parametrize("form", ["object", "field", "parameter"])
async def test_job_waits_only_for_the_fields_that_its_caller_has_set(client, database_url, form):
    many = [NewOptions(), NewOptions(days=1), NewOptions(dryRun=False), with_spared()]
    path = "" if form == "object" else "options.0."

    async def old_purge(options: list[Options]) -> None: ...
    async def new_purge(options: list[NewOptions]) -> None: ...

    async with awa.AsyncClient(database_url) as new:
        if form == "parameter":
            client.task(old_purge, kind="purge")
            task = new.task(new_purge, kind="purge")
            many = [task.draft([options]) for options in many]
        elif form == "field":
            old_class = pydantic.create_model("Purge", options=(list[Options], ...))
            new_class = pydantic.create_model("Purge", options=(list[NewOptions], ...))
            client.task(old_class)(lambda job: None)
            many = [new_class(options=[options]) for options in many]
        else:
            client.task(Options, kind="purge")(lambda job: None)
        jobs = await new.insert_many(many[::3], kind="purge")
        jobs += await new.insert_many(many[1:3], kind="purge")
    await drain(client, now=datetime.now(UTC))
    jobs = [await client.get_job(job.id) for job in jobs]
    assert [job.state for job in jobs] == ["completed", "scheduled"] * 2
    waits_for = [job.errors[-1]["arguments"] for job in jobs[1::2]]
    assert waits_for == [[f"{path}spared"], [f"{path}dryRun"]]


@dataclass
class Derived:
    account: int

    def __post_init__(self):
        self.name = f"account {self.account}"

    @cached_property
    def double(self):
        return 2 * self.account


class Tagged(Options):
    @pydantic.model_serializer(mode="wrap")
    def add_version(self, write):
        return write(self) | {"version": 1}


async def test_keys_that_a_class_adds_itself_are_known(client):
    @client.task
    async def purge(options: Tagged) -> None: ...

    client.task(Derived)(lambda job: None)
    client.task(Tagged)(lambda job: None)
    derived = Derived(7)
    assert derived.double == 14
    await client.insert_many([derived, Tagged(days=1), purge.draft(Tagged(days=1))])
    assert [ran.outcome for ran in await drain(client, now=datetime.now(UTC))] == ["completed"] * 3


async def test_class_that_forbids_other_fields_waits_only_for_passed_ones(client, database_url):
    class Strict(Options, extra="forbid"): ...

    client.task(Strict, kind="purge")(lambda job: None)
    async with awa.AsyncClient(database_url) as new:
        await new.insert_many([NewOptions(), NewOptions(dryRun=False)], kind="purge")
    ran = await drain(client, now=datetime.now(UTC))
    assert [attempt.outcome for attempt in ran] == ["completed", "snoozed"]


async def test_repaired_job_starts_at_once(client, conn, monkeypatch):
    monkeypatch.setattr("awa.apps.worker.attempts.unknown_kinds.DELAY_MIN_S", 300)
    job = await client.insert({"account": 7, "gone": 1}, kind="purge")
    client.task(as_function, kind="purge")
    await client.start(["default"])
    await eventually(lambda: run_query(conn, maintenance_tasks.unknown_kinds_query()))
    await client.edit_job_args(job.id, remove=["gone"])
    assert await run_query(conn, maintenance_tasks.unknown_kinds_query()) == []
    assert (await client.wait_job(job, 20)).state == "completed"


def test_misspelt_choice_is_refused():
    with pytest.raises(awa.ValidationError, match="unknown_args"):
        awa.AsyncClient(unknown_args="fail")
