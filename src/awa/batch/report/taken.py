"""Find the jobs that still need an ended operation's change, because another one has taken them.

Such a job no longer matches the search, so neither `remaining.py` nor a continuation finds it. The
other operation's item has its old values, with which it did match. The jobs are read for each
report, because that operation may go on.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final
from uuid import UUID

from awa.batch.kinds.effects import Effect
from awa.batch.operation import operation_from_row
from awa.batch.report.follow_ups import FollowUp, Unfinished
from awa.batch.request import suggestions
from awa.batch.request.candidates import Candidates, matching
from awa.batch.request.footprint import Footprint
from awa.batch.request.plan import ParsedOperation
from awa.batch.request.records import remaining
from awa.batch.request.records.parts import parts_of
from awa.batch.request.records.short_ids import short
from awa.batch.request.stored_footprints import footprint_of
from awa.batch.rows import Operation
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import Forbidden, TooSlow, ValidationError
from awa.core.fleet.gather import as_databases, only
from awa.core.query.field import Trait
from awa.core.query.fields import fields_with
from awa.core.query.filter import EXCLUSIONS_MAX_COUNT, JobFilter, filter_values
from awa.core.query.listed import with_named_ids
from awa.core.query.redaction.stored_filters import has_hidden_values, masked_spec
from awa.core.query.sql import compile_filter
from awa.core.states import WAITING_STATES
from awa.core.units.formatting import quantity
from awa.toolkit.fleet import Target, each

COUNT_MAX_MS: Final = 10_000
COMPARED_MAX_OPERATIONS: Final = 100
NAMED_MAX_QUEUES: Final = 5
# So many IDs of a fleet fit into a URL of 8 kB.
NAMED_MAX_JOBS: Final = 400


@dataclass(frozen=True, slots=True)
class _Taker:
    """An operation with its continuations, which can take jobs out of a search."""

    id: UUID
    name: str
    footprint: Footprint
    is_active: bool


@dataclass(frozen=True, slots=True)
class _Taken:
    """The jobs that one operation has taken in one database."""

    taker: _Taker
    queues: Counter[str] | None
    """The jobs by their current queue, or None if they couldn't be counted."""
    search: JobFilter | None = None
    """Selects these jobs, and none that the original search has excluded."""
    by_id: JobFilter | None = None
    """Selects the first of these jobs."""
    before_preview: int = 0
    are_waiting: bool = True


async def of(target: Target, operation: Operation) -> list[Unfinished]:
    """Describe the jobs that each other operation has taken, and how to change them too."""
    if operation["finalized_at"] is None or operation.get("undos"):
        return []
    databases = only(as_databases(target), parts_of(operation))
    found = await each(databases, lambda conn: _read(conn, operation))
    by_taker: dict[UUID, list[_Taken]] = {}
    for part in found.values():
        for taken in part:
            by_taker.setdefault(taken.taker.id, []).append(taken)
    return [_described(operation, parts) for parts in by_taker.values()]


async def _read(conn: Connection, operation: Operation) -> list[_Taken]:
    first_id = operation["first_operation"] or operation["id"]
    first = await run.row(conn, "records/parts", {"ids": [first_id]})
    if first is None or first["purge_began_at"]:
        return []
    if not remaining.is_counted(operation_from_row(first)):
        return []
    try:
        parsed = ParsedOperation.of(operation_from_row(first))
    except ValidationError:
        return []
    if parsed.spec.jobs.comparison:  # which of its jobs it changes depends on all the others
        return []
    selected_at = first["previewed_at"] or first["started_at"]
    period = {"since": selected_at, "until": operation["finalized_at"]}
    takers = await _takers(conn, first_id, Footprint.of(parsed), period)
    if not takers:
        return []
    # A count would confirm a guess at a hidden value.
    if not has_hidden_values(first["filter"]) and masked_spec(first["spec"]) == first["spec"]:
        try:
            return await _count(conn, first, parsed, takers)
        except Forbidden, TooSlow:
            return [_uncounted(first, parsed, taker, takers) for taker in takers]
    return [_Taken(taker, None) for taker in takers]


async def _takers(
    conn: Connection, first_id: UUID, own: Footprint, period: dict[str, Any]
) -> list[_Taker]:
    """Return the operations that can have taken jobs, if one of them ran beside this one."""
    params = {"first": first_id, "limit": COMPARED_MAX_OPERATIONS, **period}
    takers: dict[UUID, _Taker] = {}
    has_overlap = False
    for row in await run.rows(conn, "report/changing_since", params):
        footprint = await footprint_of(conn, operation_from_row(row))
        if footprint is None or not footprint.can_take_from(own):
            continue
        has_overlap = has_overlap or row["overlaps"]
        chain_id = row["first_operation"] or row["id"]
        name = f"the {row['op_kind']} operation {short(chain_id)}"
        if row["submitted_by"]:
            name += f" by {row['submitted_by']}"
        takers[chain_id] = _Taker(chain_id, name, footprint, row["finalized_at"] is None)
    return list(takers.values()) if has_overlap else []


