"""Show operations on the command line, and follow their progress."""

import asyncio
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Final
from uuid import UUID

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from awa.batch import service
from awa.batch.cli import wait_reasons
from awa.batch.cli.equivalent_command import bulk_words
from awa.batch.operation import (
    FINAL_OPERATION_STATES,
    OperationState,
    changes_in_words,
)
from awa.batch.report import repairs, taken, undo_period, unmatched_values
from awa.batch.report.follow_ups import FollowUp, Unfinished
from awa.batch.report.outages import outlasting
from awa.batch.report.progress import TRIAL
from awa.batch.request import approval, trial, wording
from awa.batch.request.records import arrivals, chains, held_jobs
from awa.batch.request.records.later_outcomes import Since
from awa.batch.request.records.parts import as_known, parts_of, stopped
from awa.batch.request.records.short_ids import short
from awa.batch.request.remains import has_left_jobs
from awa.batch.rows import Event, Hold, Operation
from awa.batch.submit.undo import why_not_undoable
from awa.core.command import Command
from awa.core.errors import AwaError, TooSlow, ValidationError
from awa.core.json import to_text
from awa.core.query.listed import with_named_ids
from awa.core.query.searching import search_text
from awa.core.units.formatting import quantity, with_login
from awa.core.warning_codes import Code, having
from awa.toolkit.cli.fleet import DATABASE_COLUMN
from awa.toolkit.cli.output import (
    Column,
    StoredText,
    cell,
    fields_table,
    rows_table,
    short_day,
    short_time,
)
from awa.toolkit.cli.progress import progress
from awa.toolkit.cli.session import Session

_PURPOSE_COLUMNS: Final = (
    Column("search", "SEARCH", wrap=True, elastic=True),
    Column("reason", "REASON", wrap=True, elastic=True),
)
_NARROW_COLUMNS: Final = (
    Column("id", "ID", plain=True),
    Column("op_kind", "KIND"),
    Column("state", "STATE"),
    Column("share", "PROGRESS", right=True),
    Column("since", "SINCE"),
    *_PURPOSE_COLUMNS,
)
_WIDE_COLUMNS: Final = (
    Column("id", "ID", plain=True),
    Column("op_kind", "KIND"),
    Column("state", "STATE"),
    Column("total_matched", "MATCHED", right=True),
    Column("processed", "CHANGED", right=True),
    Column("skipped", "SKIPPED", right=True),
    Column("errored", "ERRORED", right=True),
    Column("submitted", "SUBMITTED"),
    Column("submitted_by", "BY", elastic=True, wrap=True),
    *_PURPOSE_COLUMNS,
)
_PART_COLUMNS: Final = (DATABASE_COLUMN, *_WIDE_COLUMNS[2:7])
WIDE_COLUMNS: Final = 140
SEARCH_MAX_CHARS: Final = 80
_ITEM_COLUMNS: Final = (
    Column("job_id", "JOB", right=True, plain=True),
    Column("state", "OUTCOME"),
    Column("reason", "BECAUSE"),
    Column("processed_at", "AT", minor=True),
    Column("error", "ERROR", wrap=True, elastic=True),
    Column("kind", "KIND"),
    Column("arguments", "ARGUMENTS", elastic=True, optional=True),
)


def operation_columns(width: int) -> tuple[Column, ...]:
    """Return the columns of the list that fit."""
    return _WIDE_COLUMNS if width >= WIDE_COLUMNS else _NARROW_COLUMNS


def operation_line(row: Operation) -> dict[str, Any]:
    """Return the row of a table."""
    times = {"submitted": short_time(row["submitted_at"]), "since": short_day(row["submitted_at"])}
    words = {"id": short(row["id"]), "state": _known_state(row), "search": _search(row)}
    return {**row, **words, "share": _share_done(row), **times}


def _share_done(row: Operation) -> str | None:
    total = row["total_matched"]
    if total is None:
        return None
    percent = 100 * wording.accounted(row) // total if total else 100
    return f"{percent} %"


def _search(row: Operation) -> str:
    text = _filter(row)
    if undone := row.get("undo_of"):
        text = f"operation {short(undone)}" + (f": {text}" if row["filter"] else "")
    elif continued := row.get("continues"):
        text = f"continues {short(continued)}: {text}"
    return text if len(text) <= SEARCH_MAX_CHARS else text[: SEARCH_MAX_CHARS - 1] + "…"


