"""Findings about jobs and schedules whose arguments their task doesn't accept."""

import json
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from awa.core.arguments.signature import SHAPE_KEY
from awa.core.command import Command
from awa.core.db import run
from awa.core.db.reading import Query, only
from awa.core.db.run import Connection, Row
from awa.core.json import loads
from awa.core.query.searching.filter_arguments import bulk_command
from awa.core.tasks import mismatches
from awa.monitoring.findings import SEPARATE_MAX, Finding, Severity, some

# The others are checked as their ticks come closer.
NEXT_MAX_SCHEDULES: Final = 1_000
ARGS_MAX_BYTES: Final = 4_000
SEARCHED_MAX_JOBS: Final = 1_000


def query() -> Query[Row]:
    """Return the query for `about_arguments`."""
    params = {"max_rows": NEXT_MAX_SCHEDULES, "max_bytes": ARGS_MAX_BYTES}
    return Query("diagnosing/scheduled_calls", params, only)


def about_arguments(calls: Row) -> Iterator[Finding]:
    """Report each schedule whose jobs would wait or fail because of their arguments."""
    tasks = {kind: json.loads(text) for kind, text in (calls["parameters"] or {}).items()}
    for schedule in calls["schedules"] or ():
        options = schedule["options"]
        shape = options.get("metadata", {}).get(SHAPE_KEY)
        accepted = tasks.get(options.get("kind"))
        if accepted and (misfits := mismatches.obstacles(accepted, loads(schedule["args"]), shape)):
            yield _about_schedule(schedule, misfits)


def _about_schedule(schedule: Row, misfits: list[mismatches.ArgumentMismatch]) -> Finding:
    name = schedule["name"]
    will_wait = any(misfit.how in mismatches.UNKNOWN for misfit in misfits)
    reasons = some([*map(mismatches.in_words, misfits)])
    step = "correct the schedule in its program" if schedule["app"] else "set the schedule again"
    return Finding(
        "schedule_arguments",
        Severity.WARNING,
        f"The task {schedule['options']['kind']} doesn't accept the arguments of schedule {name}",
        f"Its jobs will {'wait' if will_wait else 'not run'}: {reasons}.",
        f"Start a worker of the version that accepts them. If the task has changed, {step}.",
        str(Command.of("cron", "show").plus_name(name)),
        page="cron",
        subject=name,
    )


async def examples(conn: Connection, unknown: list[Row]) -> dict[tuple[str, str], Row | None]:
    """Return a job for each kind and argument among the rows of maintaining/unknown_kinds."""
    limit: Row = {"max_rows": SEARCHED_MAX_JOBS}
    rows = [row | limit for row in unknown if row.get("argument")]
    return {
        (row["kind"], row["argument"]): await run.row(conn, "diagnosing/returned_call", row)
        for row in rows[:SEPARATE_MAX]
    }


def with_example(finding: Finding, example: Row, waiting: Row) -> Finding:
    """Add a row of diagnosing/returned_call to the finding about the jobs of a filter."""
    call = json.loads(example["parameters"]), loads(example["args"]), example["shape"]
    if misfits := mismatches.obstacles(*call):
        reasons = some([*map(mismatches.in_words, misfits)])
        finding = replace(finding, detail=f"{finding.detail} In job {example['id']}, {reasons}.")
    # An edit skips the workflows that have started.
    if example["has_journal"] or not (rename := mismatches.evident_rename(*call)):
        return replace(finding, command=f"awa job show {example['id']}")
    edit = bulk_command("edit-args", waiting | {"args_match": rename.predicate()})
    return replace(
        finding,
        next_step=f"{finding.next_step} If {rename.old} was renamed to {rename.new}, run:",
        command=str(edit.plus("--rename", f"{rename.old}={rename.new}")),
    )
