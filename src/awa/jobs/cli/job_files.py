"""Read and check the files of `awa enqueue`, before the first job is inserted."""

import pickle
import zlib
from collections.abc import Iterable, Iterator, Mapping
from tempfile import SpooledTemporaryFile
from typing import Any, Final, NamedTuple, cast

import orjson

from awa.core.checks import ARGS_MAX_BYTES, METADATA_MAX_BYTES
from awa.core.engine.inserting.enqueue import CHUNK_BYTES
from awa.core.engine.inserting.published import JobByName
from awa.core.errors import AwaError, ValidationError
from awa.core.formats.files import File, with_known_names
from awa.core.formats.json_objects import objects_of
from awa.core.json import to_json, with_long_integers
from awa.core.options import JOB_OPTIONS, UNIQUE_OPTIONS, JobOptions, check_options, check_run_at
from awa.core.tasks.prepare import prepare_alike, prepare_unchecked
from awa.jobs.cli.stored_jobs import Copy, StoredJobs, may_have_placeholders, refuse_placeholders
from awa.toolkit.cli.values import kind_of, wrong

CHUNK_JOBS: Final = 2_000
RUN_MAX_CHARS: Final = 64 * 1024
JOB_MAX_CHARS: Final = ARGS_MAX_BYTES + 2 * METADATA_MAX_BYTES
IN_MEMORY_MAX_BYTES: Final = 32 * 1024 * 1024

_FIELDS: Final = frozenset({"args", "task_options", *JOB_OPTIONS})
_FORM: Final = 'expected one job per line, such as {"kind": "send", "args": {…}}, or a JSON array'


def jobs_of(
    file: File,
    defaults: JobOptions,
    stored: StoredJobs | None = None,
    on_conflict: str | None = None,
    *,
    task_options: bool = True,
) -> Iterator[JobByName]:
    """Yield the jobs of a file. Raises ValidationError with the line of the first wrong one.

    `on_conflict` is the policy for unique jobs that have none. `task_options` is a default too.
    """

    def checked(entry: _Entry) -> JobByName:
        try:
            job = one_job(entry.fields, defaults, task_options=task_options)
            refuse_placeholders(entry.fields, job.args_json)
        except ValidationError as error:
            raise _blamed(file, error, entry.line, entry.number) from None
        if on_conflict and "unique_opts" in job.options:
            job.options["unique_opts"].setdefault("on_conflict", on_conflict)
        return job

    for first, *others in _runs(file, _entries(file, stored or StoredJobs())):
        yield (job := checked(first))
        if others:
            yield from _like(job, others) or map(checked, others)


class _Entry(NamedTuple):
    """A job of a file. It has a `number` if it shares its line with the job before it."""

    line: int
    number: int | None
    fields: dict[str, Any]


def _entries(file: File, stored: StoredJobs) -> Iterator[_Entry]:
    previous = 0
    number = 1
    for line, document in objects_of(file, wrapper="jobs", max_chars=JOB_MAX_CHARS, hint=_FORM):
        try:
            for fields in stored.new_jobs(document):
                named = fields if isinstance(fields, Copy) else with_known_names(fields, _FIELDS)
                yield _Entry(line, number if line == previous else None, named)
                previous = line
                number += 1
        except ValidationError as error:
            raise _blamed(file, error, line, number if line == previous else None) from None


def _blamed(file: File, error: ValidationError, line: int, number: int | None) -> ValidationError:
    if number is not None:
        error.message = f"job number {number}: {error.message}"
    return file.blamed(error, line)


def _runs(file: File, entries: Iterator[_Entry]) -> Iterator[list[_Entry]]:
    """Yield consecutive jobs that differ only in their arguments and their due time."""
    run: list[_Entry] = []
    shared = None
    end = 0
    try:
        for entry in entries:
            options = _options_text(entry.fields)
            if options is None or options != shared or file.chars_read > end:
                if run:
                    yield run
                run = []
                shared = options
                end = file.chars_read + RUN_MAX_CHARS
            run.append(entry)
    except ValidationError:
        if run:
            yield run  # an earlier job may be wrong too
        raise
    if run:
        yield run


