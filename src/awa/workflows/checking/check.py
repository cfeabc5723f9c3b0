"""Replay open workflows against new code. No step runs, and nothing is written."""

import asyncio
import re
from collections.abc import AsyncIterator, Iterator
from copy import deepcopy
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, NamedTuple

from awa.core.arguments.signature import SHAPE_KEY
from awa.core.db import run
from awa.core.db.arrays import int8_array
from awa.core.db.reading import snapshot
from awa.core.db.run import Row
from awa.core.errors import text_of
from awa.core.fleet.gather import Borrow
from awa.core.job import CURRENT_JOB, job_from_row
from awa.core.json import loads
from awa.core.outcome import TerminalError, decision_in
from awa.core.query.searching.filter_arguments import bulk_command
from awa.core.tasks import mismatches
from awa.core.tasks.parameters import parameters_of
from awa.core.tasks.task import Task, Tasks
from awa.core.tasks.unknown_arguments import dropped_names, passed_names
from awa.workflows.calls.defaults import keep_arguments
from awa.workflows.definition import Workflow
from awa.workflows.journal import MARKERS, OUTCOME, Journal, load_journals
from awa.workflows.replay.originals import Originals, originals_of
from awa.workflows.replay.probe import evident_error, new_calls, patch_hint, refusal_of_new_calls
from awa.workflows.replay.state import Replay
from awa.workflows.replay.unreached import DROP_ONE, NEW_ARGUMENTS, name_of
from awa.workflows.running.runner import run_replay
from awa.workflows.running.stand_in import fits_original, stand_in

BATCH_JOBS: Final = 50
EXAMPLES_MAX_JOBS: Final = 5
REPLAY_MAX_S: Final = 120.0
CHILDREN_MAX_JOBS: Final = 20  # of each open step
KEEP_ARGUMENTS: Final = "keep the old name, because a workflow that has started can't be edited"
WAITING: Final = ["available", "retryable", "scheduled"]

# The severity of each type of finding, the most severe first.
SEVERITIES: Final = {
    "mismatch": "problem",
    "error": "problem",
    "missing": "problem",
    "not_reached": "warning",
    "undecided": "note",
    "changed": "note",
    "would_fail": "note",
    "would_start": "note",
}
# The numbers in a key: without them, "ship#2/pay#1!" is "ship/pay".
_NUMBERS: Final = re.compile(r"#\d+(!\d*)?(?=/|$)")


class Remark(NamedTuple):
    """A finding in one workflow."""

    type: str
    step: str = ""
    detail: str = ""
    hint: str | None = None


@dataclass(slots=True)
class Report:
    """The numbers of workflows, and their findings, grouped by kind and name of the step."""

    checked: int = 0
    unfit: int = 0
    doubtful: int = 0  # with warnings only
    undecided: int = 0
    groups: dict[tuple[str, str, str], dict[str, Any]] = field(default_factory=dict)

    def add(self, job: Row, remarks: list[Remark]) -> None:
        """Count a workflow."""
        severities = {SEVERITIES[remark.type] for remark in remarks}
        self.checked += 1
        self.unfit += "problem" in severities
        self.doubtful += "warning" in severities and "problem" not in severities
        self.undecided += any(remark.type == "undecided" for remark in remarks)
        # A workflow counts once in each group. In reverse order, its first remark wins.
        keyed = {
            (job["kind"], remark.type, _NUMBERS.sub("", remark.step)): remark
            for remark in remarks[::-1]
        }
        for key, remark in keyed.items():
            kind, _, step = key
            about = {"kind": kind, "severity": SEVERITIES[remark.type], "step": step}
            new = remark._asdict() | about | {"workflows": 0, "ids": []}
            group = self.groups.setdefault(key, new)
            group["workflows"] += 1
            group["ids"] = [*group["ids"], job["id"]][:EXAMPLES_MAX_JOBS]

    def findings(self) -> list[dict[str, Any]]:
        """Return the groups, the most severe first."""
        order = sorted(self.groups, key=lambda key: (list(SEVERITIES).index(key[1]), key))
        return [self.groups[key] for key in order]


async def open_ids(borrow: Borrow, tasks: Tasks) -> list[int]:
    """Return the ids of the workflows that haven't ended."""
    kinds = [task.kind for task in tasks if task.is_workflow]
    async with borrow() as conn, snapshot(conn):
        return list(await run.value(conn, "workflows/open_ids", {"kinds": kinds}))


async def check(borrow: Borrow, tasks: Tasks, ids: list[int], report: Report) -> AsyncIterator[int]:
    """Add these workflows to the report, unless they have ended. Yields the size of each batch."""
    # Unlike `tasks.get`, this has the handlers without the wrappers of a framework.
    by_kind = {kind: task for task in tasks for kind in (task.kind, *task.aliases)}
    for start in range(0, len(ids), BATCH_JOBS):
        batch = ids[start : start + BATCH_JOBS]
        async with borrow() as conn, snapshot(conn):
            jobs = await run.rows(conn, "workflows/open_jobs", {"ids": int8_array(batch)})
            runnable = {
                job["id"]: (task, task.handler)
                for job in jobs
                if (task := by_kind.get(job["kind"])) and isinstance(task.handler, Workflow)
            }
            limits = {job_id: workflow.max_bytes for job_id, (_, workflow) in runnable.items()}
            journals = await load_journals(conn, limits)
            params = {"ids": int8_array(batch), "max_rows": CHILDREN_MAX_JOBS}
            children = await run.rows(conn, "workflows/waiting_children", params)
        for job in jobs:
            remarks = [Remark("missing", detail="the client has no workflow of this kind")]
            if job["id"] in runnable:
                replaying = _replay(tasks, *runnable[job["id"]], job, journals.pop(job["id"]))
                remarks = await asyncio.create_task(replaying)  # which has its own current job
            for child in (child for child in children if child["workflow_id"] == job["id"]):
                task = by_kind.get(child["kind"])
                if task and (misfit := _misfit(tasks, task, child)):
                    # The first remark of a step wins, and this one explains why its replay differs.
                    remarks.insert(0, misfit._replace(step=child["step"]))
            report.add(job, remarks)
        yield len(batch)