def _filter(row: Operation) -> str:
    try:
        return search_text.write(with_named_ids(row["filter"])) or "all jobs"
    except ValidationError:  # SQL can submit any JSON
        return to_text(row["filter"])


def _spec(row: Operation) -> str:
    spec: object = row["spec"]
    if not isinstance(spec, dict):
        return to_text(spec)
    return ", ".join(f"{name}={to_text(value)}" for name, value in spec.items())


def item_columns(items: Sequence[Mapping[str, Any]], width: int) -> list[Column]:
    """Return the columns of the items, without those that are empty or don't fit."""
    filled = {key for item in items for key, value in item.items() if value is not None}
    if width < WIDE_COLUMNS:
        return [column for column in _ITEM_COLUMNS if column.key in filled - {"processed_at"}]
    return list(_ITEM_COLUMNS)


def _known_state(row: Operation) -> str:
    operation = as_known(row)
    if "unknown" in operation:
        return f"{operation['state']} ({', '.join(operation['unknown'])} unknown)"
    if approval.is_requested(row.get("approval")):
        return f"{row['state']} (approval)"
    if missing := ", ".join(row.get("missing", ())):
        return f"{row['state']} (without {missing})"
    return f"{row['state']} (0 changed)" if wording.missed_all(row) else str(row["state"])


def operation_page(
    row: Operation,
    events: Sequence[Event] = (),
    fates: Since | None = None,
    missed: Sequence[str] = (),
) -> RenderableType:
    """Show an operation with its totals by reason, its events, and what its list has `missed`."""
    facts = {
        "operation": str(row["id"]),
        "kind": f"{row['op_kind']} {'' if row.get('undo_of') else _spec(row)}",
        # An undo has an empty filter, which must not look like all jobs.
        "undoes": row.get("undo_of") and f"what {row['undo_of']} changed",
        "continues": (continued := row.get("continues")) and str(continued),
        "filter": None if row.get("undo_of") and not row["filter"] else _filter(row),
        "state": _known_state(row),
        "undone by": _undos(row),
        "paused": _paused(row),
        "approval": approval.in_words(row.get("approval")),
        "trial": trial.of_operation(row),
        "holds jobs": _hold(row),
        "reason": row.get("reason"),
        "pace": wording.pace(row),
        "not before": row.get("not_before"),
        "max jobs": row.get("max_jobs"),
        "submitted": f"{cell(row['submitted_at'])} by {row['submitted_by'] or '-'}",
        "started": row["started_at"],
        "finalized": row["finalized_at"],
        "runner": str(row["runner_instance"] or "-") if row["state"] == "running" else None,
        "last error": row["last_error"],
    }
    present_facts = {name: value for name, value in facts.items() if value is not None}
    return Group(
        fields_table(present_facts),
        counts_table(row),
        *_missed(row, missed),
        *([Text(wording.report(row), "bold yellow")] if wording.missed_all(row) else []),
        *_fates(fates),
        *_parts(row),
        *_history(events),
    )


def result_page(row: Operation, fates: Since | None, missed: Sequence[str]) -> RenderableType:
    """Show what an ended operation has changed, and which jobs it hasn't."""
    parts = row.get("databases", {}).items()
    shares = ", ".join(f"{name} {part['processed']:,}" for name, part in parts)
    undone = row["undo_of"] and f"It is the undo of operation {row['undo_of']}."
    gates = approval.in_words(row.get("approval")), trial.of_operation(row)
    details = (shares and f"By database: {shares}.", *gates, undone)
    return Group(
        Text(wording.report(row), "bold yellow" if wording.missed_all(row) else "bold"),
        *(Text(sentence) for sentence in details if sentence),
        *(Text(sentence, "yellow") for sentence in wording.not_changed(row)),
        *_missed(row, missed),
        *_fates(fates),
        *missing_lines(row),
    )


async def show_taken(session: Session, row: Operation) -> None:
    """Show the jobs that other operations have taken away. A report begins with them."""
    for unfinished in await session.call(taken.of, row):
        _show_unfinished(session, unfinished, style="bold yellow")