async def _count(
    conn: Connection, first: Row, parsed: ParsedOperation, takers: list[_Taker]
) -> list[_Taken]:
    repeats = await run.rows(conn, "records/repeats", {"id": first["id"]})
    spec = parsed.spec
    predicate = compile_filter(parsed.filter, reads_few=True, has_keys=True)
    eligible = matching(spec, JobFilter())
    params = {**eligible.params, **predicate.params}
    jobs = Candidates(spec.jobs.by_id, predicate.sql, eligible.unchanged, params)
    async with jobs.reading(conn, COUNT_MAX_MS, "they weren't counted"):
        rows = await jobs.read(
            conn,
            "report/taken",
            takers=[taker.id for taker in takers],
            settled_by=[first["id"], *(repeat["id"] for repeat in repeats)],
            selected_states=sorted(spec.states),
            waiting_states=sorted(WAITING_STATES),
            selected_at=first["previewed_at"] or first["started_at"],
            ids_max=NAMED_MAX_JOBS,
            reads_keys=any(filter_values(parsed.filter, name) for name in fields_with(Trait.KEY)),
        )
    by_taker = {row["taker"]: row for row in rows}
    changes = [taker.footprint for taker in takers]
    found = []
    for taker in takers:
        row = by_taker.get(taker.id)
        # An operation that stops jobs is also meant for those that had just left its search.
        if row is None or not (row["previewed"] or Effect.STOPS in parsed.spec.effect):
            continue
        search = _search(first, parsed, taker, takers)
        is_covered = suggestions.is_covered(parsed.filter, taker.footprint, changes)
        if search and not (is_covered or await _is_exact(conn, parsed, taker, search, row["ids"])):
            search = None
        queues = Counter[str](row["queues"])
        by_id = suggestions.after(parsed.filter, changes, ids=row["first_ids"], ids_in=None)
        before_preview = queues.total() - row["previewed"]
        found.append(_Taken(taker, queues, search, by_id, before_preview, row["are_waiting"]))
    return found


def _search(
    first: Row, parsed: ParsedOperation, taker: _Taker, takers: list[_Taker]
) -> JobFilter | None:
    """Return the search among the jobs of one taker, unless it needs too many exclusions."""
    changes = [other.footprint for other in takers]
    shown_filter = JobFilter.parse(with_named_ids(first["filter"]))
    search = suggestions.after(shown_filter, changes, operation_id=short(taker.id))
    if Effect.STOPS in parsed.spec.effect:
        return search
    # Both may have changed a job, and a change such as a delay must not be made twice.
    exclude = [*(search.exclude or ()), {"operation_id": short(first["id"])}]
    if len(exclude) > EXCLUSIONS_MAX_COUNT:
        return None
    return suggestions.after(search, (), exclude=exclude)


async def _is_exact(
    conn: Connection, parsed: ParsedOperation, taker: _Taker, search: JobFilter, ids: str
) -> bool:
    """Return whether a search selects no other jobs than these, even when the taker goes on."""
    jobs = matching(parsed.spec, suggestions.after(search, (), operation_id=None))
    params = {"meant": ids, "taker": taker.id, "is_active": taker.is_active}
    async with jobs.reading(conn, COUNT_MAX_MS, "they weren't counted"):
        (row,) = await jobs.read(conn, "report/selects_only", **params)
    return bool(row["is_exact"])


def _uncounted(first: Row, parsed: ParsedOperation, taker: _Taker, takers: list[_Taker]) -> _Taken:
    changes = [other.footprint for other in takers]
    if not suggestions.is_covered(parsed.filter, taker.footprint, changes):
        return _Taken(taker, None)
    return _Taken(taker, None, _search(first, parsed, taker, takers))


def _described(operation: Operation, parts: Sequence[_Taken]) -> Unfinished:
    """Combine what one operation has taken in all databases."""
    taker = parts[0].taker
    verb = remaining.verb_of(operation)
    counts = [part.queues for part in parts if part.queues is not None]
    queues = sum(counts, Counter[str]())
    jobs = queues.total()
    if len(counts) < len(parts):
        fact = f"Some jobs may be left, because {taker.name} may have taken them out of the search."
    else:
        fact = _fact(taker, queues, parts)
    title = f"{verb} {'it' if jobs == 1 else 'them'} too"
    job_filter = parts[0].search if all(part.search for part in parts) else None
    if job_filter is None and len(counts) == len(parts) and parts[0].by_id:
        ids = [job for part in parts if part.by_id for job in part.by_id.ids or ()]
        job_filter = suggestions.after(parts[0].by_id, (), ids=ids[:NAMED_MAX_JOBS])
        if jobs > NAMED_MAX_JOBS:
            title = f"{verb} the first {NAMED_MAX_JOBS}"
            fact += " No search selects only these, so this report offers them in parts."
    if job_filter is None:
        return Unfinished(fact)
    return Unfinished(fact, FollowUp(title, operation["op_kind"], job_filter, operation["spec"]))


def _fact(taker: _Taker, queues: Counter[str], parts: Sequence[_Taken]) -> str:
    jobs = queues.total()
    largest = queues.most_common(NAMED_MAX_QUEUES)
    places = ", ".join(
        f"{name} ({count:,})" if len(queues) > 1 else name for name, count in largest
    )
    if len(queues) > NAMED_MAX_QUEUES:
        places += " and other queues"
    waits, is_left, them = ("waits", "is", "it") if jobs == 1 else ("wait", "are", "them")
    state = f"still {waits}" if all(part.are_waiting for part in parts) else f"{is_left} left"
    fact = (
        f"{quantity(jobs)} {state} in {places}, because {taker.name} took {them} out of the search"
    )
    if earlier := sum(part.before_preview for part in parts):
        fact += "," if earlier == jobs else f", {earlier:,} of them"
        fact += " before this operation selected its jobs"
    return f"{fact}."
