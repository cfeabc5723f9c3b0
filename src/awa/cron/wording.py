"""Describe schedules, their ticks and backfills in sentences."""

from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from typing import Final

from awa.core.query.redaction.shown import shown
from awa.core.units.formatting import brief, exact_span, format_span, quantity
from awa.cron.backfill import Backfill
from awa.cron.bulk_changes import Change, CronChange
from awa.cron.history import COUNTED_TICKS, CronHistory, Tick
from awa.cron.service import CronJob, is_overdue
from awa.cron.times import local_time

LISTED_MAX_TICKS: Final = 10


def schedule_words(schedule: CronJob) -> list[str]:
    """Describe when a schedule runs, its state and its jobs, without hidden values."""
    row = shown(schedule)
    when = row["description"][0].lower() + row["description"][1:]
    times = "" if row["every_s"] else f" in {row['timezone']} ({row['cron_expr']})"
    return [f"The schedule {row['name']} runs {when}{times}.", *_state(row), *_jobs(row)]


def missed_words(row: CronHistory) -> str:
    """Return "It has missed 3 ticks, the first at …", or "" if it has missed none."""
    if (first := row["first_missed_at"]) is None:
        return ""
    count = row["missed_ticks"]
    at = local_time(first, row["timezone"])
    if row["counted_ticks"] >= COUNTED_TICKS:
        return f"It has missed at least {quantity(count, 'tick')} since {at}."
    return (
        f"It has missed {quantity(count, 'tick')}, {'at' if count == 1 else 'the first at'} {at}."
    )


def tick_note(tick: Tick) -> str:
    """Return what the state of a tick leaves out."""
    notes = ["backfilled"] if tick["backfilled_at"] else []
    if tick["state"] == "skipped":
        notes.append("this job held the unique key")
    elif tick["job_id"] is None:
        if tick["state"] == "pending":
            notes.append("not enqueued yet")
    elif tick["job_state"] is None:
        notes.append("the job has been deleted")
    elif tick["state"] == "pending":
        awaits_callback = tick["job_state"] == "waiting_external"
        state = "waiting for a callback" if awaits_callback else tick["job_state"]
        notes.append(f"the job is {state}")
    return ", ".join(notes)


def preview_words(plan: Backfill) -> str:
    """Describe the range of a backfill as it was read, and what it contains."""
    count = len(plan["ticks"])
    others = plan["recorded"]
    since = local_time(plan["since"], plan["timezone"])
    until = local_time(plan["until"], plan["timezone"])
    if not count + others:
        return f"From {since} to {until}, the schedule {plan['name']} has no known ticks."
    missed = f"{count:,}" if count else "none"
    return (
        f"From {since} to {until}, the schedule {plan['name']} has missed {missed} of "
        f"{quantity(count + others, 'tick')}."
    )


def preview_lines(plan: Backfill) -> list[str]:
    """Return the missed ticks of a backfill, or the first and the last ones of many."""
    ticks = plan["ticks"]
    half = LISTED_MAX_TICKS // 2
    if len(ticks) <= LISTED_MAX_TICKS + 1:
        return [local_time(tick, plan["timezone"]) for tick in ticks]
    lines = [local_time(tick, plan["timezone"]) for tick in ticks[:half] + ticks[-half:]]
    return [*lines[:half], f"… and {len(ticks) - len(lines):,} more …", *lines[half:]]


def backfill_words(result: Backfill) -> str:
    """Describe what a backfill has done."""
    if not result["ticks"]:
        return (
            f"No job was enqueued, because the schedule {result['name']} has no missed ticks in "
            "this range."
        )
    words = f"Backfilled {quantity(len(result['ticks']), 'tick')} of the schedule {result['name']}"
    words += f": enqueued {quantity(len(result['job_ids']))} into the queue {result['queue']}."
    if result["queued"]:
        words += f" The maintenance leader enqueues {result['queued']:,} more, in order."
    return words


def change_words(change: Change, count: int) -> str:
    """Return the text of a question or a button: "Pause 40 schedules"."""
    return f"{change.action.capitalize()} {_object_of(change, count)}"


def changed_words(change: Change, result: CronChange) -> str:
    """Describe what a change of many schedules has done."""
    verb = f"{change.action.capitalize()}d"
    return f"{verb} {_object_of(change, result['count'])}.{_left_out(change, result)}"


def selected_words(change: Change, plan: CronChange) -> str:
    """Describe what a change of many schedules would do."""
    if not plan["count"] + plan["unchanged"] + plan["declared"]:
        return "No schedule matches."
    words = f"This would {change.action} {_object_of(change, plan['count'])}."
    if change.action == "remove" and plan["count"]:
        words += " Their arguments and ticks are deleted, which can't be undone."
    return words + _left_out(change, plan)


