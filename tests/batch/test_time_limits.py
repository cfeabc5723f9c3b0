"""A search or a preview whose time limit expires gives the same answer, or says what is unknown."""

import math
from functools import partial

import pytest

from awa.batch.kinds.cancel import Cancel
from awa.batch.preview.counting import left_out
from awa.batch.preview.outline import outline
from awa.batch.preview.preview import preview
from awa.batch.request import approval, consequence_counts, time_limits
from awa.batch.request.candidates import matching
from awa.batch.submit.submit import submit
from awa.core.checks import JOB_ID_MAX
from awa.core.db import reading, run
from awa.core.errors import TooSlow, ValidationError
from awa.core.query.advising import history, listed_jobs, near_matches, remarks
from awa.core.query.filter import JobFilter
from awa.core.query.finding.walk import next_range
from awa.jobs.listing import jobs_for_reader
from awa.toolkit.cli.session import connections
from tests.batch.kit import add_jobs, claim_jobs, operate, value
from tests.fixtures.expiry import CANCELLED, expire


def listing(*values):
    return {"args_in": {"path": "n", "values": list(values)}}


def list_command(conn, *values, limit=20):
    return jobs_for_reader(conn, JobFilter.parse(listing(*values)), limit=limit, before_id=None)


async def expire_after_first_range(conn, places, below_id, rows):
    if below_id < JOB_ID_MAX:
        await run.rows_of(conn, CANCELLED)
    return await next_range(conn, places, below_id, rows)


@pytest.fixture
async def old_job(conn, monkeypatch):
    """Add a running job with 4321, which searches with a time limit don't reach, and newer jobs."""
    for n in 4321, "43-21", "new":
        await add_jobs(conn, 1, args={"n": n})
    await claim_jobs(conn, "default", 1)
    oldest = await value(conn, "SELECT min(id) FROM awa.jobs")
    walk = listed_jobs._Search._walk

    async def only_newest(self, job_filter, prefilter, max_ms):
        with monkeypatch.context() as patch:
            if not math.isinf(max_ms):
                patch.setattr(listed_jobs, "next_range", expire_after_first_range)
            return await walk(self, job_filter, prefilter, max_ms)

    monkeypatch.setattr(listed_jobs, "RANGE_FIRST_ROWS", 2)
    monkeypatch.setattr(listed_jobs._Search, "_walk", only_newest)
    return oldest


async def test_old_job_is_found_although_a_newer_one_has_a_similar_value(conn, old_job):
    listed = await list_command(conn, 4321)
    assert ([job.id for job in listed.jobs], listed.warnings) == ([old_job], [])
    assert (await list_command(conn, 4321, "new", limit=1)).warnings == []
    assert (await near_matches.for_export(conn, JobFilter.parse(listing(4321)))).missing == []
    assert (await submit(conn, "cancel", listing(4321), {}))["state"] == "pending"
    seen = await preview(conn, "set_priority", listing(4321), {"priority": 1})
    assert (seen["unmatched"]["no_job"], seen["ineligible"]) == ([], {"running": 1})
    assert "matches no job" not in str(seen["warnings"])


@pytest.mark.usefixtures("old_job")
async def test_near_match_among_the_newest_jobs_still_stops_a_list(conn):
    for call in preview, submit:
        with pytest.raises(ValidationError, match="jobs have “new”"):
            await call(conn, "cancel", listing("NEW"), {})
    with pytest.raises(ValidationError, match="jobs have “new”"):
        await list_command(conn, "NEW")


@pytest.mark.usefixtures("old_job")
async def test_unfinished_search_for_a_value_says_so(conn, api):
    operation = await submit(conn, "cancel", listing("none"), {})
    assert "Not all jobs were searched" in operation["warnings"][0]
    page = await api.get("/api/jobs", params={"q": "arg:n=4321 state:available"})
    assert "is unfinished" in page.json()["warnings"][0]


@pytest.mark.usefixtures("old_job")
async def test_unfinished_search_for_near_matches_says_so(conn, monkeypatch):
    exact = listed_jobs._Search.exact
    monkeypatch.setattr(listed_jobs._Search, "exact", lambda self, _: exact(self, math.inf))
    assert near_matches.UNFINISHED in (await list_command(conn, "none")).warnings
    for call in preview, submit:
        result = await call(conn, "cancel", listing("none"), {})
        assert near_matches.UNFINISHED in result["warnings"]
        with pytest.raises(TooSlow):
            await call(conn, "cancel", listing("none") | {"near_matches": "accept"}, {})