async def _replay(
    tasks: Tasks,
    task: Task[Any],
    workflow: Workflow,
    row: Row,
    journal: Journal,
    *,
    originals: Originals | None = None,
) -> list[Remark]:
    has_begun = any(entry.type != "rejected" for entry in journal.entries.values())
    read_args = partial(task.read, row["args"], row["metadata"])

    async def load() -> Journal:
        """A replay uses up its journal, and the copy of a rerun may need several."""
        return journal if originals is None else deepcopy(journal)

    if misfit := _misfit(tasks, task, row):
        return [misfit._replace(hint=KEEP_ARGUMENTS) if has_begun and misfit.hint else misfit]
    try:
        job = stand_in(job_from_row(row | {"args": read_args()}))
        CURRENT_JOB.set(job)
        originals = originals or originals_of(job, journal)
        replay = Replay(
            workflow, job, tasks, await load(), lambda: row["now_s"], originals=originals
        )
        keep_arguments(replay, row["args"])
    except Exception as problem:  # validators may raise anything
        return [Remark("mismatch", detail=f"the arguments don't fit: {text_of(problem)}")]
    try:
        async with asyncio.timeout(REPLAY_MAX_S):
            await run_replay(replay)
            if await fits_original(replay, load, read_args, row["args"]):
                return await _replay(tasks, task, workflow, row, journal, originals=originals)
    except TimeoutError:
        return [Remark("error", detail=f"the replay took longer than {REPLAY_MAX_S:g} s")]
    return list(_remarks(replay, has_begun=has_begun))


def _misfit(tasks: Tasks, task: Task[Any], row: Row) -> Remark | None:
    """Describe the arguments for which a worker would return a workflow or its child."""
    if (task.unknown_args or tasks.unknown_args) == "warn":
        return None
    text, metadata = row["args"], row["metadata"]
    try:
        unknown = dropped_names(task, text, metadata, task.read(text, metadata))
    except Exception:  # as in a worker: an argument may have a new name
        unknown = passed_names(task, text, metadata)
    if not unknown:
        return None
    call = parameters_of(task), loads(text), metadata.get(SHAPE_KEY)
    detail = f"the code has no argument {' or '.join(map(repr, unknown))}, so it would wait"
    for misfit in mismatches.obstacles(*call):
        if misfit.how not in mismatches.UNKNOWN:
            detail += f"; {mismatches.in_words(misfit)}"
    if not (rename := mismatches.evident_rename(*call)):
        return Remark("mismatch", detail=detail)
    waiting = {"kind": row["kind"], "states": WAITING, "args_match": rename.predicate()}
    edit = bulk_command("edit-args", waiting, "--rename", f"{rename.old}={rename.new}")
    hint = f"if {rename.old} was renamed to {rename.new}, run after the deploy: {edit}"
    return Remark("mismatch", detail=detail, hint=hint)


def _remarks(replay: Replay, *, has_begun: bool) -> Iterator[Remark]:
    if (error := replay.error) is not None and decision_in(error) is None:
        detail = f"{type(error).__name__}: {text_of(error)}"
        hint = getattr(error, "hint", None)
        if replay.outcome == "stopped":
            step = getattr(error, "step", "")
            yield Remark(
                "mismatch" if step else "error", step, getattr(error, "message", detail), hint
            )
            return
        if not isinstance(error, TerminalError):
            yield Remark("error", detail=detail, hint=hint)
            return
        yield Remark("would_fail", detail=detail)
    has_new_calls = bool(replay.new or replay.steps) and replay.outcome == "waiting"
    if has_new_calls and (evident := refusal_of_new_calls(replay) or evident_error(replay)):
        yield Remark("mismatch", evident.step, evident.message, evident.hint)
        return
    yield from _still_called(replay)
    yield from _missed(replay, has_new_calls=has_new_calls)
    for key, call in replay.unreached.taken_over.items():
        is_meant = call == NEW_ARGUMENTS and name_of(key) not in replay.workflow.removed
        yield Remark("changed" if is_meant else "not_reached", key, f"its result goes to {call}")
    if has_begun:  # every workflow starts its first steps
        yield from (Remark("would_start", key) for key in new_calls(replay))


def _missed(replay: Replay, *, has_new_calls: bool) -> Iterator[Remark]:
    """Describe the recorded calls that the replay hasn't reached. It ends at the new calls."""
    overtaken = set(replay.unreached.overtaken())
    missed = replay.unreached.missed()
    yield from (
        Remark("not_reached", key) for key in missed if key in overtaken or not has_new_calls
    )
    if has_new_calls and (ahead := [key for key in missed if key not in overtaken]):
        hint = patch_hint(next(iter(new_calls(replay)), "call"))
        yield Remark("undecided", replay.unreached.first_at_risk(ahead), hint=hint)


def _still_called(replay: Replay) -> Iterator[Remark]:
    """Describe the removed calls whose entry a later call of the same function could get."""
    for key, entry in replay.journal.entries.items():
        is_call = OUTCOME not in key and entry.function not in (None, *MARKERS)
        if is_call and name_of(key) in replay.workflow.removed and replay.names_call(key):
            yield Remark("undecided", key, "it is in `removed`, but may still be called", DROP_ONE)
