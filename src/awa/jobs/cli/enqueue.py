"""`awa enqueue`: add one job, or many from files.

Files are added in one transaction. An invalid job is reported with its line, and nothing is added.
"""

import asyncio
import inspect
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from itertools import chain, repeat
from typing import Annotated, Any, Final, cast, get_args, get_origin

import typer

from awa.core.context import call_with
from awa.core.db.run import Connection
from awa.core.engine.inserting.enqueue import Inserted, enqueue_many, enqueue_one
from awa.core.engine.inserting.published import JobByName, PublishedOptions
from awa.core.errors import UniqueConflict, ValidationError
from awa.core.fleet.roster import database_for
from awa.core.formats.files import File
from awa.core.options import JOB_OPTIONS, JobOptions, Option, UniqueOpts, check_options
from awa.core.query.advising import remarks
from awa.core.tasks.prepare import NewJob
from awa.core.units.formatting import duration, quantity, rate
from awa.core.units.times import duration as typed_duration
from awa.jobs.cli.job_files import CheckedJobs, chunks, jobs_of, one_job
from awa.jobs.cli.stored_jobs import StoredJobs, UnneededYes
from awa.jobs.cli.unique import OnConflict, UniqueBy, UniqueStates, of_the_input, unique_opts
from awa.toolkit.cli.errors import Interrupted
from awa.toolkit.cli.options import options_of
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.progress import progress
from awa.toolkit.cli.session import Session, connections, require_choice, run_in_turn, whole_fleet
from awa.toolkit.cli.values import checked_object, json_object, wrong

REPEATED_MAX_JOBS: Final = 10_000_000


def _with_job_options(command: Callable[..., None]) -> Callable[..., None]:
    """Give a command an option for each job option instead of `**options`."""
    signature = inspect.signature(command, eval_str=True)
    parameters = [p for p in signature.parameters.values() if p.kind is not p.VAR_KEYWORD]
    options = [
        _parameter(name, *JOB_OPTIONS[name]) for name in JOB_OPTIONS if name != "unique_opts"
    ]
    vars(command)["__signature__"] = signature.replace(parameters=[*parameters, *options])
    return command


def _flag(name: str) -> str:
    """Return the command line option for a job option. A list is an option that can be repeated."""
    return f"--{name.replace('_', '-')}".removesuffix("s" if _is_list(name) else "")


def _is_list(name: str) -> bool:
    return get_origin(get_args(JOB_OPTIONS[name][0])[0]) not in (None, Mapping)


def _parameter(name: str, hint: Any, option: Option) -> inspect.Parameter:
    """Return the parameter of a job option."""
    kind = get_args(hint)[0]
    is_list = _is_list(name)
    metavar = "TAG" if is_list else _METAVARS.get(get_origin(kind) or kind)
    default = "" if option.default is None else f" Default: the task's, or {option.default}."
    declared = typer.Option(_flag(name), help=option.help + default, metavar=metavar)
    item_type = int if kind is int else str
    value_type: Any = list[str] if is_list else item_type
    return inspect.Parameter(
        name,
        inspect.Parameter.KEYWORD_ONLY,
        default=None,
        annotation=Annotated[value_type | None, declared],
    )


def _parsed(name: str, value: Any) -> Any:
    """Return the value of an option, whose type is an object if it is given as JSON."""
    if name == "run_at" and (length := typed_duration(value)) is not None:
        return datetime.now(UTC) + length
    is_json = get_origin(get_args(JOB_OPTIONS[name][0])[0]) is Mapping
    return json_object(value, _flag(name)) if is_json else value


_METAVARS: Final = {datetime: "TIME", Mapping: "JSON"}
_Files = Annotated[
    list[str] | None,
    typer.Option(
        metavar="PATH",
        help="A file with one JSON job per line, an array of jobs, or the JSON of job export, "
        "list or show; plain, or named .gz. - reads standard input. Repeatable.",
    ),
]
_NoTaskOptions = Annotated[
    bool, typer.Option("--no-task-options", help="Ignore the task's options, such as its debounce.")
]