async def test_value_that_was_found_is_not_searched_again(conn, client, api, console, monkeypatch):
    await add_jobs(conn, 1, args={"n": 7})
    monkeypatch.setattr(listed_jobs, "next_range", lambda *_: pytest.fail("searched again"))
    assert len((await list_command(conn, 7, limit=1)).jobs) == 1
    assert len(await client.list_jobs("arg:n=7")) == 1
    assert len((await api.get("/api/jobs", params={"q": "arg:n=7"})).json()["items"]) == 1
    assert (await console.get("/jobs", q="arg:n=7")).says("1 job")
    assert (await preview(conn, "cancel", listing(7), {}))["total_matched"] == 1


@pytest.fixture
async def each_state(world):
    await world.enqueue(10, kind="work")
    await world.finish(await world.claim(1), "completed")
    await world.finish(await world.claim(2), "failed")
    await world.claim(3)


@pytest.fixture
def nothing_is_quick(monkeypatch):
    if_quick = time_limits.each_if_quick
    monkeypatch.setattr(
        left_out,
        "each_if_quick",
        lambda conn, reads: if_quick(
            conn, [partial(run.rows_of, conn, CANCELLED, {})] * len(reads)
        ),
    )


@pytest.mark.usefixtures("each_state", "nothing_is_quick")
async def test_preview_always_counts_running_jobs_and_names_the_uncounted_states(conn):
    seen = await preview(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    assert seen["ineligible"]["running"] == 3
    running, uncounted = (note.text for note in outline(seen).left_out)
    assert "3 running" in running
    assert uncounted.startswith("Not counted: any cancelled, completed, failed or waiting_external")
    assert (await preview(conn, "cancel", {"tag": "none"}, {}))["ineligible"] is None


@pytest.mark.usefixtures("each_state", "nothing_is_quick")
async def test_preview_of_a_misspelt_name_leaves_nothing_out(conn, monkeypatch):
    for job_filter in {"kind": "wrok"}, {"queues": ["mial", "defualt"]}:
        seen = await preview(conn, "cancel", job_filter, {})
        assert (seen["ineligible"], outline(seen).left_out) == ({}, [])
    for job_filter in {"kinds": ["wrok", "work"]}, {"exclude": [{"kind": "other"}]}:
        assert outline(await preview(conn, "cancel", job_filter, {})).has_uncounted
    expire(monkeypatch, "advising/unknown_kinds")
    assert outline(await preview(conn, "cancel", {"kind": "wrok"}, {})).has_uncounted


@pytest.mark.usefixtures("each_state")
async def test_preview_counts_completed_jobs_unless_the_history_is_long(conn, monkeypatch):
    seen = await preview(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    assert seen["ineligible"] == {"completed": 1, "failed": 2, "running": 3}
    assert not outline(seen).has_uncounted
    monkeypatch.setattr(left_out, "HISTORY_MAX_ROWS", 5)
    seen = await preview(conn, "set_priority", {"kind": "work"}, {"priority": 1})
    assert seen["ineligible"] == {"failed": 2, "running": 3}
    assert outline(seen).left_out[-1].text.startswith("Not counted: any completed jobs")
    assert seen["uncounted_states"] == ["completed"]


@pytest.mark.usefixtures("nothing_is_quick")
async def test_preview_of_a_fleet_adds_up_what_was_counted(two):
    databases = connections(two.urls)
    async with databases["eu"]() as conn:
        await add_jobs(conn, 3)
        await claim_jobs(conn, "default", 2)
    seen = await preview(databases, "set_priority", {"kind": "work"}, {"priority": 1})
    assert (seen["ineligible"], len(outline(seen).left_out)) == ({"running": 2}, 2)


async def test_short_limit_of_a_preview_does_not_reach_later_statements(conn):
    async with conn.transaction():
        assert await time_limits.rows_if_quick(conn, partial(run.rows, conn, "db/now"))
        assert await value(conn, "SHOW statement_timeout") == "0"


@pytest.mark.parametrize(
    ("statement", "job_filter", "spec"),
    [
        ("unknown_queues", {"queue": "mial"}, {}),
        ("unknown_queues", {}, {"queue": "mial"}),
        ("unknown_kinds", {"kind": "wrok"}, {}),
        ("unknown_ids", {"ids": [77]}, {}),
        ("unused_tags", {"tags_none": ["vip"]}, {}),
        ("any_job", {"is_workflow": False}, {}),
    ],
)
async def test_unfinished_check_of_a_name_says_so(conn, monkeypatch, statement, job_filter, spec):
    expire(monkeypatch, f"advising/{statement}")
    (remark,) = await remarks.about(conn, job_filter, spec)
    assert "took too long" in remark


async def test_slow_read_keeps_the_results_of_the_other_quick_reads(conn):
    slow = partial(run.rows_of, conn, CANCELLED, {})
    limit = partial(run.rows_of, conn, "SHOW statement_timeout")
    limited = [{"statement_timeout": "1h"}]
    results = await time_limits.each_if_quick(conn, [limit, slow, limit], 3_600_000)
    assert results == [limited, None, limited]
    assert await value(conn, "SHOW statement_timeout") == "0"


async def test_unfinished_checks_call_no_queue_new_and_no_argument_unknown(conn, monkeypatch):
    expire(monkeypatch, "advising/unknown_queues", "advising/unknown_argument")
    assert "took too long" in (await remarks.about_setting(conn, "mial"))[0]
    assert "No job has" not in str(await remarks.about(conn, listing(1)))


async def test_empty_search_says_that_other_states_were_not_counted(conn, monkeypatch):
    expire(monkeypatch, "advising/states")
    (hint,) = await history.other_states(conn, JobFilter.parse({"kind": "a", "state": "failed"}))
    assert "weren't counted" in hint


@pytest.mark.parametrize(
    ("statement", "path"),
    [
        ("counting/preview_ineligible", "/operations/new?q=kind:work&op_kind=retry&check=1"),
        ("counting/preview_ineligible", "/rules/new?q=kind:work&action=hold&check=1"),
        ("query/count_running", "/operations/new?q=kind:work"),
        ("query/count_running", "/jobs?q=kind:work"),
        ("query/list_jobs", "/jobs?q=kind:work"),
        ("jobs/sorted", "/jobs?q=kind:work&sort=queue"),
        ("causes/groups", "/jobs?q=kind:work&by=queue"),
    ],
)
async def test_page_says_what_took_too_long(conn, console, monkeypatch, statement, path):
    await add_jobs(conn, 3)
    expire(monkeypatch, statement)
    text = (await console.client.get(path)).text
    assert "takes too long" in text or "would take longer" in text
    assert "No job matches" not in text


async def test_unfinished_check_for_cancelling_rules_asks_for_an_approval(conn, monkeypatch):
    await add_jobs(conn, 1)
    await approval.set_policy(conn, kinds=["cancel"])
    monkeypatch.setattr(consequence_counts, "stopped", lambda *_: run.rows_of(conn, CANCELLED))
    seen = await preview(conn, "move_queue", {"kind": "work"}, {"queue": "slow"})
    assert "no time to check" in seen["warnings"][-1]


async def test_operation_page_says_that_its_jobs_were_not_counted(
    conn, console, runner, monkeypatch
):
    await add_jobs(conn, 1)
    done = await operate(conn, runner, "move_queue", {"queue": "slow"}, {"kind": "work"})
    expire(monkeypatch, "records/since")
    assert (await console.get(f"/operations/{done['id']}", part="since")).says("would take longer")


@pytest.mark.parametrize(
    "begin",
    [
        lambda conn: reading.bounded(conn, "searching", "try again", max_ms=0),
        lambda conn: matching(Cancel(), JobFilter()).reading(conn, 0, "nothing was changed"),
        reading.omitting_large,
    ],
    ids=["count", "preview", "list"],
)
async def test_server_watches_for_the_end_of_a_searching_client(conn, begin):
    async with begin(conn):
        assert await value(conn, "SHOW client_connection_check_interval") == "1s"
    assert await value(conn, "SHOW client_connection_check_interval") == "0"