def _show_unfinished(session: Session, unfinished: Unfinished, style: str) -> None:
    session.out.stored(unfinished.fact, style=style)
    if follow_up := unfinished.follow_up:
        session.out.suggest(f"To {follow_up.title.lower()}: ", _command(follow_up))


def _command(follow_up: FollowUp) -> Command:
    selection = follow_up.filter.to_json()
    reason = follow_up.spec.get("reason")
    command = Command.of(*bulk_words(follow_up.op_kind, selection, follow_up.spec, reason))
    if reason:
        command = command.plus_option("--reason", reason)
    if follow_up.with_dead_letters:
        command = command.plus("--dead-letters", "include")
    return command


async def show_undo(session: Session, row: Operation) -> None:
    """Show the command that undoes an operation, and until when that is possible."""
    undos = row.get("undos", ())
    if row["undo_of"] or why_not_undoable(row, undos):
        return
    offer = (await session.call(chains.of, row)).undo_offer(row["id"])
    period = await session.call(undo_period.in_words, row)
    when = f" ({period})" if period else ""
    purpose = "try again for the jobs that no undo has restored" if undos else offer.purpose
    session.out.suggest(f"To {purpose}{when}: ", offer.command())


async def show_remaining(session: Session, row: Operation) -> None:
    """Show an operation's chain and hold, the jobs that it leaves, and the commands for them."""
    out = session.out
    chain = await session.call(chains.of, row)
    if not row["undo_of"] and (summary := chain.summary()):
        out.say(summary)
    if stop := chain.stop_of(row["id"]):
        out.stored(str(stop), style="yellow")
    out.warn(chain.left(row))
    if row["state"] == OperationState.PAUSED:
        out.say(held_jobs.can_start(row))
    elif hold := held_jobs.of_hold(row):
        out.say(hold)
    arrived = await session.call(arrivals.for_report, row)
    out.warn(wording.left_out(row, arrived))
    if arrived and (rule := arrivals.suggested_rule(row)):
        out.say(str(rule))
    if title := chain.offer(row):
        command = Command.of("bulk", "continue", short(row["id"]))
        out.suggest(f"To {title.lower()}: ", command)
    if repaired := await session.call(repairs.to_retry, row):
        _show_unfinished(session, repaired, style="yellow")


async def read_fates(session: Session, row: Operation) -> Since | None:
    """Return what became of the changed jobs, or None if there are none or too many."""
    if not row["processed"] or not service.is_followed(row):
        return None
    unretried = "failed" if session.out.as_json else repairs.unretried_fate(row)
    try:
        return await session.call(service.fates, row, unretried)
    except TooSlow as error:
        session.out.warn([f"{error.message}; {error.hint}"])
        return None


def _missed(row: Operation, missed: Sequence[str]) -> list[RenderableType]:
    if not missed:
        return []
    lines: list[RenderableType] = [Text(f"{unmatched_values.TITLE}:", "bold yellow")]
    lines += [Text(f"  {sentence}", "yellow") for sentence in missed]
    if having(missed, Code.UNMATCHED_VALUES):
        command = Command.of("bulk", "unmatched", row["id"])
        lines.append(Text(f"  To print the values without a job to change: {command}"))
    return lines


def _fates(fates: Since | None) -> list[RenderableType]:
    if fates is None:
        return []
    counts = ", ".join(f"{count.words()} {fate}" for fate, count in fates.jobs.items())
    return [
        Text(f"What became of the jobs: {counts}"),
        *(
            StoredText(f"  {cause['jobs'].words()}: {cell(cause['error'] or 'no error recorded')}")
            for cause in fates.errors
        ),
        *(Text(f"The queue {cell(name)} is paused.", "yellow") for name in fates.paused),
    ]


def _parts(row: Operation) -> list[RenderableType]:
    """Show the part of each database of a fleet."""
    if "databases" not in row:
        return []
    absent = dict.fromkeys(row["unreachable"], "unreachable") | dict.fromkeys(
        row["missing"], "not submitted"
    )
    lines = [{**part, "database": name} for name, part in row["databases"].items()]
    lines += [{"database": name, "state": state} for name, state in absent.items()]
    return [rows_table(lines, _PART_COLUMNS), *missing_lines(row)]


