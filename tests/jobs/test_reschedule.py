"""Change the due time of one job."""

import httpx

from tests.fixtures.api import error_of
from tests.fixtures.commands import Awa
from tests.fixtures.engine import World
from tests.fixtures.pages import ORIGIN, Visitor

LATER, PAST = "2100-01-01T00:00:00Z", "2020-01-01T00:00:00Z"


async def test_job_can_be_moved_and_rescheduled_in_one_request(
    api: httpx.AsyncClient, world: World
) -> None:
    (job,) = await world.enqueue()
    path = f"/api/jobs/{job}"
    changed = (await api.patch(path, json={"queue": "slow", "run_at": LATER})).json()
    assert (changed["state"], changed["queue"], changed["run_at"]) == ("scheduled", "slow", LATER)
    assert not await world.claim(queue="slow")
    assert "to 2100-01-01 00:00 UTC by local" in (await api.get(path)).text
    assert "in the past" not in str(changed["warnings"])
    warnings = (await api.patch(path, json={"run_at": PAST})).json()["warnings"]
    assert "is in the past" in str(warnings)
    assert len(await world.claim(queue="slow")) == 1
    error_of(await api.patch(path, json={"run_at": LATER}), 409, "conflict")


def test_command_reschedules_a_job(awa: Awa) -> None:
    awa("enqueue", "--kind", "k")
    job = str(awa("--json", "job", "list").document["items"][0]["id"])
    assert awa("--json", "job", "reschedule", job, LATER).document["state"] == "scheduled"
    assert awa("job", "reschedule", job, "soon").code == 2
    refused = awa("job", "reschedule", job, PAST)
    assert refused.code == 2
    assert f"job reschedule {job} now" in refused.err
    assert awa("--json", "job", "list").document["items"][0]["state"] == "scheduled"
    assert awa("--json", "job", "reschedule", job, "now").code == 0


async def test_form_refuses_a_time_that_has_passed_and_offers_to_run_the_job_now(
    console: Visitor, world: World
) -> None:
    (job,) = await world.enqueue(run_at=await world.now(later_s=3_600))
    page = await console.get(f"/jobs/{job}")
    assert not page.says("Run it now")
    page = await console.send(page, "/reschedule", 422, run_at="yesterday 09:00")
    assert "has passed" in page.one(id="problem-run_at").text
    assert await world.state(job) == "scheduled"

    (offer,) = (form for form in page.all("form") if form.text == "Run it now")
    fields = {one.attributes["name"]: one.attributes["value"] for one in offer.all("input")}
    await console.client.post(offer.attributes["action"], data=fields, headers={"Origin": ORIGIN})
    assert await world.claim_ids() == [job]


async def test_form_takes_the_last_seconds_for_now(console: Visitor, world: World) -> None:
    (job,) = await world.enqueue(run_at=await world.now(later_s=3_600))
    page = await console.get(f"/jobs/{job}")
    await console.send(page, "/reschedule", run_at=(await world.now(later_s=-1)).isoformat())
    assert await world.claim_ids() == [job]
