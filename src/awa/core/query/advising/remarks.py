"""Point out queues, kinds and ids that don't exist, for every interface.

A misspelt name is valid: as a filter it matches nothing, and as a target it creates a queue that no
worker serves. So these functions return sentences and refuse nothing. Call them before the change,
which may create the queue.
"""

import json
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Literal, TypeAlias, cast

from awa.core.db import run
from awa.core.db.errors import sqlstate
from awa.core.db.reading import STATEMENT_CANCELLED, bounded
from awa.core.db.run import Connection, Row
from awa.core.errors import AwaError, NotFound, TooSlow, nearest, shortened
from awa.core.fleet.gather import Databases, all_but, as_databases, gather
from awa.core.logs import NAME, Log
from awa.core.query.advising import all_queues, django_arguments, exclusions
from awa.core.query.filter import JobFilter
from awa.core.query.paths import PATH_FIELDS, each_path
from awa.core.query.redaction.masking import hidden_from_filters, hidden_in_output
from awa.core.query.searching import search_operators
from awa.core.units.formatting import quantity
from awa.core.warning_codes import Code, having, labelled, with_plain_warnings, without

KNOWN_MAX_ROWS: Final = 5_000
NAMES_MAX_MS: Final = 2_000
IDS_MAX_MS: Final = 10_000
SHOWN_MAX_COUNT: Final = 10
CHECKED_MAX_COUNT: Final = 20
RELEASES_SHOWN_COUNT: Final = 3
NO_WORKER: Final = "The jobs will wait there until you start a worker for it."
_UNKNOWN: Final = {
    "queue": "There is no queue {!r}.",
    "kind": "No job and no worker has the kind {!r}.",
}
_UNCHECKED: Final = {
    "queue": "Checking that the queue {} exists took too long.",
    "kind": "No recent job and no worker has the kind {!r}. Checking older jobs took too long.",
}

Noun: TypeAlias = Literal["queue", "kind"]


@dataclass(frozen=True, slots=True)
class _Unknown:
    """The names or ids that a database doesn't have, and names to suggest instead."""

    values: Collection[Any] = ()
    known: Sequence[str] = ()
    is_sure: bool = True
    """False if the search ran out of time."""
    has_other_type: bool = False
    """True for an argument that exists, but only as a list, an object or null."""

    def rules_out(self, name: str | None, any_of: Collection[str] | None) -> bool:
        """Return whether certainly no job has this name, or one of these names."""
        lacks_all = bool(any_of) and set(any_of or ()).issubset(self.values)
        return self.is_sure and (name in self.values or lacks_all)

    def hint(self, name: str) -> str:
        close = nearest(name, self.known)
        return f" Did you mean {close!r}?" if close else ""


@dataclass(frozen=True, slots=True)
class _Findings:
    queues: _Unknown
    kinds: _Unknown
    ids: _Unknown
    arguments: _Unknown
    misses_kwargs: bool
    idle: exclusions.IneffectiveExclusions
    of_target: list[str]


@dataclass(frozen=True, slots=True)
class Checked:
    """The remarks about a filter."""

    remarks: list[str]
    matches_nothing: bool = False
    """True if the filter needs a kind or a queue that certainly no job has."""


async def about(
    target: Connection | Databases,
    filter: JobFilter | Mapping[str, Any] | None,
    spec: Mapping[str, Any] | None = None,
    *,
    without: Collection[str] = (),
) -> list[str]:
    """Return remarks about the queues, kinds and ids of a filter, the jobs that it leaves out, and
    the `queue` of a spec.

    In a fleet, it is enough if one database knows a name of the filter. The target queue needs a
    worker in each. `without` names databases that are known to be unreachable.
    """
    return (await check(target, filter, spec, without=without)).remarks


