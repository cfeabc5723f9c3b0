"""Describe stored operations in words, for the console and the command line.

An operation that this version can't parse, because SQL or another version submitted it, is shown
with its kind and spec.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, Final

from awa.batch import kinds
from awa.batch.kinds.base import EditingKind, Kind, number_of_jobs
from awa.batch.kinds.effects import Effect
from awa.batch.operation import FINAL_OPERATION_STATES, OperationState, changes_in_words
from awa.batch.request import remains
from awa.batch.rows import Operation
from awa.core.errors import ValidationError
from awa.core.query.searching import search_text
from awa.core.states import JobState
from awa.core.units.formatting import format_span, quantity
from awa.core.warning_codes import Code, Coded

EDIT_OF_RUNNING: Final = (
    "A running job is changed if its attempt fails within about 30 seconds, and otherwise skipped."
)
_REASONS: Final = {
    "claimed": "already running",
    "finished": "already finished",
    "cancelled": "already cancelled",
    "cancelled_since": "cancelled after the retry was requested",
    "cancelled_again": "cancelled again since",
    "not_found": "deleted",
    "noop": "needed no change",
    "filter_drift": "no longer matched the filter",
    "unique_conflict": "unique key held by another job",
    "was_running": "running when it was cancelled",
    "failed": "failed to change",
    "moved": "moved or reprioritised since",
    "changed_since": "run or changed since",
    "waiting_external": "waiting for a callback",
    "locked": "locked by another transaction",
    "not_waiting": "no longer waiting",
    "not_editable": "arguments can't be edited this way",
    "workflow_waiting": "a workflow that waits",
    "workflow_started": "a workflow that has started",
    "workflow_continued": "its workflow has gone on without it",
    "workflow_cancelled": "its workflow is cancelled",
    "workflow_failed": "its workflow has failed for another reason too",
    "workflow_compensated": "its on_cancel jobs were enqueued",
    "children_started": "a child that the retry revived has started",
    "workflow_child": "a child of a workflow",
    "children_open": "with children that haven't ended",
    "workflow_copied": "its workflow was copied by a rerun",
    "failure_caught": "caught a failure and went on",
    "step_not_found": "without that step",
    "step_overlaps": "its journal doesn't show what ended before the step",
    "not_a_workflow": "not known as a workflow",
    "too_many_signals": "with 10,000 signals already",
    "workflow_gone": "its workflow was deleted",
    "kept_job_ended": "the job to keep has failed or was cancelled",
    "no_longer_duplicate": "no longer a duplicate",
    "duplicate": "its work was left to another job",
    "later_call": "the job of a later call",
    "compensation": "an on_cancel job",
    "forgotten": "previous values unknown",
    "was_cancelled": "cancelled, perhaps on purpose",
    "overtaken": "a later job of its key has started since",
    "held": "would be released from a hold",
    "labelled": "tags, context or metadata differ from the job that is kept",
}
_TO_INCLUDE: Final = {
    "was_cancelled": "To retry cancelled jobs, add state:cancelled to the search.",
    "overtaken": "To retry overtaken jobs out of order, add is:overtaken to the search.",
    "held": "To release held jobs, add is:held to the search.",
    "labelled": "To merge such jobs anyway, add is:labelled to the search.",
}
_DESTINATIONS: Final = {
    "set_kind": ("kind", "moved to the kind {to}"),
    "retry": ("queue", "moved to the queue {to} and {change}"),
    "retry_from_dlq": ("queue", "moved to the queue {to} and {change}"),
    "rerun": ("queue", "{change}, with each copy moved to the queue {to}"),
}
_FIELDS: Final = {
    "attempted_at": "last started",
    "finalized_at": "ended",
    "run_at": "due",
    "instead_of": "new max attempts",
    "instead_of_run_at": "new due time",
    "awaits_turn": "now waits for its turn",
}


def headline(operation: Operation) -> str:
    """Return "Moving 47,000 jobs to escalations", or "46,988 of 47,000 jobs moved to
    escalations".
    """
    total = operation["total_matched"]
    changed = operation["processed"]
    if operation["state"] in FINAL_OPERATION_STATES:
        meant = total or operation.get("left_before_scan") or 0
        jobs = number_of_jobs(meant)
        count = jobs if changed == meant else f"{changed:,} of {jobs}"
        return f"{count} {result(operation['op_kind'], operation['spec'])}"
    try:
        spec = kinds.parse(operation["op_kind"], operation["spec"])
    except ValidationError:
        return _unparsed(operation["op_kind"], operation["spec"])
    match phase(operation):
        case "pending":
            return spec.command(total)
        case "scanning":  # the number of jobs isn't known yet
            return spec.progress(None)
        case _:
            return spec.progress(total)


def report(operation: Operation) -> str:
    """Return the result of an ended operation: "Moved 2,045 jobs to slow in 1.2 s."."""
    changed = operation["processed"]
    began = operation["started_at"]
    ended = operation["finalized_at"]
    try:
        spec = kinds.parse(operation["op_kind"], operation["spec"])
    except ValidationError:
        return f"{headline(operation)}."
    if missed := missed_all(operation):
        jobs = "its only job" if missed == 1 else f"its {number_of_jobs(missed)}"
        return f"Nothing was {spec.result()}: the operation ended without changing {jobs}."
    jobs = number_of_jobs(changed)
    if operation["pending"]:
        jobs = f"{changed:,} of {number_of_jobs(operation['total_matched'])}"
    sentence = spec.report(jobs)
    if operation["state"] != "completed" or began is None or ended is None:
        ending = "failed" if operation["state"] == "failed" else "was stopped"
        return f"{sentence} before it {ending}."
    seconds = (ended - began).total_seconds()
    duration = f"{max(seconds, 0.1):.1f} s" if seconds < 10 else format_span(seconds)
    if spec.effect & (Effect.RERUNS | Effect.TIMES) and spec.result_target():
        # After words such as "to run again", "in 2 s" would read as the jobs' due time.
        return f"{sentence}. It took {duration}."
    return f"{sentence} in {duration}."


def missed_all(operation: Operation) -> int:
    """Return the jobs that a completed operation was to change, if it has changed none. Else 0."""
    if operation["state"] != OperationState.COMPLETED or operation["processed"]:
        return 0
    needed_no_change = operation.get("totals", {}).get("skipped", {}).get("noop", 0)
    meant = (operation.get("total_matched") or 0) + (operation.get("left_before_scan") or 0)
    return meant - needed_no_change


def not_changed(operation: Operation) -> list[str]:
    """Return sentences about the jobs that an operation hasn't changed, or not yet."""
    sentences = []
    for outcome, verb in (("skipped", "Skipped"), ("errored", "Couldn't change")):
        if reasons := operation.get("totals", {}).get(outcome):
            total = number_of_jobs(sum(reasons.values()))
            sentences.append(f"{verb} {total}: {_reasons_in_words(reasons)}.")
            sentences += [text for reason, text in _TO_INCLUDE.items() if reason in reasons]
    if missed := operation.get("left_before_scan"):
        sentences.append(
            f"{number_of_jobs(missed)} of the preview had already started, ended or changed."
        )
    if running := operation.get("still_running"):
        sentences.append(
            f"{number_of_jobs(running)} of the cancelled ones had begun an attempt, which may "
            "complete. No other attempt follows."
        )
    if reselected := operation.get("reselected"):
        jobs = f"{number_of_jobs(reselected)} that another operation had already cancelled"
        sentences.append(
            f"This also reverses the decision about {jobs}."
            if operation["undo_of"]
            else f"This also selected {jobs}. Its undo skips them until this one is undone."
        )
    return sentences


