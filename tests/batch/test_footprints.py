"""Which operations can disturb or feed others, judged by their kinds and filters."""

import re
from dataclasses import replace

import pytest

from awa.batch.kinds import KINDS
from awa.batch.request.footprint import Footprint
from awa.batch.request.plan import ParsedOperation
from awa.core.query.fields import FIELDS
from tests.batch.kinds.states import jobs_in_every_state
from tests.batch.kit import add_jobs, operate, rows, undone

SPECS = {name: kind.example() for name, kind in KINDS.items()}
X, A = {"kind": "x"}, {"queue": "a"}
BEFORE_JUNE = "2026-06-01T00:00:00Z"


def footprint(kind, where, spec=None):
    if kind.startswith("undo "):
        return footprint(kind.removeprefix("undo "), where, spec).undone()
    return Footprint.of(ParsedOperation.parse(kind, where, SPECS[kind] if spec is None else spec))


@pytest.mark.parametrize(
    ("earlier", "later", "disturbs"),
    [
        (("dedupe", X), ("set_kind", X), True),
        (("dedupe", X), ("edit_args", X), True),
        (("dedupe", X), ("set_kind", {"kind": "y"}), False),
        (("set_concurrency", X), ("set_kind", X), True),
        (("set_concurrency", {"kind": "send_invoice"}), ("set_kind", X), True),
        (("set_concurrency", {"kind_prefix": "send"}), ("set_kind", X), True),
        (("set_concurrency", A), ("set_kind", X), False),
        (("set_kind", A), ("retry", {"queue": "b"}, {"queue": "a"}), True),
        (("set_kind", A), ("retry", {"queue": "b"}, {}), False),
        (("set_kind", A), ("move_queue", X), True),
        (("set_kind", X), ("move_queue", X), False),
        (("set_kind", A), ("move_queue", {"queue": "b"}), False),
        (("set_kind", {"priority": 2}), ("move_queue", X, {"queue": "b"}), False),
        (("set_kind", {"priority": 2}), ("move_queue", X), True),
        (("cancel", {"tag": "acme"}), ("remove_tags", X), True),
        (("cancel", {"tags_none": ["acme"]}), ("add_tags", X), True),
        (("cancel", {"tag_prefix": "a"}), ("add_tags", X), True),
        (("cancel", {"tag": "other"}), ("add_tags", X), False),
        (("cancel", {"args_contains": {"old": 1}}), ("edit_args", X), True),
        (("cancel", {"run_at_lt": BEFORE_JUNE}), ("reschedule", X), True),
        (("cancel", {"state": "scheduled"}), ("reschedule", X), True),
        (("cancel", X), ("reschedule", X), False),
        (("cancel", {"ties": ["limited"]}), ("set_concurrency", X), True),
        (("move_queue", X), ("cancel", X), False),
        (("move_queue", X), ("cancel", A), True),
        (("undo move_queue", X), ("cancel", X), False),
        (("edit_args", X), ("discard", X), False),
        (("edit_args", X | {"state": "cancelled"}), ("cancel", X), True),
        (("add_tags", X), ("dedupe", X), True),
        (("cancel", X), ("dedupe", X), True),
        (("rerun", X), ("erase", {"ids": [1]}), True),
        (("erase", {"state": "available"}), ("cancel", X), True),
        (("move_queue", X), ("set_priority", X), True),
        (("retry", X), ("cancel", X), False),
        (("retry", X, {"queue": "b"}), ("cancel", A), True),
        (("retry", X | {"state": "failed"}), ("cancel", X), False),
        (("discard", X), ("move_to_dlq", X), True),
        (("purge_dlq", X), ("move_to_dlq", X), True),
        (("purge_dlq", X), ("retry", X), False),
        (("erase", {"tag": "ada"}), ("cancel", {"tag": "bob"}), False),
        (("erase", {"anywhere": "ada"}), ("cancel", X), False),
        (("erase", {"tag": "ada"}), ("rerun", X), True),
        (("erase", {"tag": "ada"}), ("undo cancel", X), False),
        (("move_queue", X), ("undo cancel", X), True),
        (("move_queue", X), ("undo rerun", X), True),
        (("cancel", A), ("undo move_queue", A), True),
        (("cancel", {"queue": "b"}), ("undo move_queue", A), False),
        (("undo cancel", X), ("edit_args", X), True),
        (("undo cancel", X), ("edit_args", {"kind": "y"}), False),
    ],
    ids=str,
)
def test_later_operation_disturbs_only_those_that_read_what_it_changes(earlier, later, disturbs):
    assert footprint(*later).can_disturb(footprint(*earlier)) is disturbs