def _options_text(fields: dict[str, Any]) -> bytes | None:
    """Return a job's other fields as text, in which `true` differs from `1`."""
    run_at = fields.get("run_at")
    if type(fields.get("args")) is not dict or not (run_at is None or type(run_at) is str):
        return None
    try:
        return orjson.dumps((type(fields) is Copy, {**fields, "args": 0, "run_at": run_at is None}))
    except orjson.JSONEncodeError:
        return None


def _like(job: JobByName, entries: list[_Entry]) -> list[JobByName] | None:
    """Return the rest of a checked job's run, or None if its jobs must be checked one by one."""
    alike = prepare_alike([entry.fields["args"] for entry in entries], job.options)
    if alike is None or may_have_placeholders(b"".join(alike[1])):
        return None
    times = [entry.fields.get("run_at") for entry in entries]
    try:
        options = {
            time: job.options | {"run_at": check_run_at(time)} if time is not None else job.options
            for time in set(times)
        }
    except ValidationError:
        return None
    return [
        JobByName(text, options[time], job.explicit_options, job.is_copy)
        for text, time in zip(alike[1], times, strict=True)
    ]


def one_job(
    document: Mapping[str, Any], defaults: JobOptions, *, task_options: bool = True
) -> JobByName:
    """Return the job that a JSON object describes, with defaults for what it leaves out."""
    args = document.get("args", {})
    if not isinstance(args, dict):
        if not isinstance(document, Copy):
            raise wrong("args", f"args: expected a JSON object, got {kind_of(args)}")
        job = one_job(Copy(document, args={}), defaults)  # SQL can enqueue any JSON
        return job._replace(args_json=to_json(with_long_integers(args)))
    # Null means the same as leaving an option out, so it doesn't replace a default.
    fields = {
        name: value
        for name, value in document.items()
        if name != "args" and (value is not None or name not in _FIELDS)
    }
    if not isinstance(applies := fields.pop("task_options", task_options), bool):
        raise wrong("task_options", f"task_options: expected true or false, got {kind_of(applies)}")
    if isinstance(unique := fields.get("unique_opts"), dict):
        fields["unique_opts"] = with_known_names(unique, UNIQUE_OPTIONS)
    options = check_options(cast("JobOptions", {**defaults, **fields}))
    if "kind" not in options:
        raise wrong(
            "kind", "kind: is required", "set it in this line, or for all lines with --kind"
        )
    names = None if isinstance(document, Copy) or not applies else tuple(options)
    job_to_store = prepare_unchecked(with_long_integers(args), options)
    return JobByName(*job_to_store, names, isinstance(document, Copy))


def chunks(jobs: Iterable[JobByName]) -> Iterator[list[JobByName]]:
    """Yield the jobs in lists that fit into one statement. A single job may be larger."""
    chunk: list[JobByName] = []
    size = 0
    for job in jobs:
        if len(chunk) == CHUNK_JOBS or (chunk and size + len(job.args_json) > CHUNK_BYTES):
            yield chunk
            chunk = []
            size = 0
        chunk.append(job)
        size += len(job.args_json)
    if chunk:
        yield chunk


class CheckedJobs:
    """Jobs that are kept compressed, in a temporary file if they are many.

    A pipe can be read only once, but `--repeat` and a fleet need its jobs several times. And a slow
    writer must not hold a transaction open.
    """

    def __init__(self) -> None:
        self._store = SpooledTemporaryFile(IN_MEMORY_MAX_BYTES)  # noqa: SIM115 -- see `close`
        self._sizes: list[int] = []
        self.count = 0

    def add(self, chunk: list[JobByName]) -> None:
        """Keep more jobs."""
        try:
            self._sizes.append(
                self._store.write(zlib.compress(pickle.dumps(list(map(tuple, chunk))), 1))
            )
        except OSError as error:
            raise AwaError(
                f"can't keep the jobs in a temporary file: {error.strerror}; nothing was enqueued",
                hint="set TMPDIR to a folder with free space, or split the input",
            ) from error
        self.count += len(chunk)

    def __iter__(self) -> Iterator[JobByName]:
        self._store.seek(0)
        for size in self._sizes:
            yield from map(JobByName._make, pickle.loads(zlib.decompress(self._store.read(size))))

    def close(self) -> None:
        """Delete the temporary file."""
        self._store.close()