def _reasons_in_words(jobs_by_reason: Mapping[str, int]) -> str:
    """List the reasons for an outcome, with their job counts if there are several reasons."""
    descriptions = []
    for reason, jobs in sorted(jobs_by_reason.items()):
        description = reason_in_words(reason or "failed")
        if len(jobs_by_reason) > 1:
            description += f" ({jobs:,})"
        descriptions.append(description)
    return ", ".join(descriptions)


def result(op_kind: str, spec: Any) -> str:
    """Return what becomes of the jobs: "moved to escalations"."""
    try:
        return kinds.parse(op_kind, spec).result()
    except ValidationError:
        return f"changed by {_unparsed(op_kind, spec)}"


def prediction(op_kind: str, spec: Mapping[str, Any]) -> str:
    """Return the `result` for a preview, which says that jobs move to a destination.

    `--queue` and `--kind` select jobs in other commands, so "retried in email" would mislead.
    """
    if op_kind not in _DESTINATIONS:
        return result(op_kind, spec)
    field, sentence = _DESTINATIONS[op_kind]
    if spec.get(field) is None:
        return result(op_kind, spec)
    change = result(op_kind, {name: value for name, value in spec.items() if name != field})
    return sentence.format(to=spec[field], change=change)


def effects(spec: Kind, jobs: int) -> list[str]:
    """Return the consequences that an operator should know before submitting."""
    sentences = []
    queue = getattr(spec, "queue", None)
    priority = getattr(spec, "priority", None)
    if queue is not None:
        sentences.append(
            f"Only workers of {queue} will run these jobs. The jobs keep their order and wait "
            "behind existing jobs of the same priority."
        )
    if priority is not None:
        sentences.append(
            "Workers run priority 1 first and priority 4 last. Jobs that priority ageing has "
            "raised still get a fifth of the starts."
        )
    if spec.expects_conflicts:
        sentences.append(
            "A job whose unique key another job holds is not changed. The preview includes such "
            "jobs in its count."
        )
    if JobState.AVAILABLE in spec.states and JobState.RUNNING not in spec.states:
        sentences.append("Jobs that a worker claims first are skipped.")
    elif isinstance(spec, EditingKind):
        sentences.append(EDIT_OF_RUNNING)
    sentences.append("Jobs enqueued after the start of the operation are not changed.")
    if jobs > 1:
        sentences.append(
            "The jobs are changed in small chunks while workers continue. You can stop the "
            "operation at any time; jobs already changed stay changed."
        )
    return sentences