@pytest.mark.parametrize(
    ("earlier", "later", "feeds"),
    [
        (("set_kind", X), ("cancel", {"kind": "send_invoice"}), True),
        (("set_kind", X), ("cancel", X), False),
        (("move_queue", A), ("cancel", {"queue": "escalations"}), True),
        (("add_tags", X), ("cancel", {"tag": "acme"}), True),
        (("add_tags", X), ("cancel", {"tag": "other"}), False),
        (("cancel", X), ("discard", X), True),
        (("cancel", X | {"state": "available"}), ("edit_args", X), False),
        (("retry", X), ("move_queue", X), True),
        (("retry", X), ("move_queue", {"kind": "y"}), False),
        (("retry", {"tag": "ada"}), ("cancel", {"tag": "bob"}), False),
        (("retry", {"args_contains": {"c": 1}}), ("cancel", {"args_contains": {"c": 2}}), False),
        (("edit_args", {"args_contains": {"c": 1}}), ("cancel", {"args_contains": {"c": 2}}), True),
        (("edit_args", X), ("dedupe", X), True),
        (("rerun", X), ("erase", X), True),
        (("rerun", X), ("cancel", {"ids": [1]}), False),
        (("erase", X), ("cancel", X), False),
        (("undo cancel", X), ("move_queue", X), True),
    ],
    ids=str,
)
def test_earlier_operation_feeds_only_those_that_select_its_results(earlier, later, feeds):
    assert footprint(*earlier).can_feed(footprint(*later)) is feeds


@pytest.mark.parametrize("kind", KINDS)
def test_only_changes_that_can_start_jobs_outrun_others(kind):
    starting = {"move_queue", "set_priority", "set_kind", "set_concurrency", "reschedule"}
    starting |= {"retry", "retry_from_dlq", "signal"}
    releasing = starting | {"edit_args", "add_tags", "remove_tags"}
    later, earlier = footprint(kind, X), footprint("erase", X)
    assert later.can_outrun(earlier) is (kind in starting)
    assert later.can_outrun(earlier, with_holds=True) is (kind in releasing)
    assert not later.can_outrun(footprint("erase", {"kind": "y"}), with_holds=True)


@pytest.mark.parametrize("kind", KINDS)
def test_unknown_operation_disturbs_every_kind(kind):
    assert Footprint.unknown().can_disturb(footprint(kind, X))


COLUMNS = (
    "SELECT id, kind, queue, priority, attempt, max_attempts, args::text, tags, errors, run_at,"
    " CASE WHEN id IN (SELECT job_id FROM awa.dlq_entries) THEN 'dead_letter' ELSE state END"
    " AS state FROM awa.jobs"
)


@pytest.mark.parametrize("kind", KINDS)
async def test_kind_and_its_undo_change_only_what_they_declare(conn, runner, kind):
    values = {"args": {"product": 1}, "tags": ["acme"]}
    await jobs_in_every_state(conn, **values)
    await add_jobs(conn, 2, **values)
    where = {"kind": "work"}

    async def check(change, declared):
        before = {job["id"]: job for job in await rows(conn, COLUMNS)}
        operation = await change
        after = {job["id"]: job for job in await rows(conn, COLUMNS)}
        assert after.keys() <= before.keys() or "id" in declared.writes
        for job_id, old in before.items():
            new = after.get(job_id, old | {"state": "gone"})
            for column in (column for column in old if old[column] != new[column]):
                assert old["state"] in declared.wants["state"]
                assert column in declared.writes
                assert declared.writes[column] is None or new[column] in declared.writes[column]
        return operation

    done = await check(operate(conn, runner, kind, SPECS[kind], where), footprint(kind, where))
    if KINDS[kind].undoable and done["processed"]:
        await check(undone(conn, runner, done), footprint(f"undo {kind}", where))


@pytest.mark.parametrize("name", ["ties", "ties_none"])
def test_ties_depend_on_the_concurrency_key_whatever_the_timeline_calls_them(name, monkeypatch):
    monkeypatch.setitem(FIELDS, name, replace(FIELDS[name], topic="relations"))
    assert "concurrency_key" in footprint("cancel", {name: ["copied"]}).reads


@pytest.mark.parametrize("name", sorted(FIELDS.keys() - {"anywhere"}))
def test_field_declares_each_column_that_its_condition_names(name):
    assert set(re.findall(r"\bj\.(\w+)", FIELDS[name].sql)) <= set(FIELDS[name].columns)