async def check(
    target: Connection | Databases,
    filter: JobFilter | Mapping[str, Any] | None,
    spec: Mapping[str, Any] | None = None,
    *,
    without: Collection[str] = (),
    counted: Iterable[Mapping[str, Mapping[str, int]]] = (),
    has_matches: bool = False,
) -> Checked:
    """As `about`, and also return whether the names rule out every job.

    `counted` has numbers of jobs by queue and by kind. Their names need no lookup. With
    `has_matches`, a job has matched the filter, so its `kind`, `queue` and argument need none.
    """
    job_filter = JobFilter.parse(filter)
    queue = (spec or {}).get("queue")
    named = (job_filter, *job_filter.exclusions)
    queues = [name for part in named for name in (part.queue, *(part.queues or ())) if name]
    kinds = [name for part in named for name in (part.kind, *(part.kinds or ())) if name]
    for jobs_by in counted:
        queues = [name for name in queues if not jobs_by["queue"].get(name)]
        kinds = [name for name in kinds if not jobs_by["kind"].get(name)]
    if has_matches:
        queues = [name for name in queues if name != job_filter.queue]
        kinds = [name for name in kinds if name != job_filter.kind]
    path = job_filter.args_in["path"] if job_filter.args_in and not has_matches else None
    of_release = await _about_release(target, job_filter.release, without=without)
    has_names = queues or kinds or job_filter.ids or queue or path or job_filter.args_contains
    has_names = has_names or job_filter.args_in
    if not (has_names or exclusions.has_any(job_filter)):
        return Checked([*of_release, *about_spelling(job_filter), *job_filter.warnings()])

    async def find(_: str, conn: Connection) -> _Findings:
        return _Findings(
            await _unknown_names(conn, "queue", queues),
            await _unknown_names(conn, "kind", kinds),
            await _unknown_ids(conn, job_filter.ids or []),
            await _unknown_argument(conn, path) if path else _Unknown(),
            await django_arguments.are_missed(conn, job_filter),
            await exclusions.find(conn, job_filter),
            await about_target(conn, queue, named_kinds(job_filter)) if queue else [],
        )

    databases = as_databases(target)
    findings = (await gather(all_but(databases, without), find)).results
    where = f"{', '.join(findings)}: " if len(findings) < len(databases) else ""
    parts = findings.values()
    arguments = _unknown_in_all([part.arguments for part in parts])
    unknown_queues = _unknown_in_all([part.queues for part in parts])
    unknown_kinds = _unknown_in_all([part.kinds for part in parts])
    of_filter = [
        *_name_remarks("queue", unknown_queues),
        *_name_remarks("kind", unknown_kinds),
        *_id_remarks(_unknown_in_all([part.ids for part in parts]), len(set(job_filter.ids or ()))),
        *(_argument_remark(name, arguments) for name in arguments.values),
        *([django_arguments.HINT] if any(part.misses_kwargs for part in parts) else []),
        *exclusions.remarks([part.idle for part in parts]),
    ]
    of_target = by_database({name: part.of_target for name, part in findings.items()})
    of_filter = [where + remark for remark in of_filter]
    return Checked(
        [*of_target, *of_filter, *of_release, *about_spelling(job_filter), *job_filter.warnings()],
        unknown_queues.rules_out(job_filter.queue, job_filter.queues)
        or unknown_kinds.rules_out(job_filter.kind, job_filter.kinds),
    )


def named_kinds(job_filter: JobFilter) -> list[str]:
    """Return the kinds to which a filter is restricted, or none if it allows all."""
    return [job_filter.kind] if job_filter.kind else list(job_filter.kinds or ())


def about_spelling(job_filter: JobFilter) -> list[str]:
    """Return remarks about text that may have been meant as an operator, such as `tag:a|b`."""
    words = (job_filter.text or "").split()
    tags = [
        job_filter.tag,
        job_filter.tag_prefix,
        *(job_filter.tags_any or ()),
        *(job_filter.tags_all or ()),
    ]
    names = [
        job_filter.queue,
        job_filter.kind,
        *(job_filter.queues or ()),
        *(job_filter.kinds or ()),
        *tags,
    ]
    names += [job_filter.concurrency_key, *(job_filter.concurrency_keys or ())]
    texts = [job_filter.error_contains, job_filter.dlq_reason]
    advice = {word: search_operators.advice_for_word(word) for word in words}
    advice |= {name: search_operators.advice_for_name(name) for name in names if name}
    advice |= {text: search_operators.advice_for_error(text) for text in texts if text}
    remarks = [
        f"{shortened(text, 60)!r} is searched for as it is. If you meant an operator: {instead}."
        for text, instead in advice.items()
        if instead and " " not in text  # it was quoted
    ]
    lists = [listed for name in PATH_FIELDS for listed in each_path(getattr(job_filter, name))]
    if words and any("values" in listed for listed in lists):
        free = f"{shortened(' '.join(words), 60)!r} is searched for in kinds, queues and tags."
        remarks.append(f"{free} If it is part of a value, quote that value.")
    if job_filter.tag_prefix == "key:":
        remarks.append("key:* selects tags. For the jobs with a concurrency key, write is:limited.")
    if (prefix := job_filter.tag_prefix) in ("context:", "meta:"):
        remarks.append(f"{prefix}* selects tags. To search for a value, write {prefix}NAME=VALUE.")
    return remarks[:SHOWN_MAX_COUNT]