def unchanged(op_kind: str | None, spec: Mapping[str, Any], jobs: int) -> str:
    """Return why some jobs of a preview need no change."""
    have, lack = ("has", "lacks") if jobs == 1 else ("have", "lack")
    if op_kind == "remove_tags":
        return f"{number_of_jobs(jobs)} {lack} the tags to remove."
    if not (steps := [step for step in ("rename", "remove") if spec.get(step)]):
        return f"{number_of_jobs(jobs)} already {have} these values."
    values = f", and {have} the values to set" if spec.get("set") else ""
    return f"{number_of_jobs(jobs)} {lack} the arguments to {' or '.join(steps)}{values}."


def phase(operation: Operation) -> str:
    """Return the state of an operation, or for a paused one the state in which it was paused."""
    return operation.get("paused_from") or operation["state"]


def accounted(operation: Operation) -> int:
    """Return the number of items that have a result."""
    return operation["processed"] + operation["skipped"] + operation["errored"]


def paused_by(operation: Operation) -> str:
    """Return who or what has paused an operation."""
    trial = operation.get("trial")
    return "the trial" if trial and trial["state"] == "failed" else str(operation["paused_by"])


def pace(operation: Operation) -> str:
    """Return the rate limit and the priority of an operation."""
    limit = operation["max_rows_per_second"]
    rate = "no rate limit" if limit is None else f"at most {number_of_jobs(limit)} per second"
    return f"{rate}, operation priority {operation['priority']}"


def prefetched(jobs: int) -> str:
    """Return the sentence about the jobs that a hold may take back from workers."""
    return (
        "A job that is listed as running may still be waiting inside a worker. If so, it is "
        f"changed too (at most {quantity(jobs, 'more job')})."
    )


def continuation(operation_id: object, options: Mapping[str, Any], *, in_fleet: bool) -> str:
    """Return the sentence that names the options of a continuation."""
    rate = options.get("max_rows_per_second")
    trial = options.get("trial")
    where = " in each database" if in_fleet else ""
    settings = [
        f"at most {number_of_jobs(rate)} per second{where}" if rate else "no rate limit",
        trial and f"a trial of {number_of_jobs(int(trial['jobs']))}",
        options.get("hold_jobs") and "a hold on its jobs",
        options.get("reason") and f"the reason “{options['reason']}”",
    ]
    *first, last = filter(None, settings)
    listed = f"{', '.join(first)} and {last}" if first else last
    return Coded(Code.REMARK, f"This continues operation {str(operation_id)[:8]}, with {listed}.")