@_with_job_options
def enqueue(
    context: typer.Context,
    *,
    file: _Files = None,
    times: Annotated[
        int, typer.Option("--repeat", metavar="N", help="Enqueue everything N times.", min=1)
    ] = 1,
    args: Annotated[
        str | None, typer.Option(metavar="JSON", help="The arguments as a JSON object, or @file.")
    ] = None,
    key: Annotated[
        str | None,
        typer.Option(help="In a fleet, the key that selects the database, such as a tenant's ID."),
    ] = None,
    job_context: Annotated[
        str | None,
        typer.Option(
            "--context",
            metavar="JSON",
            help="The context of the jobs as a JSON object, such as their tenant, or @file.",
        ),
    ] = None,
    unique_by: UniqueBy = None,
    unique_state: UniqueStates = None,
    on_conflict: OnConflict = None,
    no_task_options: _NoTaskOptions = False,
    _yes: UnneededYes = False,
    **options: Any,
) -> None:
    """Add jobs. With --file, the other options apply to lines that don't set them."""
    unique = unique_opts(unique_by, unique_state, None if file else on_conflict)
    _check({"unique_opts": cast("UniqueOpts", {"on_conflict": on_conflict})})
    job_options = {
        name: _parsed(name, value) for name, value in options.items() if value not in (None, [])
    }
    defaults = cast("JobOptions", {**job_options, "unique_opts": unique})
    _check(defaults)
    values = {} if job_context is None else json_object(job_context, "--context")
    if key is not None:
        _select_database(context, key)
    require_choice(context)
    if not file:
        job = call_with(values, _single_job, defaults, args)
        job = job._replace(explicit_options=None) if no_task_options else job
        work = partial(_enqueue_one, job=job)
        if times > 1:
            _check_repeated(1, times)
            work = partial(_enqueue_all, jobs=[job], count=1, times=times)
        run_in_turn(context, work)
    elif args is not None:
        raise wrong(
            "--args", "--args can't be combined with --file", "set args in each line of the file"
        )
    else:
        with closing(CheckedJobs()) as jobs:
            began = time.monotonic()
            out = Output(as_json=options_of(context).as_json)
            read = partial(_read, task_options=not no_task_options)
            empty, stored = call_with(values, read, out, file, defaults, jobs, on_conflict)
            read_s = time.monotonic() - began
            _check_repeated(jobs.count, times)
            empty += stored.warn_first(out)
            work = partial(
                _enqueue_all,
                jobs=jobs,
                count=jobs.count,
                times=times,
                empty=empty,
                read_s=read_s,
                on_conflict=on_conflict,
            )
            run_in_turn(context, work)