def _object_of(change: Change, count: int) -> str:
    targets = ("kind", change.to_kind), ("queue", change.to_queue)
    to = " and ".join(f"the {noun} {name}" for noun, name in targets if name)
    return quantity(count, "schedule") + (f" to {to}" if to else "")


def _left_out(change: Change, result: CronChange) -> str:
    reasons = {"pause": "already paused", "resume": "not paused"}
    already = reasons.get(change.action, "already up to date")
    others = (result["unchanged"], already), (result["declared"], "declared in code")
    words = ", ".join(f"{count:,} {reason}" for count, reason in others if count)
    return f" Left out: {words}." if words else ""


def warnings_of(rows: Iterable[CronJob]) -> list[str]:
    """Return the warnings of a list of schedules, each once."""
    return list(dict.fromkeys(warning for row in rows for warning in row.get("warnings", ())))


def has_ended(row: CronJob) -> bool:
    """Return whether a schedule has no tick left before its end."""
    return row["end_at"] is not None and row["next_fire_at"] is None and not row["last_error"]


def _state(row: CronJob) -> Iterator[str]:
    def at(moment: datetime) -> str:
        length = format_span((moment - row["now"]).total_seconds())
        relative = f"in {length}" if moment > row["now"] else f"{length} ago"
        return f"{local_time(moment, row['timezone'])} ({relative})"

    if row["retired_at"]:
        yield f"It was retired at {at(row['retired_at'])}, because no running program declares it."
    if row["paused_at"]:
        yield f"It was paused by {row['paused_by']} at {at(row['paused_at'])}."
    if row["last_error"]:
        yield f"An error has stopped it: {row['last_error']}"
    if row["start_at"]:
        yield f"Its start is {at(row['start_at'])}."
    if row["end_at"] and has_ended(row):
        yield f"Its end is {at(row['end_at'])}, so no tick is left."
    elif row["end_at"]:
        yield f"Its end is {at(row['end_at'])}."
    yield from _next_tick(row, at)
    if row["versions"] > 1:
        yield f"Running workers declare it in {row['versions']} ways. The newest is in force."
    if row["app"]:
        yield f"The application {row['app']} declares it."
    else:
        yield "No code declares it, so it stays until it is removed."
    if row["offset_s"]:
        yield f"Its jitter delays each tick by {quantity(row['offset_s'], 'second')}."
    yield _totals(row)


def _next_tick(row: CronJob, at: Callable[[datetime], str]) -> Iterator[str]:
    if is_overdue(row):
        yield f"Its tick at {at(row['next_fires'][0])} is overdue."
        yield from row.get("warnings", ())
    elif row["next_fires"]:
        yield f"Its next tick is at {at(row['next_fires'][0])}."


def _totals(row: CronJob) -> str:
    jobs = quantity(row["fired_count"])
    last = "" if row["fired_at"] is None else f" Its last job is {row['last_job_id']}."
    if skipped := row["skipped_count"]:
        return f"It has enqueued {jobs}, and skipped {quantity(skipped, 'tick')}.{last}"
    return f"It has enqueued {jobs}.{last}"


def _jobs(row: CronJob) -> Iterator[str]:
    yield (
        f"Each tick enqueues a job of the kind {row['kind']} into the queue {row['queue']}, with "
        f"priority {row['priority']} and up to {quantity(row['max_attempts'], 'attempt')}."
    )
    if row["args"]:
        yield f"The arguments are {brief(row['args'])}."
    if row["tags"]:
        yield f"The tags are {', '.join(row['tags'])}."
    if row["ordering_key"]:
        yield f"The ordering key is {row['ordering_key']}."
    if row["concurrency_key"]:
        limit = quantity(row["concurrency_limit"] or 1)
        yield f"The concurrency key {row['concurrency_key']} allows {limit} at a time."
    if row["unique_opts"] is not None:
        yield "The jobs are unique, so a tick adds no job while another one holds its key."
    if expires := row["expires"]:
        if isinstance(expires, int | float):
            yield f"A job that hasn't started expires after {exact_span(expires)}."
        else:
            yield f"A job that hasn't started expires at {expires}."
    if isinstance(timeout := row["timeout"], int | float):
        yield f"Each attempt may run for {exact_span(timeout)}."
    if row["missed"] == "coalesce":
        yield "If ticks pass while no maintenance leader runs, one job makes up for all of them."
    else:
        yield "If ticks pass while no maintenance leader runs, each of them gets a job afterwards."