def selection(operation: Operation) -> str:
    """Return the filter of an operation in words."""
    try:
        words = search_text.sentence(operation["filter"])
    except ValidationError:
        words = json_text(operation["filter"])
    if (undone := operation.get("undo_of")) is not None:
        changed = f"changed by operation {str(undone)[:8]}"
        return f"{words}, {changed}" if operation["filter"] else f"jobs {changed}"
    continued = operation.get("continues")
    return f"the remaining jobs of operation {str(continued)[:8]}: {words}" if continued else words


def outcome_in_words(outcome: str) -> str:
    """Return the word for the outcome of an item. Programs know "changed" as `processed`."""
    return "changed" if outcome == "processed" else outcome


def reason_in_words(reason: str) -> str:
    """Describe why a job was or wasn't changed."""
    return _REASONS.get(reason, reason.replace("_", " "))


def error_in_words(last_error: str) -> str:
    """Return the last error of an operation, with words instead of the code of a job's reason.

    A chunk stores the error as `job ID: CODE`, or with a message in place of the code.
    """
    job, colon, reason = last_error.rpartition(": ")
    return f"{job}{colon}{_REASONS.get(reason, reason)}"


def field_in_words(name: str) -> str:
    """Return the label of a job's column."""
    return _FIELDS.get(name, name.replace("_", " ").strip())


def old_value(name: str, value: Any) -> str:
    """Format a value that a job had before an operation changed it."""
    if isinstance(value, list):
        return ", ".join(map(str, value)) or "none"
    if name.endswith("_at") and isinstance(value, str):
        with suppress(ValueError, OverflowError):  # PostgreSQL has a wider range of times
            return f"{datetime.fromisoformat(value).astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"
    return str(value)


def json_text(value: Any) -> str:
    """Return indented JSON."""
    return json.dumps(value, ensure_ascii=False, indent=2, default=str)


def _unparsed(op_kind: str, spec: Any) -> str:
    return f"{op_kind} {json.dumps(spec, ensure_ascii=False, default=str)}"


def left_out(operation: Operation, arrivals: int = 0) -> list[str]:
    """Return sentences about the jobs and values that an operation leaves, if there are any.

    `arrivals` is a newer count than the operation's `arrived_later`.
    """
    if not (jobs := arrivals or operation.get("arrived_later")):
        return remains.sentences(operation)
    verb, them = ("is", "it") if jobs == 1 else ("are", "them")
    # A job that was running at the submission isn't confirmed either.
    arrived = "arrived or began to wait again" if operation.get("remaining") else "arrived"
    since = "the preview" if operation.get("previewed_at") else "the operation began"
    if operation.get("continues"):
        since = "the first operation selected its jobs"
    fact = f"{number_of_jobs(jobs)} {arrived} after {since} and {verb} left out."
    if operation.get("remaining"):  # for which the report offers a continuation
        fact += f" Only a new operation changes {them}, not a continuation."
    else:
        fact += f" To change {them} too, preview and submit the operation again."
    return [fact, *remains.sentences(operation)]


def not_continued(arrivals: int | None) -> str:
    """Warn that a continuation leaves out later arrivals. None: they couldn't be counted."""
    if arrivals is None:
        return (
            "A continuation leaves out any matching jobs that have arrived since. To see them, "
            "preview a new operation with the same search."
        )
    have, them = ("has", "it") if arrivals == 1 else ("have", "them")
    return (
        f"{quantity(arrivals, 'matching job')} {have} arrived since, and a continuation leaves "
        f"{them} out. To change {them}, submit a new operation with the same search."
    )


TEMPLATE_FUNCTIONS: Final[dict[str, Any]] = {
    "headline": headline,
    "selection": selection,
    "left_out": left_out,
    "missed_all": missed_all,
    "not_changed": not_changed,
    "json_text": json_text,
    "old_value": old_value,
    "outcome_in_words": outcome_in_words,
    "reason_in_words": reason_in_words,
    "error_in_words": error_in_words,
    "field_in_words": field_in_words,
    "phase": phase,
    "pace_of": pace,
    "changes_in_words": changes_in_words,
}
