"""Count the matching jobs that have arrived after an operation selected its jobs.

Neither the operation nor a continuation changes them. `arrived_later` only has those that its scan
has seen, so reports count again. A rule is the way to change jobs that keep arriving.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, Final
from uuid import UUID

from awa.batch.kinds import KINDS
from awa.batch.kinds.effects import Effect
from awa.batch.operation import OperationState
from awa.batch.request.candidates import candidates
from awa.batch.request.plan import ParsedOperation
from awa.batch.request.records.parts import parts_of
from awa.batch.rows import Operation
from awa.core.checks import JOB_ID_MAX
from awa.core.command import Command
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import Forbidden, TooSlow, ValidationError
from awa.core.fleet.gather import as_databases, only
from awa.core.query.field import Trait
from awa.core.query.fields import FIELDS
from awa.core.query.paths import PATH_FIELDS
from awa.core.query.redaction.masking import MASKED
from awa.core.query.redaction.stored_filters import has_hidden_values
from awa.core.query.searching.filter_arguments import search_for
from awa.toolkit.fleet import Target, each

COUNT_MAX_MS: Final = 1_000
# Later, the jobs that match the search of an operation no longer belong to the same incident.
REPORTED_MAX_AGE_S: Final = 3_600
# The values with which a job must not start before it is corrected.
_CORRECTED_VALUES: Final = frozenset({"args", "kind", "run_at"})
_RULE_OPTIONS: Final = {"queue": "--to", "priority": "--priority"}
_RULE_PURPOSES: Final = {
    "cancel": "cancel such jobs as they arrive",
    "move_queue": "move such jobs as they arrive",
    "set_priority": "change such jobs as they arrive",
    "hold": "keep such jobs from starting",
}


async def waiting(target: Target, operation: Operation) -> int | None:
    """Return how many arrivals still need an operation's change, or None if that is unknown."""
    first_id = operation["first_operation"] or operation["id"]
    databases = only(as_databases(target), parts_of(operation))
    counts = (await each(databases, lambda conn: _count(conn, first_id))).values()
    return None if None in counts else sum(filter(None, counts))


async def _count(conn: Connection, first_id: UUID) -> int | None:
    first = await run.row(conn, "records/parts", {"ids": [first_id]})
    # The count would confirm a guess at a hidden value to somebody who can enqueue jobs.
    if first is None or first["purge_began_at"] or has_hidden_values(first["filter"]):
        return None
    try:
        parsed = ParsedOperation.parse(first["op_kind"], first["filter"], first["spec"])
        jobs = candidates(parsed)
        async with jobs.reading(conn, COUNT_MAX_MS, "they weren't counted"):
            (row,) = await (await jobs.narrowed(conn)).read(
                conn,
                "records/arrivals",
                first=first_id,
                bound=first["scan_bound"] or JOB_ID_MAX,
                selected_at=first["previewed_at"] or first["started_at"] or first["submitted_at"],
            )
    except Forbidden, TooSlow, ValidationError:
        return None
    return int(row["jobs"])


async def for_report(target: Target, operation: Operation) -> int:
    """Return the arrivals that an operation has seen, or those that wait now if they are more."""
    seen = operation["arrived_later"]
    ended_at = operation["finalized_at"]
    if ended_at is None or operation["scan_bound"] is None:
        return seen
    is_recent = datetime.now(UTC) - ended_at < timedelta(seconds=REPORTED_MAX_AGE_S)
    if not is_recent or operation["undo_of"] or operation.get("undos"):
        return seen
    return max(seen, await waiting(target, operation) or 0)


@dataclass(frozen=True, slots=True)
class SuggestedRule:
    """A rule for the jobs that keep arriving."""

    action: str
    spec: Mapping[str, Any]
    search: str | None
    """None if a rule can't have the operation's search as it is."""

    @property
    def advice(self) -> str:
        """The suggestion, without its full stop or command."""
        return f"To {_RULE_PURPOSES[self.action]}, create a rule"

    def __str__(self) -> str:
        if self.search is None:
            return f"{self.advice}."
        name = "move" if self.action == "move_queue" else self.action.replace("_", "-")
        command = Command.of("rule", name)
        for field, value in self.spec.items():
            command = command.plus_option(_RULE_OPTIONS[field], str(value))
        return f"{self.advice}: {command.plus_name(self.search)}"


def suggested_rule(operation: Operation) -> SuggestedRule | None:
    """Return the rule for an operation's arrivals, unless it was stopped or undone."""
    kind = KINDS.get(operation["op_kind"])
    if kind is None or operation["state"] != OperationState.COMPLETED or operation.get("undos"):
        return None
    search = _search_of_rule(operation["filter"])
    if kind.can_be_rule:
        spec = {name: value for name in _RULE_OPTIONS if (value := operation["spec"].get(name))}
        return SuggestedRule(kind.name, spec, search)
    if _CORRECTED_VALUES.isdisjoint(kind.after) or kind.effect & Effect.RERUNS:
        return None
    return SuggestedRule("hold", {}, search)


def _search_of_rule(job_filter: Mapping[str, Any]) -> str | None:
    """Return the search for a filter, if a rule surely accepts it and it has no hidden value."""
    parts = [job_filter, *job_filter.get("exclude", ())]
    names = [name for part in parts for name in part]
    excluded = names[len(job_filter) :]
    is_accepted = (
        not any(FIELDS[name].refusal for name in names)
        and "args_match" not in job_filter
        and not any(Trait.ARGS in FIELDS[name].traits or name in PATH_FIELDS for name in excluded)
    )
    if not is_accepted or "args_in" in job_filter or MASKED in str(job_filter):
        return None
    return search_for(job_filter) or None