def _check_repeated(count: int, times: int) -> None:
    """Refuse a mistyped --repeat, whose one transaction would fill the database."""
    if times > (most := max(REPEATED_MAX_JOBS // max(count, 1), 1)):
        message = f"--repeat can add at most {REPEATED_MAX_JOBS:,} jobs at once"
        raise wrong("--repeat", message, f"use --repeat {most} or less")


def _select_database(context: typer.Context, key: str) -> None:
    """Continue as if --database had named the database of the key."""
    options = options_of(context)
    if options.database is not None:
        raise wrong("--key", "--key can't be combined with --database", "leave out one of them")
    if not (urls := whole_fleet(options)):
        raise wrong("--key", "--key requires a fleet", "set AWA_DATABASES, or leave out --key")
    context.obj = replace(options, database=asyncio.run(database_for(connections(urls), key)))


def _read(
    out: Output,
    paths: list[str],
    defaults: JobOptions,
    jobs: CheckedJobs,
    on_conflict: str | None,
    *,
    task_options: bool,
) -> tuple[list[str], StoredJobs]:
    """Read and check all files. Returns warnings about empty ones, and the counts of copies."""
    warnings = []
    stored = StoredJobs()
    try:
        with progress(out, "Reading", None, "jobs") as bar:
            for file in (File(path, "file") for path in paths):
                before = jobs.count
                for chunk in chunks(
                    jobs_of(file, defaults, stored, on_conflict, task_options=task_options)
                ):
                    jobs.add(chunk)
                    bar.at(jobs.count)
                if jobs.count == before:
                    warnings.append(f"There are no jobs in {file.name}.")
            bar.at(jobs.count, total=jobs.count)
    except KeyboardInterrupt:
        raise Interrupted(_INTERRUPTED) from None
    return warnings, stored


def _check(options: JobOptions) -> None:
    """Check job options. The error names the options of the command line."""
    try:
        check_options(options)
    except ValidationError as problem:
        message = "; ".join(
            f"{_flag(p.field) if p.field in JOB_OPTIONS else p.field}: {p.message}"
            for p in problem.fields
        )
        raise ValidationError(message, fields=problem.fields) from None


_USAGE_HINT: Final = (
    'for example: --kind send_email --args \'{"to": "ada@example.org"}\', or --file jobs.ndjson'
)


def _single_job(defaults: JobOptions, args: str | None) -> JobByName:
    if "kind" not in defaults:
        raise wrong("--kind", "--kind or --file is required", _USAGE_HINT)
    if args is None:
        return one_job({}, defaults)
    return checked_object(
        args, "--args", (), lambda arguments: one_job({"args": arguments}, defaults)
    )


_INTERRUPTED: Final = "Interrupted. Nothing was enqueued."
_IN_DOUBT: Final = "Interrupted. The jobs may have been enqueued; check with: awa job list"
_DUPLICATE_TEXTS: Final = {"ignored": "stays as it is", "replaced": "was replaced"}


async def _enqueue_one(session: Session, job: JobByName) -> None:
    session.if_interrupted = _INTERRUPTED
    published = PublishedOptions()
    async with session.connection() as conn:
        (new,) = await published.add_to(conn, [job])
        warnings = await remarks.NewNames().about(conn, [new.options])
        session.if_interrupted = _IN_DOUBT
        try:
            inserted = await enqueue_one(conn, new)
        except UniqueConflict as conflict:
            raise of_the_input(conflict, [new]) from None
    queue = new.options["queue"]
    result = {"id": inserted.job_id, "state": inserted.state, "queue": queue, "enqueued": 1}
    result = remarks.added(result, warnings)
    if inserted.insertion == "inserted":
        session.out.result(
            result, f"Enqueued as job {inserted.job_id}, {inserted.state} in {queue}."
        )
        return
    result |= {"enqueued": 0, "insertion": inserted.insertion}
    session.out.result(
        result,
        f"Job {inserted.job_id} holds the unique key and {_DUPLICATE_TEXTS[inserted.insertion]}.",
    )


async def _enqueue_all(
    session: Session,
    jobs: Iterable[JobByName],
    count: int,
    times: int,
    *,
    empty: Sequence[str] = (),
    read_s: float = 0.0,
    on_conflict: str | None = None,
) -> None:
    """Add all jobs in one transaction, in parts, to limit memory. `empty` are the warnings from
    reading them, and `read_s` is how long that took.
    """
    session.if_interrupted = _INTERRUPTED
    began = time.monotonic() - read_s
    states: Counter[str] = Counter()
    typos = remarks.NewNames()
    published = PublishedOptions(on_conflict)
    warnings = list(empty)
    with progress(session.out, "Enqueueing", count * times, "jobs") as bar:
        async with session.connection() as conn, conn.transaction():
            for input_jobs in chunks(chain.from_iterable(repeat(jobs, times))):
                chunk = await published.add_to(conn, input_jobs)
                warnings += await typos.about(conn, [job.options for job in chunk])
                inserted = await _insert(conn, chunk, states.total())
                states.update(job.state or job.insertion for job in inserted)
                bar.at(states.total())
            session.if_interrupted = _IN_DOUBT  # the commit follows
    seconds = time.monotonic() - began
    duplicates = {
        insertion: states[insertion] for insertion in _DUPLICATE_TEXTS if states[insertion]
    }
    enqueued = states.total() - sum(duplicates.values())
    per_s = enqueued / seconds
    duplicates_text = "".join(
        f", {quantity(number, 'job')} {insertion}" for insertion, number in duplicates.items()
    )
    result = {"enqueued": enqueued, "seconds": seconds, "rate_per_s": per_s, **states}
    session.out.result(
        remarks.added(result, warnings),
        f"Enqueued {quantity(enqueued, 'job')} in {duration(seconds)} ({rate(per_s)})"
        f"{duplicates_text}.",
    )


async def _insert(conn: Connection, chunk: list[NewJob], before: int) -> list[Inserted]:
    try:
        return await enqueue_many(conn, chunk)
    except UniqueConflict as conflict:
        raise of_the_input(conflict, chunk, before) from None
