"""`awa job …`: list, show and change single jobs. Use `awa bulk` to change many."""

from dataclasses import replace
from datetime import UTC, datetime
from itertools import zip_longest
from typing import Annotated, Any

import typer
from rich.console import Group, RenderableType
from rich.padding import Padding
from rich.syntax import Syntax
from rich.text import Text

from awa import dead_letters, rules, workflows
from awa.core import context as job_context
from awa.core.checks import check_priority, check_queue
from awa.core.db.reading import omitting_large
from awa.core.engine import change as engine
from awa.core.errors import shortened
from awa.core.job import JOB_COLUMNS, Job
from awa.core.json import to_text
from awa.core.query import operations
from awa.core.query.advising import history, remarks
from awa.core.query.filter import JobFilter
from awa.core.query.redaction.masking import hidden_in_output
from awa.core.query.redaction.shown import shown
from awa.core.states import WAITING_STATES, JobState
from awa.core.tasks.prepare import WORKFLOW_KEY
from awa.core.units.formatting import attempts, brief, quantity, with_zone
from awa.core.units.times import has_passed
from awa.jobs import change as jobs_change
from awa.jobs import listed_errors
from awa.jobs.causes.cli import count
from awa.jobs.change import UniqueKey
from awa.jobs.cli import edit, export, frames, live_status
from awa.jobs.cli.causes import OnlyKind, OnlyQueue, list_causes
from awa.jobs.cli.stored_jobs import UnneededYes
from awa.jobs.cli.unique import UniqueBy, unique_opts
from awa.jobs.edit import edit_job_args
from awa.jobs.listing import Listing, jobs_for_reader
from awa.jobs.step_results import without_hidden_steps
from awa.toolkit.cli.activity import activity
from awa.toolkit.cli.flags import Limit, Yes, with_flags
from awa.toolkit.cli.lists import ListFlags, list_read, with_list
from awa.toolkit.cli.options import refuse_repeated
from awa.toolkit.cli.output import Column, Output, StoredText, cell, fields_table, short_time
from awa.toolkit.cli.retries import confirm_if_copied
from awa.toolkit.cli.search import SearchWords, read_search
from awa.toolkit.cli.session import Session, in_session, require_choice, run
from awa.toolkit.cli.values import future_time, json_value, wrong

ARGS_SHOWN_LINES = 40
LISTED_ERROR_MAX_CHARS = 60


def job_document(job: Job[Any]) -> dict[str, Any]:
    """Return all columns of a job for JSON."""
    return shown({name: getattr(job, name) for name in JOB_COLUMNS})


def _result(job: Job[Any]) -> Any:
    return shown(_with_result(job))["result"]


def _with_result(job: Job[Any]) -> dict[str, Any]:
    names = ("id", "kind", "args", "metadata", "parent_id", "result")
    return {name: getattr(job, name) for name in names}


def job_line(job: Job[Any]) -> dict[str, Any]:
    """Return the row of a table."""
    document = job_document(job)
    return {
        "id": job.id,
        "kind": job.kind,
        "queue": job.queue,
        "state": str(job.state),
        "priority": job.priority,
        "attempts": attempts(job, separator="/"),
        "run_at": short_time(job.run_at),
        "tags": list(document["tags"]),
        "args": brief(document["args"]),
    }


def job_page(job: Job[Any], unique: UniqueKey | None = None, **more: str) -> RenderableType:
    """Return the columns, the unique key, the arguments and the errors of a job."""
    document = {**more, **job_document(job)}
    if unique is not None:
        document["unique"] = f"by {', '.join(unique['by'])}; {unique['description']}"
    args = document.pop("args")
    errors = document.pop("errors")
    document["id"] = str(document["id"])
    metadata = document["metadata"]
    document["metadata"] = {key: metadata[key] for key in metadata if not key.startswith("_awa_")}
    document["context"] = metadata.get(job_context.KEY)
    del document["attempt"], document["max_attempts"]
    document["attempt"] = attempts(job)
    document["interruptions"] = job.interruptions or None
    fields = {name: value for name, value in document.items() if value not in (None, {}, ())}
    is_omitted = isinstance(args, dict) and "_awa_omitted" in args
    parts: list[RenderableType] = [
        fields_table(fields),
        Text("arguments", style="bold"),
        Text("  Too large to show. Add --large-args.") if is_omitted else _json(args),
    ]
    if job.result is not None:
        parts += [
            Text("result", style="bold"),
            _json(_result(job)),
        ]
    if errors:
        parts.append(Text("errors, oldest first", style="bold"))
        for error, later in zip_longest(errors, errors[1:]):
            parts.append(_error_line(error))
            trace = error.get("traceback")
            # Attempts usually fail in the same way, so only the last one shows how.
            if trace and (later is None or trace != later.get("traceback")):
                text = StoredText(frames.without_own_frames(trace).rstrip())
                parts.append(Padding(text, (0, 0, 0, 4), expand=False))
    return Group(*parts)