async def _about_release(
    target: Connection | Databases, release: str | None, *, without: Collection[str] = ()
) -> list[str]:
    """Return a remark if no worker has reported a release."""
    if release is None:
        return []
    params = {"name": release, "max_rows": KNOWN_MAX_ROWS}
    reachable = all_but(target, without)
    gathered = await gather(
        reachable, lambda _, conn: run.rows(conn, "advising/known_releases", params)
    )
    releases = list(
        dict.fromkeys(row["name"] for rows in gathered.results.values() for row in rows)
    )
    if release in releases:
        return []
    latest = f"Latest releases: {', '.join(releases[:RELEASES_SHOWN_COUNT])}."
    unset = "Workers report their release if AWA_RELEASE is set."
    return [f"No worker has reported the release {release!r}. {latest if releases else unset}"]


async def about_target(
    conn: Connection, queue: str, kinds: Collection[str] = (), *, needs_worker: bool = False
) -> list[str]:
    """Return why jobs that are moved to a queue would wait there, or that they would start although
    no worker names it. `kinds` are their kinds, if those are known.

    Without `needs_worker`, a missing worker is mentioned only if other queues have one. With it,
    the start isn't mentioned.
    """
    statement = run.statement("advising/target_queue").format(
        known=run.statement("advising/known_queues"),
        kinds=run.statement("advising/all_queues_kinds"),
    )
    (status,) = await run.rows_of(conn, statement, {"queue": queue, "max_rows": KNOWN_MAX_ROWS})
    unknown = await _unknown_besides(conn, "queue", [queue], status["known"])
    served = all_queues.served_kinds(status["kinds"] or (), kinds)
    start = [all_queues.about_start(queue, kinds, served)] if served and not needs_worker else []
    if unknown.values and unknown.is_sure:
        hint = unknown.hint(queue)
        if served:
            return [f"The queue {queue} does not exist yet.{hint} {text}" for text in start]
        return [f"The queue {queue} does not exist yet and has no worker.{hint} {NO_WORKER}"]
    remarks = _name_remarks("queue", unknown)
    if status["paused"]:
        by = f" by {status['paused_by']}" if status["paused_by"] else ""
        remarks.append(f"The queue {queue} is paused{by}. The jobs will wait until it is resumed.")
    else:
        remarks += start
    if not served and (status["served"] is False or (needs_worker and not status["served"])):
        remarks.append(f"The queue {queue} has no worker. {NO_WORKER}")
    return remarks


async def about_setting(conn: Connection, queue: str) -> list[str]:
    """Return a remark if changing a setting would create the queue."""
    try:
        async with bounded(conn, "looking up the queue", "try again", max_ms=NAMES_MAX_MS):
            unknown = await _unknown_names(conn, "queue", [queue])
    except TooSlow:  # a pause must not wait for a lock on the jobs
        unknown = _Unknown([queue], is_sure=False)
    if not unknown.is_sure:
        return _name_remarks("queue", unknown)
    return [f"The queue {name} is new.{unknown.hint(name)}" for name in unknown.values]


class NewNames:
    """Finds misspelt queues and kinds of new jobs. It remembers up to `max_count` good names of
    each sort, which then cost no query, and checks no others after that.
    """

    def __init__(self, max_count: int = CHECKED_MAX_COUNT) -> None:
        self._max_count = max_count
        self._good: dict[Noun, set[str]] = {"queue": set(), "kind": set()}

    async def about(self, conn: Connection, options: Sequence[Mapping[str, Any]]) -> list[str]:
        """Return remarks about the valid options of jobs that are about to be inserted."""
        remarks: list[str] = []
        for noun, good in self._good.items():
            new = sorted({job[noun] for job in options if noun in job} - good)
            if len(good) < self._max_count and (names := new[:CHECKED_MAX_COUNT]):
                new_remarks = await _about_new_jobs(conn, noun, names)
                if not new_remarks:
                    good.update(names)
                remarks += new_remarks
        return remarks


