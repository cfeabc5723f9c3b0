"""Change the due time of one job."""

import httpx

from tests.fixtures.api import error_of
from tests.fixtures.commands import Awa
from tests.fixtures.engine import World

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
    await api.patch(path, json={"run_at": PAST})
    assert len(await world.claim(queue="slow")) == 1
    error_of(await api.patch(path, json={"run_at": LATER}), 409, "conflict")


def test_command_reschedules_a_job(awa: Awa) -> None:
    awa("enqueue", "--kind", "k")
    job = str(awa("--json", "job", "list").document["items"][0]["id"])
    assert awa("--json", "job", "reschedule", job, LATER).document["state"] == "scheduled"
    assert awa("job", "reschedule", job, "soon").code == 2
