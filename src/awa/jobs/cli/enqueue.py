"""`awa enqueue`: add one job, or many from a file with one JSON object per line.

A file is added in one transaction. An invalid line is reported with its number, and nothing is
added.
"""

import gzip
import inspect
import time
import zlib
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from itertools import chain, islice, repeat
from pathlib import Path
from typing import Annotated, Any, Final, cast, get_args, get_origin

import orjson
import typer

from awa.core import json
from awa.core.db.run import Connection
from awa.core.engine.enqueue import Inserted, enqueue_many, enqueue_one
from awa.core.errors import UniqueConflict, ValidationError
from awa.core.formatting import duration, quantity, rate
from awa.core.options import JOB_OPTIONS, JobOptions, Option, check_options
from awa.core.prepare import NewJob, prepare
from awa.jobs.cli.unique import OnConflict, UniqueBy, UniqueStates, of_the_input, unique_opts
from awa.jobs.client import JobMethods
from awa.toolkit.cli.progress import progress
from awa.toolkit.cli.session import Scope, Session, run
from awa.toolkit.cli.values import json_object, json_value, reason_of, wrong

GZIP_MAGIC: Final = b"\x1f\x8b"


class JobFile:
    """A file of jobs, optionally compressed with gzip. It is read several times instead of kept in
    memory.
    """

    def __init__(self, path: Path) -> None:
        self.path = path

    def count(self) -> int:
        """Return the number of jobs, for the progress bar."""
        return sum(1 for line in self._lines() if line.strip())

    def jobs(self, defaults: JobOptions) -> Iterator[NewJob]:
        """Yield the job of each line.

        Raises ValidationError with the number of the first wrong line.
        """
        for line_no, line in enumerate(self._lines(), 1):
            if not line.strip():
                continue
            try:
                yield one_job(_object(line), defaults)
            except ValidationError as error:
                where = f"line {line_no} of {self.path}: {error.message}"
                raise ValidationError(where, hint=error.hint, fields=error.fields) from None

    def _lines(self) -> Iterator[bytes]:
        try:
            with self.path.open("rb") as plain:
                packed = plain.read(len(GZIP_MAGIC)) == GZIP_MAGIC
                plain.seek(0)
                yield from gzip.GzipFile(fileobj=plain) if packed else plain
        except (OSError, EOFError, zlib.error) as error:
            raise wrong("--file", f"can't read {self.path}: {reason_of(error)}") from None


def one_job(document: Mapping[str, Any], defaults: JobOptions) -> NewJob:
    """Return the job that a JSON object describes, with defaults for what it leaves out."""
    args = document.get("args", {})
    if not isinstance(args, dict):
        raise wrong("args", f"args: expected a JSON object, got {type(args).__name__}")
    options = {**defaults, **{name: document[name] for name in document if name != "args"}}
    if options.get("kind") is None:
        raise wrong(
            "kind", "kind: is required", "set it in this line, or for all lines with --kind"
        )
    return prepare(args, check_options(cast("JobOptions", options)))


def _object(line: bytes) -> dict[str, Any]:
    try:
        document = json.loads(line)
    except orjson.JSONDecodeError as error:
        raise wrong("file", f"not JSON: {error}") from None
    if not isinstance(document, dict):
        raise wrong("file", "not a JSON object")
    return document


CHUNK_JOBS: Final = 500


def _with_job_options(command: Callable[..., None]) -> Callable[..., None]:
    """Give a command an option for each job option instead of `**options`."""
    signature = inspect.signature(command, eval_str=True)
    own = [p for p in signature.parameters.values() if p.kind is not p.VAR_KEYWORD]
    options = [
        _parameter(name, *JOB_OPTIONS[name]) for name in JOB_OPTIONS if name != "unique_opts"
    ]
    vars(command)["__signature__"] = signature.replace(parameters=[*own, *options])
    return command


def _flag(name: str) -> str:
    """Return the command line option for a job option. A list is an option that can be repeated."""
    return f"--{name.replace('_', '-')}".removesuffix("s" if _is_list(name) else "")


def _is_list(name: str) -> bool:
    return get_origin(get_args(JOB_OPTIONS[name][0])[0]) not in (None, Mapping)


def _parameter(name: str, hint: Any, option: Option) -> inspect.Parameter:
    """Return the parameter of a job option."""
    kind, is_list = get_args(hint)[0], _is_list(name)
    metavar = "TAG" if is_list else _METAVARS.get(get_origin(kind) or kind)
    declared = typer.Option(_flag(name), help=option.help, metavar=metavar)
    taken: Any = int if kind is int else list[str] if is_list else str
    return inspect.Parameter(
        name,
        inspect.Parameter.KEYWORD_ONLY,
        default=option.default,
        annotation=Annotated[taken | None, declared],
    )