async def log_unknown(
    target: Connection | Databases, queue: str | None, kind: str | None = None
) -> None:
    """Log a queue or kind that no database has, for a result that has no room for remarks."""

    async def find(noun: Noun, name: str, _: str, conn: Connection) -> _Unknown:
        may_read = await run.value(conn, "advising/may_read_names")
        return await _unknown_names(conn, noun, [name] if may_read else [])

    names: dict[Noun, str | None] = {"queue": queue, "kind": kind}
    for noun, name in names.items():
        if name:
            gathered = await gather(target, partial(find, noun, name))
            log(_name_remarks(noun, _unknown_in_all(list(gathered.results.values()))))


async def _about_new_jobs(conn: Connection, noun: Noun, names: Collection[str]) -> list[str]:
    """Return remarks about the queues or kinds of new jobs. Each name is new once, so only those
    that resemble an existing one are mentioned.
    """
    if not await run.value(conn, "advising/may_read_names"):  # a producer's role
        return []
    unknown = await _unknown_names(conn, noun, names, only_similar=True)
    new = unknown.values if unknown.is_sure else ()
    return [f"This {noun} is new: {name}.{unknown.hint(name)}" for name in new]


async def no_queue(conn: Connection, queue: str, hint: str | None = None) -> NotFound:
    """Return the error for a queue that doesn't exist."""
    rows = await run.rows(conn, "advising/known_queues", {"max_rows": KNOWN_MAX_ROWS})
    close = nearest(queue, (row["name"] for row in rows if row["name"] != queue))
    meant = f"; did you mean {close!r}?" if close else ""
    return NotFound(f"there is no queue {queue!r}{meant}", hint=hint)


def added[R: Mapping[str, Any]](row: R, remarks: Sequence[str]) -> R:
    """Return a result with the remarks as `warnings`, if there are any."""
    return cast("R", {**row, "warnings": list(remarks)}) if remarks else row


def log(remarks: Iterable[str]) -> None:
    """Log remarks for a Python program, which may never look at the result."""
    for remark in remarks:
        Log(NAME).warning("%s", remark)


def logged[R: Mapping[str, Any]](row: R) -> R:
    """Log the `warnings` of a result, and return it for the user's code."""
    log(row.get("warnings", ()))
    return with_plain_warnings(row)


def of_setting(rows: Mapping[str, Mapping[str, Any]]) -> list[str]:
    """Return the `warnings` of a setting in a fleet. One database is enough for an operation."""
    of_operations = (Code.JOBS_TAKEN, Code.OVERLAP)
    warnings = {name: row.get("warnings", ()) for name, row in rows.items()}
    of_names = [{"warnings": without(texts, *of_operations)} for texts in warnings.values()]
    return in_all(of_names) + by_database(
        {name: having(texts, *of_operations) for name, texts in warnings.items()}
    )


def in_all(rows: Collection[Mapping[str, Any]]) -> list[str]:
    """Return the `warnings` that all databases have. A queue is new if no database knew it."""
    warnings: list[list[str]] = [row.get("warnings", []) for row in rows]
    # The longest version is from a database that also knows a similar name to suggest.
    return max(warnings, key=lambda texts: len("".join(texts))) if all(warnings) else []


def by_database(remarks: Mapping[str, Iterable[str]]) -> list[str]:
    """Return each remark once, after the names of the databases that it applies to.

    Equal remarks are marked with "each", because their numbers aren't added up.
    """
    places: dict[str, list[str]] = {}
    for name, texts in remarks.items():
        for text in texts:
            places.setdefault(text, []).append(name)
    return [labelled(database_label(names, "each"), text) for text, names in places.items()]


def database_label(names: Iterable[str], numbers: Literal["each", "in total"]) -> str:
    """Return the start of a remark about some databases, which says how to read its numbers."""
    named = [name for name in dict.fromkeys(names) if name]
    if len(named) > 1:
        return f"{', '.join(named)} ({numbers}): "
    return f"{named[0]}: " if named else ""


async def _unknown_names(
    conn: Connection, noun: Noun, names: Collection[str], *, only_similar: bool = False
) -> _Unknown:
    if not names:
        return _Unknown()
    if noun == "kind" and len(names) == 1:
        params = {"name": next(iter(names)), "max_rows": KNOWN_MAX_ROWS}
        if await run.value(conn, "advising/is_common_kind", params):
            return _Unknown()
    rows = await run.rows(conn, f"advising/known_{noun}s", {"max_rows": KNOWN_MAX_ROWS})
    existing = [row["name"] for row in rows]
    if only_similar:
        names = [name for name in set(names).difference(existing) if nearest(name, existing)]
    return await _unknown_besides(conn, noun, names, existing)