def missing_lines(row: Operation) -> list[Text]:
    """Return the lines that explain how to submit missing parts."""
    if not row.get("missing"):
        return []
    if stopped(row) in ("cancelled", "undone"):
        return [Text(f"Not submitted to {', '.join(row['missing'])}, so nothing changed there.")]
    return [
        Text(
            f"Not submitted to {', '.join(row['missing'])}. To submit the missing parts:", "yellow"
        ),
        Text(str(Command.of("bulk", "submit-missing", row["id"]))),
    ]


def counts_table(row: Operation) -> RenderableType:
    """Return a table of the totals, with the reasons below."""
    table = Table(box=None, pad_edge=False, show_header=False)
    table.add_column(style="bold", no_wrap=True)
    table.add_column(justify="right")
    table.add_column()
    if left_before_scan := row.get("left_before_scan"):
        table.add_row("previewed", cell(row["previewed"] or row["confirmed"]), "")
        table.add_row(
            "gone", cell(left_before_scan), Text("started, ended or changed before the scan", "dim")
        )
    table.add_row("matched", cell(row["total_matched"]), "")
    for outcome in ("processed", "skipped", "errored"):
        reasons = (row.get("totals") or {}).get(outcome) or {}
        label = wording.outcome_in_words(outcome)
        named = [
            f"{reason} {jobs:,}"
            for reason, jobs in sorted(reasons.items())
            if reason and reason != label
        ]
        table.add_row(label, cell(row[outcome]), Text(", ".join(named), style="dim"))
    if row.get("pending"):
        table.add_row("pending", cell(row["pending"]), "")
    return table


def _hold(row: Operation) -> str | None:
    if not row["hold_jobs"]:
        return None
    if row["finalized_at"] or row["state"] == OperationState.CANCELLING:
        return "no longer"
    return held_jobs.beginning(row) or "yes"


def _paused(row: Operation) -> str | None:
    if row.get("paused_at") is None:
        return None
    reason = f": {row['paused_reason']}" if row["paused_reason"] else ""
    return (
        f"{cell(row['paused_at'])} by {wording.paused_by(row)}, while {row['paused_from']}{reason}"
    )


def _undos(row: Operation) -> Text | None:
    lines = [
        f"{undo['id']} ({undo['state']}, {quantity(undo['processed'], 'job')} restored)"
        + (f" without {', '.join(undo['without'])}" if undo.get("without") else "")
        for undo in row.get("undos") or ()
    ]
    return StoredText(*lines) or None


def _history(events: Sequence[Event]) -> list[RenderableType]:
    lines = [
        f"{cell(event['at'])}  {event['database'] + ': ' if 'database' in event else ''}"
        f"{changes_in_words(event['changes']) or event['action'] or event['to_state']} by "
        f"{with_login(event['actor'], event['login'])}"
        + (f": {event['reason']}" if event["reason"] else "")
        for event in events
    ]
    return [StoredText(*lines, style="dim")] if lines else []


POLL_INTERVAL_S: Final = 0.2
_PROGRESS_FACTS: Final = ("id", "state", "processed", "skipped", "errored")
_ONLY_FOR_PEOPLE: Final = ("causes", "reasons")
# In these states, the number of jobs isn't known yet.
_BEFORE_THE_FIRST_CHANGE: Final = frozenset({OperationState.PENDING, OperationState.SCANNING})


class _Watched(Operation):
    """An operation, with the hold of all operations if they are frozen, and why it waits."""

    held: Hold | None
    causes: tuple[str, ...]
    reasons: list[str]


class OperationFailed(AwaError):
    """The watched operation failed, or has left a part of its work undone."""

    code = "operation_failed"