def _parsed(name: str, value: Any) -> Any:
    """Return the value of an option, whose type is an object if it is given as JSON."""
    is_json = get_origin(get_args(JOB_OPTIONS[name][0])[0]) is Mapping
    return json_object(value, _flag(name)) if is_json else value


_METAVARS: Final = {datetime: "TIME", Mapping: "JSON"}


@_with_job_options
def enqueue(
    context: typer.Context,
    *,
    file: Annotated[
        Path | None,
        typer.Option(
            metavar="PATH", help="An NDJSON file with one job per line, plain or gzipped."
        ),
    ] = None,
    times: Annotated[
        int, typer.Option("--repeat", metavar="N", help="Enqueue everything N times.", min=1)
    ] = 1,
    args: Annotated[
        str | None, typer.Option(metavar="JSON", help="The arguments as a JSON object, or @file.")
    ] = None,
    unique_by: UniqueBy = None,
    unique_state: UniqueStates = None,
    on_conflict: OnConflict = None,
    **options: Any,
) -> None:
    """Add jobs. With --file, the other options apply to lines that don't set them."""
    unique = unique_opts(unique_by, unique_state, on_conflict)
    given = {
        name: _parsed(name, value) for name, value in options.items() if value not in (None, [])
    }
    defaults = cast("JobOptions", {**given, "unique_opts": unique})
    _check(defaults)
    if file is None:
        job = _one(defaults, args)
        if times == 1:
            run(context, lambda session: _enqueue_one(session, job), JobMethods, Scope.CHOSEN)
        else:
            run(
                context,
                lambda session: _enqueue_all(session, repeat(job, times), times),
                JobMethods,
                Scope.CHOSEN,
            )
    elif args is not None:
        raise wrong(
            "--args", "--args can't be combined with --file", "set args in each line of the file"
        )
    else:
        jobs = JobFile(file)

        async def work(session: Session[JobMethods]) -> None:
            source = chain.from_iterable(jobs.jobs(defaults) for _ in repeat(None, times))
            await _enqueue_all(session, source, jobs.count() * times)

        run(context, work, JobMethods, Scope.CHOSEN)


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


_WHAT: Final = (
    'for example: --kind send_email --args \'{"to": "ada@example.org"}\', or --file jobs.ndjson'
)


def _one(defaults: JobOptions, args: str | None) -> NewJob:
    if "kind" not in defaults:
        raise wrong("--kind", "--kind or --file is required", _WHAT)
    return one_job({} if args is None else {"args": json_value(args, "--args")}, defaults)


_HELD: Final = {"ignored": "stays as it is", "replaced": "was replaced"}


async def _enqueue_one(session: Session[JobMethods], job: NewJob) -> None:
    session.if_interrupted = "Interrupted. Nothing was enqueued."
    queue = job.options["queue"]
    async with session.client.connection() as conn:
        try:
            done = await enqueue_one(conn, job)
        except UniqueConflict as conflict:
            raise of_the_input(conflict) from None
    result = {"id": done.job_id, "state": done.state, "queue": queue, "enqueued": 1}
    if done.insertion == "inserted":
        session.out.result(result, f"Enqueued as job {done.job_id}, {done.state} in {queue}.")
        return
    result |= {"enqueued": 0, "insertion": done.insertion}
    session.out.result(
        result, f"Job {done.job_id} holds the unique key and {_HELD[done.insertion]}."
    )


async def _enqueue_all(session: Session[JobMethods], source: Iterator[NewJob], total: int) -> None:
    """Add all jobs in one transaction, in parts, to limit memory."""
    session.if_interrupted = "Interrupted. Nothing was enqueued."
    began = time.monotonic()
    states: Counter[str] = Counter()
    with progress(session.out, "Enqueueing", total, "jobs") as bar:
        async with session.client.connection() as conn, conn.transaction():
            for chunk in _chunks(source):
                done = await _insert(conn, chunk, states.total())
                states.update(job.state or job.insertion for job in done)
                bar.at(states.total())
    seconds = time.monotonic() - began
    held = {insertion: states[insertion] for insertion in _HELD if states[insertion]}
    enqueued = states.total() - sum(held.values())
    per_s = enqueued / seconds
    held_text = "".join(
        f", {quantity(jobs, 'job')} {insertion}" for insertion, jobs in held.items()
    )
    session.out.result(
        {"enqueued": enqueued, "seconds": seconds, "rate_per_s": per_s, **states},
        f"Enqueued {quantity(enqueued, 'job')} in {duration(seconds)} ({rate(per_s)}){held_text}.",
    )


async def _insert(conn: Connection, chunk: list[NewJob], before: int) -> list[Inserted]:
    try:
        return await enqueue_many(conn, chunk)
    except UniqueConflict as conflict:
        raise of_the_input(conflict, before) from None


def _chunks(source: Iterator[NewJob]) -> Iterator[list[NewJob]]:
    while chunk := list(islice(source, CHUNK_JOBS)):
        yield chunk
