"""The values in a `frozendict` get the same care as the values in a `dict`."""

import builtins
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import date, datetime
from typing import Any
from zoneinfo import ZoneInfo

import pydantic
import pytest

import awa
from awa.core.arguments.payload import known_keys_of
from awa.testing import drain, run_job

frozendict = getattr(builtins, "frozendict", dict)
pytestmark = pytest.mark.skipif(frozendict is dict, reason="needs Python 3.15")


@dataclass
class Purge:
    account: int


class Session(pydantic.BaseModel):
    _visits: int = 0


@pytest.fixture
def offline():
    return awa.AsyncClient()


async def test_default_of_a_mapping_field_is_accepted(client):
    class Request(pydantic.BaseModel):
        headers: Mapping[str, str] = frozendict(accept="*/*")

    @dataclass
    class Fetch:
        headers: Mapping[str, str] = frozendict(accept="*/*")

    @client.task
    async def send(request: Request):
        return request.headers

    @client.task
    async def fetch(job: awa.Job[Fetch]):
        return job.args.headers

    await send.enqueue(Request())
    await client.insert(Fetch())
    assert [ran.returned for ran in await drain(client)] == [{"accept": "*/*"}] * 2


@pytest.mark.parametrize("value", [frozendict(day=date.min), frozendict({7: 20})], ids=str)
async def test_content_that_would_change_is_refused(client, value):
    @client.task
    async def store(value: Any): ...

    with pytest.raises(awa.ValidationError, match="would arrive"):
        await store.enqueue(value)


async def test_times_keep_their_zone(client):
    paris = ZoneInfo("Europe/Paris")

    @client.task
    async def plan(times: frozendict[str, datetime]):
        return times

    await plan.enqueue(frozendict(start=datetime(2030, 1, 1, tzinfo=paris)))
    (ran,) = await drain(client)
    assert (type(ran.returned), ran.returned["start"].tzinfo) == (frozendict, paris)


def test_worker_finds_unknown_fields():
    @dataclass
    class Purges:
        plain: frozendict[str, Purge]
        either: frozendict[str, Purge] | int

    purges = {"a": {"account": 1, "dry_run": True}}
    unknown = known_keys_of(Purges).unknown({"plain": purges, "either": purges}, None)
    assert unknown == ["either.a.dry_run", "plain.a.dry_run"]


async def test_signal_with_an_unknown_field_is_skipped(client):
    @client.workflow
    async def flow():
        return await awa.receive("purge", frozendict[str, Purge])

    job = await flow.enqueue()
    await client.signal(job, "purge", {"a": {"account": 1, "dry_run": True}})
    await client.signal(job, "purge", {"a": {"account": 2}})
    assert (await drain(client))[-1].returned == {"a": Purge(2)}


async def test_result_of_a_step_keeps_its_classes_under_any(offline):
    async def load() -> frozendict[str, Any]:
        return frozendict(day=date.min, purge=Purge(1))

    @offline.workflow
    async def flow():
        return await awa.step(load)

    assert (await run_job(offline, flow.draft())).returned == await load()


async def test_replay_repeats_changes_to_the_values_of_an_argument(offline):
    async def visit(state):
        state["seen"].append(1)
        state["session"]._visits += 1

    @offline.workflow
    async def flow():
        state = frozendict(seen=[], session=Session())
        await awa.step(visit, state)
        return state["seen"], state["session"]._visits

    assert (await run_job(offline, flow.draft())).returned == ([1], 1)
