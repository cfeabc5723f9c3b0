"""Every kind and every undo, on a job with each tie: what then runs is what the preview said."""

from collections import Counter
from datetime import UTC, datetime
from itertools import count

import pytest

import awa
from awa.batch import KINDS
from awa.batch.preview.preview import preview
from awa.batch.request.consequences.table import TABLE
from awa.batch.submit.undo import preview_undo
from awa.core.query.searching import search
from tests.batch.consequences.scenes import EXTRA, HOUR, SCENES, Application, Place
from tests.batch.kit import new_runner, operate, undone

QUICK = ("duplicate",)


def specs_of(op_kind, scene):
    """Return the specs to try. A kind that isn't listed gets the example of its reference."""
    return {
        "add_tags": [{"tags": ["new"]}],
        "remove_tags": [{"tags": [EXTRA]}],
        "dedupe": [{"per": "arg:n", "keep": keep} for keep in ("oldest", "newest")],
        "edit_args": [{"set": {"more": 1}}, {"remove": ["label"]}],
        "move_queue": [{"queue": "elsewhere"}],
        "rerun": [{}, {"queue": "elsewhere"}, {"from_step": "record"}],
        "reschedule": [{"run_at": (datetime.now(UTC) + 2 * HOUR).isoformat()}],
        "retry": [{}, {"queue": "elsewhere", "priority": 4}],
        "retry_from_dlq": [{}, {"queue": "elsewhere"}],
        "set_kind": [{"kind": f"{scene.kind}_v2"}],
    }.get(op_kind, [KINDS[op_kind].example()])


def states_of(kind):
    """Return the states of a scene in which a kind changes jobs."""
    if kind.source.letters:
        return {"letter"}
    return {"waiting" if state == "available" else str(state) for state in kind.eligible}


def places_of(scene):
    numbers = count(1)
    return [
        Place(next(numbers), name, spec, state, is_undone)
        for name, kind in KINDS.items()
        for spec in specs_of(name, scene)
        for state in scene.states
        if state in states_of(kind)
        for is_undone in ((False, True) if kind.undoable else (False,))
    ]


async def stage(app, scene, places):
    """Bring the job of each place into its state."""
    ran = [place for place in places if place.state in ("failed", "letter", "completed")]
    app.failing = {place.n for place in ran if place.state != "completed"}
    await scene.enqueue(app, ran)
    await app.run()
    app.failing = set()
    if letters := [place.job for place in ran if place.state == "letter"]:
        await operate(app.conn, app.runner, "move_to_dlq", {}, {"ids": letters})
    for place in places:
        if place.op_kind == "dedupe" and place.state == "waiting":
            twin = {"n": place.n, "label": "twin"}
            place.twin = (await app.client.insert(twin, kind=scene.kind, tags=place.tags)).id
    await scene.enqueue(app, [place for place in places if place not in ran])
    await scene.cancel(app, [place for place in places if place.state == "cancelled"])
    await scene.before_change(app, places)
    for place in places:
        place.earlier_runs = len(app.runs_of(place))


def check_skips(place, seen, operation):
    """The preview has predicted each job that wasn't changed, and its reason."""
    predicted = Counter()
    for consequence in seen["consequences"]:
        if consequence["skip_reason"] not in (None, "no_longer_duplicate"):  # which get no item
            predicted[consequence["skip_reason"]] += consequence["jobs"]
    totals = operation["totals"]
    reasons = Counter(totals.get("skipped", {})) + Counter(totals.get("errored", {}))
    del reasons["noop"]
    assert (reasons, reasons.total()) == (predicted, seen["skipped"]), place


async def check_searches(app, place, jobs, seen):
    """Each warning has its count and a term that leaves its jobs out. Skipped jobs can be selected."""
    for consequence in seen["consequences"]:
        assert str(consequence["jobs"]) in consequence["text"]
        assert any(text.startswith(consequence["text"]) for text in seen["warnings"])
        if term := consequence["without"] or consequence["only"]:
            narrowed = jobs | search.parse(term, now=datetime.now(UTC)).filter.to_json()
            again = await preview(app.conn, place.op_kind, narrowed, place.spec)
            assert consequence["text"] not in [other["text"] for other in again["consequences"]]


async def change(app, scene, place):
    jobs = {"tag": place.tags[0], "kind_prefix": scene.kind}
    if place.state == "cancelled" and not isinstance(scene, SCENES["cancelled"]):
        jobs["state"] = "cancelled"  # so that a retry doesn't skip the job
    seen = await preview(app.conn, place.op_kind, jobs, place.spec)
    await check_searches(app, place, jobs, seen)
    operation = await operate(app.conn, app.runner, place.op_kind, place.spec, jobs)
    check_skips(place, seen, operation)
    place.previews.append(seen)
    return operation


async def is_harmed(app, scene, place):
    if place.op_kind != "dedupe":
        return await scene.is_harmed(app, place)
    needed = scene.dedupe_must_keep
    return needed is not None and await app.is_stopped(getattr(place, needed))


def test_every_tie_has_a_scene():
    # Halting jobs are the failed ones of the scene "sequential".
    assert SCENES.keys() == {*TABLE, "untied"} - {"halting"}


@pytest.mark.parametrize(
    "tie", [pytest.param(tie, marks=[] if tie in QUICK else [pytest.mark.long]) for tie in SCENES]
)
async def test_no_job_is_harmed_unless_the_preview_has_said_so(tie, database_url, conn):
    scene = SCENES[tie]()
    places = places_of(scene)
    async with awa.AsyncClient(database_url) as client:
        app = Application(client, conn, await new_runner(conn, client.pool))
        await stage(app, scene, places)
        operations = [await change(app, scene, place) for place in places]
        await scene.before_undo(app, [place for place in places if place.is_undone])
        for place, operation in zip(places, operations, strict=True):
            if place.is_undone and operation["processed"]:
                place.previews.append(seen := await preview_undo(conn, operation["id"]))
                undo = await undone(conn, app.runner, operation)
                assert undo["processed"] == seen["total_matched"] - seen["skipped"], place
        await app.run()
        harmed = [place for place in places if await is_harmed(app, scene, place)]

    def warnings(place):
        said = [each for seen in place.previews for each in seen["consequences"]]
        texts = (text for seen in place.previews for text in seen["warnings"])
        names_steps = any(text.startswith("Steps that run again") for text in texts)
        ties = {each["tie"] for each in said if not each["skip_reason"]}
        return ties | {"started"} if names_steps else ties

    silent = [(p.op_kind, p.spec, p.state, p.is_undone) for p in harmed if tie not in warnings(p)]
    assert silent == []
    if tie == "untied":
        assert set().union(*map(warnings, places)) == {"duplicate"}
    elif tie in ("cancelled", "duplicate", "labelled"):
        assert harmed == []
    elif tie != "unique":
        assert harmed, "the scene shows nothing"