def _json(value: Any) -> RenderableType:
    lines = to_text(value, indent=True).splitlines()
    if len(lines) > ARGS_SHOWN_LINES:
        left_out = len(lines) - ARGS_SHOWN_LINES
        lines = [
            *lines[:ARGS_SHOWN_LINES],
            f"… {quantity(left_out, 'more line')} (--json shows all)",
        ]
    code = Syntax(
        "\n".join(lines), "json", theme="ansi_dark", background_color="default", word_wrap=True
    )
    return Padding(code, (0, 0, 0, 2), expand=False)


def _error_line(error: dict[str, Any]) -> RenderableType:
    # An unknown argument is stored like an unknown kind.
    kind = f"{error['kind']}: " if error.get("kind") and "arguments" not in error else ""
    at = datetime.fromisoformat(error["at"]) if error.get("at") else None
    words = f"  attempt {error.get('attempt', '?')}, {cell(at)}: {kind}"
    return StoredText(words + str(error.get("error", "")))


app = typer.Typer(help="Show and change single jobs.", no_args_is_help=True)

JobId = Annotated[int, typer.Argument(metavar="ID", help="The job's id.", show_default=False)]

_COLUMNS = (
    Column("id", "ID", right=True, plain=True),
    Column("kind", "KIND"),
    Column("queue", "QUEUE"),
    Column("state", "STATE"),
    Column("wait_reasons", "NOTE", elastic=True, wrap=True, min_width=12),
    Column("priority", "PRIO", right=True, minor=True),
    Column("attempts", "TRY", right=True, minor=True),
    Column("run_at", "RUN AT", optional=True),
    Column("waits", "WORKFLOW", elastic=True, wrap=True),
    Column("error", "LAST ERROR", elastic=True),
    Column("period_error", "ERROR IN PERIOD", elastic=True),
    Column("tags", "TAGS", elastic=True, minor=True),
    Column("args", "ARGUMENTS", elastic=True, minor=True),
)


@app.command("list")
@with_flags
def list_jobs(
    context: typer.Context,
    words: SearchWords = None,
    *,
    state: Annotated[
        JobState | None, typer.Option(help="Only in this state.", case_sensitive=False)
    ] = None,
    kind: OnlyKind = None,
    queue: OnlyQueue = None,
    tag: Annotated[str | None, typer.Option(help="Only with this tag.")] = None,
    listed: ListFlags,
    limit: Limit = 20,
    before_id: Annotated[
        int | None,
        typer.Option(metavar="ID", help="Only jobs with smaller ids (for the next page)."),
    ] = None,
) -> None:
    """List jobs, newest first. Secrets are hidden without --reveal."""
    refuse_repeated(context, "--state", "--kind", "--queue", "--tag")
    options = {"state": state, "kind": kind, "queue": queue, "tag": tag}
    fields = {name: value for name, value in options.items() if value is not None}
    searched = read_search(context, words).given()
    if twice := fields.keys() & searched.keys():
        raise wrong("SEARCH", f"{min(twice)} is in the search and in an option; keep one of them")
    chosen = with_list(context, JobFilter.parse(searched | fields), listed, is_preview=False)
    if before_id is not None:
        require_choice(context, allow_all=False)

    async def work(session: Session) -> None:
        session.if_interrupted = "Interrupted. The search is unfinished."
        async with activity(session.out, "Searching jobs"):
            job_filter = await session.call(operations.resolved, chosen)
            pages = await session.parts(
                jobs_for_reader, job_filter, limit=limit, before_id=before_id
            )
        # With the same columns, the databases of a fleet share one table.
        lines = [
            line for out, listing in pages if not out.as_json for line in _lines(listing, chosen)
        ]
        columns = [column for column in _COLUMNS if any(line[column.key] for line in lines)]
        if any(line["error"] for line in lines):  # long errors must not push out the arguments
            columns = [
                replace(column, minor=False) if column.key == "args" else column
                for column in columns
            ]
        for out, listing in pages:
            _list(context, out, listing, chosen, columns, limit=limit)

    run(context, work)


def _lines(listing: Listing, job_filter: JobFilter) -> list[dict[str, Any]]:
    return [
        {
            **job_line(job),
            **_error_cells(job, job_filter),
            "waits": listing.waits.get(job.id, {}).get("description"),
            "wait_reasons": listing.wait_reasons.get(job.id),
        }
        for job in listing.jobs
    ]