async def _unknown_besides(
    conn: Connection, noun: Noun, names: Collection[str], existing: list[str]
) -> _Unknown:
    """Search for the names that aren't among the common ones."""
    if not (others := sorted(set(names).difference(existing))):
        return _Unknown()
    unknown = await _if_quick(conn, f"advising/unknown_{noun}s", {"names": others}, NAMES_MAX_MS)
    return _Unknown(others if unknown is None else unknown, existing, is_sure=unknown is not None)


async def _unknown_ids(conn: Connection, ids: list[int]) -> _Unknown:
    unknown = await _if_quick(conn, "advising/unknown_ids", {"ids": ids}, IDS_MAX_MS) if ids else []
    return _Unknown(ids if unknown is None else unknown, is_sure=unknown is not None)


async def _unknown_argument(conn: Connection, path: str) -> _Unknown:
    params = {"path": path}
    if not await _if_quick(conn, "advising/unknown_argument", params, NAMES_MAX_MS):
        return _Unknown()
    if not (exists := await _if_quick(conn, "advising/has_argument", params, NAMES_MAX_MS)):
        return _Unknown()
    if exists[0]:
        return _Unknown([path], has_other_type=True)
    return _Unknown([path], sorted(await known_arguments(conn) - {path}))


async def known_arguments(conn: Connection) -> set[str]:
    """Return the paths of the arguments of some jobs, except those inside hidden values."""
    texts = await _if_quick(conn, "advising/some_arguments", {}, NAMES_MAX_MS) or []
    mask = hidden_from_filters.get()
    paths = {name for text in texts for name in _paths(mask.value(json.loads(text))[0])}
    return {path for path in paths if hidden_in_output.get().text(path) == path}


def _paths(args: object, depth: int = 3) -> Iterator[str]:
    if depth == 0 or not isinstance(args, dict):
        return
    for name, value in args.items():
        if not isinstance(value, dict):
            yield name
        yield from (f"{name}.{rest}" for rest in _paths(value, depth - 1))


async def _if_quick(conn: Connection, statement: str, params: Row, max_ms: int) -> list[Any] | None:
    """Return the only column of a statement, or None if it takes too long."""
    try:
        async with conn.transaction(force_rollback=True):  # which restores the caller's settings
            await run.row(conn, "db/bounds", {"statement_ms": max_ms})
            return [value for (value,) in await run.tuples(conn, statement, params)]
    except AwaError as error:
        if sqlstate(error) != STATEMENT_CANCELLED:
            raise
        return None


def _unknown_in_all(parts: Sequence[_Unknown]) -> _Unknown:
    """Return what none of the databases has."""
    values = set.intersection(*(set(part.values) for part in parts)) if parts else set()
    existing = [name for part in parts for name in part.known]
    is_sure = all(part.is_sure for part in parts)
    return _Unknown(sorted(values), existing, is_sure, any(part.has_other_type for part in parts))


def _argument_remark(path: str, unknown: _Unknown) -> str:
    if unknown.has_other_type:
        return f"The argument {path!r} is a list, an object or null. Search for it with args:{{…}}."
    return f"No job has the argument {path!r}.{unknown.hint(path)}"


def _name_remarks(noun: Noun, unknown: _Unknown) -> list[str]:
    names = list(unknown.values)
    sentence = (_UNKNOWN if unknown.is_sure else _UNCHECKED)[noun]
    remarks = [sentence.format(name) + unknown.hint(name) for name in names[:SHOWN_MAX_COUNT]]
    if more := len(names) - len(remarks):
        remarks.append(f"Unknown {noun}s that aren't listed here: {more:,}.")
    return remarks


def _id_remarks(unknown: _Unknown, total: int) -> list[str]:
    ids = list(unknown.values)
    if not ids:
        return []
    if not unknown.is_sure:
        return [
            f"Looking up {quantity(total, 'id')} took too long. Check the number of matching jobs."
        ]
    if len(ids) == 1:
        return [f"There is no job with the id {ids[0]}."]
    more = f" and {len(ids) - SHOWN_MAX_COUNT:,} more" if len(ids) > SHOWN_MAX_COUNT else ""
    shown = ", ".join(map(str, ids[:SHOWN_MAX_COUNT]))
    return [f"There is no job for {len(ids):,} of the {total:,} ids: {shown}{more}."]