async def watch(session: Session, operation_id: UUID | str) -> None:
    """Show the progress of an operation until it ends, then its result. The command fails
    unless the work is done, but first finishes its output and its other operations.
    """
    again = f"awa bulk watch {operation_id}"
    session.if_interrupted = (
        f"Stopped watching. The operation continues. To watch it again: {again}"
    )
    row = await _until_ended(session, operation_id)
    if session.out.as_json:
        session.out.json({key: value for key, value in row.items() if key not in _ONLY_FOR_PEOPLE})
    else:
        fates = await read_fates(session, row) if row["trial"] else None
        missed = await session.call(unmatched_values.sentences, row)
        is_paused = row["state"] == OperationState.PAUSED
        await show_taken(session, row)
        session.out.show(
            (operation_page if is_paused else result_page)(row, fates=fates, missed=missed)
        )
        await show_remaining(session, row)
        await show_undo(session, row)
    session.failure = session.failure or _failure(row)


def _failure(row: Operation) -> OperationFailed | None:
    """Return why an operation that no longer runs hasn't done its work, or None if it has."""
    operation_id = row["id"]
    details = f"awa bulk show {operation_id} shows how far it got."
    errors = f"awa bulk items {operation_id} --outcome errored shows each job's error."
    if row["state"] == OperationState.PAUSED and row["trial"]:
        stop = Command.of("bulk", "stop", short(operation_id))
        resume = Command.of("bulk", "resume", short(operation_id))
        return OperationFailed(
            f"the trial has paused the operation: {row['trial']['verdict']}",
            hint=f"to end it, run: {stop}\nTo change all other jobs, run: {resume}",
        )
    if row["state"] == OperationState.FAILED:
        hint = errors if row["errored"] else details
        if row.get("missing") and not stopped(row):
            hint = f"to submit it there, run: {Command.of('bulk', 'submit-missing', operation_id)}"
        return OperationFailed(
            f"the operation failed: {row['last_error'] or 'no error was recorded'}", hint=hint
        )
    if row["errored"]:
        return OperationFailed(
            f"the operation couldn't change {quantity(row['errored'])}", hint=errors
        )
    if has_left_jobs(row):
        return OperationFailed(
            "the erasure has left jobs that have its data, or may have it",
            hint=f"awa bulk show {operation_id} shows what is left.",
        )
    return None


async def _until_ended(session: Session, operation_id: UUID | str) -> _Watched:
    read = partial(_read, session, operation_id)
    row = await read()
    explained: tuple[str, ...] = ()
    with progress(session.out, row["op_kind"], None, "jobs", is_transient=True) as bar:
        while True:
            facts = {key: row[key] for key in _PROGRESS_FACTS}
            phases = {part["paused_from"] or part["state"] for part in parts_of(row).values()}
            total = None if phases & _BEFORE_THE_FIRST_CHANGE else row["total_matched"]
            bar.at(wording.accounted(row), total=total, label=_phase_label(row), **facts)
            has_failed = (
                row["state"] == "paused" and row["trial"] and row["trial"]["state"] == "failed"
            )
            if has_failed or row["state"] in FINAL_OPERATION_STATES:
                return row
            if row["causes"] and row["causes"] != explained:
                session.out.warn(row["reasons"])  # the line of the bar has no room for them
            explained = row["causes"]
            await asyncio.sleep(POLL_INTERVAL_S)
            row = await outlasting(read)


def _phase_label(row: _Watched) -> str:
    """Describe the current phase, unless the figures show it."""
    if away := [name for name in row.get("unreachable", ()) if name not in row["missing"]]:
        return f"{row['op_kind']}: can't reach {', '.join(away)}"
    if row["trial"] and row["causes"] == (TRIAL,):
        return f"{row['op_kind']}: {trial.in_words(row['trial'])}"
    if row["causes"]:
        return f"{row['op_kind']}: {', '.join(row['causes'])}"
    match row["state"]:
        case OperationState.PENDING:
            names = [
                name for name, part in row.get("databases", {}).items() if not part["started_at"]
            ]
            where = f" of {', '.join(names)}" if names else ""
            return f"{row['op_kind']}: waiting for the maintenance leader{where}"
        case OperationState.SCANNING:
            return f"{row['op_kind']}: listing jobs, {row['total_matched'] or 0:,} so far"
    return str(row["op_kind"])


async def _read(session: Session, operation_id: UUID | str) -> _Watched:
    hold = await session.call(service.present_hold)
    row = await session.call(service.get, operation_id)
    causes, reasons = await wait_reasons.of_operation(session, row, hold)
    return {**row, "held": hold if hold["held"] else None, "causes": causes, "reasons": reasons}