def _error_cells(job: Job[Any], job_filter: JobFilter) -> dict[str, str | None]:
    errors = job_document(job)["errors"] if listed_errors.is_about_errors(job_filter) else []
    texts = {
        "error": listed_errors.last_error(errors),
        "period_error": listed_errors.period_error(job_filter, errors),
    }
    return {
        name: text and shortened(" ".join(text.split()), LISTED_ERROR_MAX_CHARS)
        for name, text in texts.items()
    }


def _list(
    context: typer.Context,
    out: Output,
    listing: Listing,
    job_filter: JobFilter,
    columns: list[Column],
    *,
    limit: int,
) -> None:
    jobs = listing.jobs
    warnings = listing.warnings
    reach = remarks.by_database({out.database or "": listing.reach.oldest})
    hints = [*listing.advice, *reach, *listing.reach.retention]
    more = jobs[-1].id if len(jobs) == limit else None
    if out.as_json:
        page = {"items": [job_document(job) for job in jobs], "next_before_id": more}
        warnings = [*warnings, *list_read(context).values()]
        out.json(remarks.added(page | history.field(hints), warnings))
        return
    out.listing(_lines(listing, job_filter), columns, empty="\n".join(["No jobs found.", *hints]))
    out.warn(warnings)
    if more is not None:
        out.more("--before-id", more)


app.command("count")(count)
app.command("causes")(list_causes)
app.command("export")(export.export)


@app.command("show")
@in_session
async def show(
    session: Session,
    job_id: JobId,
    large_args: Annotated[
        bool, typer.Option("--large-args", help="Also read arguments above 256 KiB.")
    ] = False,
    stack: Annotated[
        bool, typer.Option("--stack", help="Show the current stack of a running job.")
    ] = False,
) -> None:
    """Show a job with all details. Secrets are hidden without --reveal."""
    async with (
        session.connection() as conn,
        omitting_large(conn, None if large_args else 1),
    ):
        job = await engine.get_job(conn, job_id)
        result = await without_hidden_steps(conn, _with_result(job), hidden_in_output.get())
        job = replace(job, result=result)
        key = await jobs_change.key_document(conn, job_id, job.queue, job.state)
        rule = await rules.holding(conn, job_id) if job.state in WAITING_STATES else None
    async with session.connection() as conn:
        situation = await live_status.read(conn, job_id, with_stack=stack)
        awaited = (await workflows.waits(conn, [job_id])).get(job_id)
    where = {"database": session.out.database} if session.out.database else {}
    if session.out.as_json:
        more = {"unique": key, "result": _result(job), "origin": situation["origin"]}
        more["interruptions"] = job.interruptions
        more["whereabouts"] = {name: part for name, part in situation.items() if name != "origin"}
        session.out.json({**where, **job_document(job), **more})
    else:
        session.out.show(job_page(job, key, **where))
        live_status.show(session.out, job_id, job.state, situation)
        if awaited:
            session.out.literally(f"{awaited['description']}.")
        if WORKFLOW_KEY in job.metadata:
            session.out.say(f"For its history and what it waits for: awa workflow show {job_id}")
    if rule is not None and not session.out.as_json:
        verb = "holds" if rule["is_held"] or rule["action"] == "hold" else "applies to"
        session.out.warn([f"{rules.in_words(rule)} {verb} this job. {rule['why'] or ''}".rstrip()])


@app.command("cancel")
def cancel(
    context: typer.Context,
    *,
    job_id: Annotated[
        int | None,
        typer.Argument(metavar="[ID]", help="The job's id. Not needed with --unique-by."),
    ] = None,
    unique_by: UniqueBy = None,
    kind: Annotated[str | None, typer.Option(help="The job's kind for --unique-by.")] = None,
    args: Annotated[
        str | None,
        typer.Option(metavar="JSON", help="The job's arguments for --unique-by, or @file."),
    ] = None,
    queue: Annotated[
        str | None, typer.Option(help="The job's queue for --unique-by queue.")
    ] = None,
    reason: Annotated[
        str | None,
        typer.Option(metavar="TEXT", help="The reason, stored with the job and in the timeline."),
    ] = None,
) -> None:
    """Cancel a job. If it is running, its handler is asked to stop."""
    if (job_id is None) is (unique_by is None):
        raise wrong("ID", "pass the job's id, or --unique-by", "awa job cancel 41007")
    opts = unique_opts(unique_by)
    arguments = None if args is None else json_value(args, "--args")

    async def by_id(session: Session) -> None:
        assert job_id is not None
        warnings: list[str] = []
        async with session.connection() as conn:
            job = await jobs_change.cancel_job(conn, job_id, reason=reason, warn=warnings.extend)
        result = remarks.added(job_document(job), warnings)
        session.out.result(result, f"Job {job.id} is {job.state}.")

    async def by_key(session: Session) -> None:
        key = jobs_change.key_of(arguments, {"kind": kind, "queue": queue, "unique_opts": opts})
        for out, (job, warnings) in await session.parts(jobs_change.cancel_key_holder, key, reason):
            out.result(remarks.added(job_document(job), warnings), f"Job {job.id} is {job.state}.")

    if job_id is None:
        require_choice(context)
    run(context, by_key if job_id is None else by_id)


