"""Reruns, rules and erasures know the copies that a rerun has made."""

import pytest

from awa.batch.preview.preview import preview
from awa.batch.request import remains
from awa.batch.run import erase_last_phase
from tests.batch.kinds.states import end
from tests.batch.kit import WORK, add_jobs, operate, value
from tests.rules import kit as rules


@pytest.fixture
async def family(conn, runner):
    """A completed job, its copy, and the copy of that copy."""
    ids = await add_jobs(conn, 1)
    await end(conn, "default", "completed")
    for _ in range(2):
        await operate(conn, runner, "rerun", {}, {"ids": ids[-1:]})
        await end(conn, "default", "completed")
        ids.append(await value(conn, "SELECT max(id) FROM awa.jobs"))
    return ids


async def test_second_rerun_suggests_to_leave_out_the_copies(conn, family):
    (warning,) = (await preview(conn, "rerun", WORK, {}))["consequences"]
    assert (warning["jobs"], warning["without"]) == (2, "-is:copy")
    seen = await preview(conn, "rerun", WORK | {"ties_none": ["copy"]}, {})
    assert ([job["id"] for job in seen["sample"]], seen["consequences"]) == (family[:1], [])


async def test_retry_of_a_copy_has_no_warning(conn, runner, family):
    await operate(conn, runner, "rerun", {}, {"ids": family[:1]})
    await end(conn, "default", "failed")
    seen = await preview(conn, "retry", WORK, {})
    assert (seen["total_matched"], seen["consequences"]) == (1, [])


async def test_rule_holds_only_the_copies(world, conn, runner, family):
    await rules.create(world, "hold", ties=["copy"])
    await operate(conn, runner, "rerun", {}, {"ids": family})
    others = await add_jobs(conn, 1)
    assert await rules.take_ids(world) == others


@pytest.mark.parametrize(
    ("erased", "copies"), [([0], [1, 2]), ([0, 1], [2]), ([0, 2], [1]), ([2], []), ([0, 1, 2], [])]
)
async def test_erasure_names_the_jobs_that_keep_its_data(
    conn, runner, family, monkeypatch, *, erased, copies
):
    monkeypatch.setattr(erase_last_phase, "COPIES_PAGE_JOBS", 1)
    ids, names = [family[at] for at in erased], [str(family[at]) for at in copies]
    left = ", ".join(str(job_id) for job_id in family if job_id not in ids)
    warnings = (await preview(conn, "erase", {"ids": ids}, {}))["warnings"]
    named = [text.rpartition(": ")[2] for text in warnings if "rerun" in text]
    assert named == ([f"{left}."] if left else [])
    done = await operate(conn, runner, "erase", {}, {"ids": ids})
    assert done["remains"] == ({"copy": {"count": len(names), "names": names}} if names else None)
    assert any(", ".join(names) in text for text in remains.sentences(done)) == bool(names)