def _either(argument: str | None, option: list[str] | None, name: str) -> str:
    """Return a value that can also be given with the option of `awa bulk`."""
    values = (option or []) + ([] if argument is None else [argument])
    if len(values) != 1:
        raise wrong(name, f"expected one value, either after the job's id or with {name}")
    return values[0]


@app.command("retry")
@in_session
async def retry(session: Session, job_id: JobId, yes: Yes = False) -> None:
    """Run a failed, cancelled, scheduled or retryable job now."""
    await confirm_if_copied(session, job_id, yes=yes)
    warnings: list[str] = []
    async with session.connection() as conn:
        is_dead_letter = await dead_letters.is_dead_letter(conn, job_id)
        retry_job = dead_letters.retry_one if is_dead_letter else jobs_change.retry_job
        job = await retry_job(conn, job_id, warn=warnings.extend)
    session.out.result(
        remarks.added(job_document(job), warnings), f"Job {job_id} is {job.state} again."
    )


@app.command("set-priority")
@in_session
async def set_priority(
    session: Session,
    job_id: JobId,
    priority: Annotated[int, typer.Argument(help="1 (first) to 4.")],
) -> None:
    """Change the priority of a waiting job."""
    warnings: list[str] = []
    async with session.connection() as conn:
        job = await jobs_change.set_job_priority(conn, job_id, priority, warn=warnings.extend)
    session.out.result(
        remarks.added(job_document(job), warnings), f"Job {job_id} has priority {priority}."
    )


@app.command("move")
@in_session
async def move(
    session: Session,
    job_id: JobId,
    queue: Annotated[str | None, typer.Argument(help="The queue to move it to.")] = None,
    *,
    to: Annotated[list[str] | None, typer.Option(metavar="NAME", help="Instead of QUEUE.")] = None,
    _yes: UnneededYes = False,
    priority: Annotated[int | None, typer.Option(help="The new priority, 1 to 4.")] = None,
) -> None:
    """Move a waiting job to another queue."""
    check_queue(queue := _either(queue, to, "--to"))
    if priority is not None:
        check_priority(priority)
    warnings: list[str] = []
    async with session.connection() as conn:
        job = await jobs_change.move_job(conn, job_id, queue, priority, warn=warnings.extend)
    words = f"Job {job_id} is now in the queue {queue}."
    session.out.result(remarks.added(job_document(job), warnings), words)


@app.command("reschedule")
def reschedule(
    context: typer.Context,
    job_id: JobId,
    run_at: Annotated[
        str | None, typer.Argument(help="Such as 'tomorrow 09:00' (local time) or 2h.")
    ] = None,
    at: Annotated[
        list[str] | None, typer.Option("--run-at", metavar="TIME", help="Instead of RUN_AT.")
    ] = None,
    _yes: UnneededYes = False,
) -> None:
    """Change when a waiting job is due."""
    moment = future_time(_either(run_at, at, "--run-at"), "run_at", datetime.now(UTC))
    if has_passed(moment):
        hint = f"to run the job now: awa job reschedule {job_id} now"
        raise wrong("run_at", f"run_at: {with_zone(moment)} has passed", hint)

    async def work(session: Session) -> None:
        warnings: list[str] = []
        async with session.connection() as conn:
            job = await jobs_change.reschedule_job(conn, job_id, moment, warn=warnings.extend)
        due = f"at {with_zone(moment)}" if job.state != "available" else "now"
        session.out.result(
            remarks.added(job_document(job), warnings), f"Job {job_id} is due {due}."
        )

    run(context, work)


@app.command("edit-args")
def edit_args(
    context: typer.Context,
    job_id: JobId,
    set_: edit.Set = None,
    remove: edit.Remove = None,
    rename: edit.Rename = None,
) -> None:
    """Set, remove or rename arguments of a waiting, failed or cancelled job."""
    edits = edit.read_edits(set=set_, remove=remove, rename=rename)

    async def work(session: Session) -> None:
        async with session.connection() as conn:
            job = await edit_job_args(conn, job_id, edits)
        session.out.result(job_document(job), f"Job {job_id} has the arguments {brief(job.args)}.")

    run(context, work)
