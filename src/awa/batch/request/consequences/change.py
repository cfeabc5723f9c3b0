"""The cases of the table that apply to one operation, undo or rule, as SQL."""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final

from psycopg import sql

from awa.batch.kinds.base import Kind
from awa.batch.kinds.effects import Effect
from awa.batch.request.consequences.cases import AFFECTED, Case
from awa.batch.request.consequences.table import TABLE
from awa.core.query.filter import JobFilter
from awa.core.query.ties import ALL_JOBS, COLUMNS, TIES, for_chunk

_NO_SKIP_REASON: Final = "NULL::text"
_INLINED_MAX_IDS: Final = 1_000


@dataclass(frozen=True, slots=True)
class Applied:
    """A case, with the tie of its cell, and the effects of that cell that the change has."""

    tie: str
    effect: Effect
    case: Case

    @property
    def has_tie(self) -> str:
        """The condition for the jobs that the case is about."""
        return f"({self.case.instead_of_tie or TIES[self.tie].sql})"

    @property
    def when(self) -> str:
        """The condition of the case, for jobs that have the effect."""
        return f"({self.case.when.replace('$tie', self.has_tie)})"

    @property
    def condition(self) -> str:
        """The condition of the case, for any job of the change."""
        affected = " OR ".join(AFFECTED.get(effect, "true") for effect in self.effect)
        return f"(({affected}) AND {self.when})"

    @property
    def hint(self) -> str | None:
        """A cheap necessary condition, if the case looks up each job."""
        return self.case.hint or TIES[self.tie].hint

    @property
    def is_enforced(self) -> bool:
        """True if chunks and rules skip the jobs because of this case."""
        return self.case.skips is not None and not self.case.is_checked_by_kind

    @property
    def is_in_skip_reason(self) -> bool:
        """True if the case is enforced, and the job's own row decides it."""
        return self.is_enforced and self.hint is None and not self.case.is_compared

    @property
    def is_looked_up(self) -> bool:
        """True if the case is enforced, and chunks look up each job that passes its hint."""
        return self.is_enforced and self.hint is not None

    @property
    def is_counted_skip(self) -> bool:
        """True if it skips selected jobs. A dedupe doesn't select those that it can't compare."""
        is_left_out = self.effect == Effect.MERGES and not self.case.is_compared
        return self.case.skips is not None and not is_left_out


@dataclass(frozen=True, slots=True)
class Group:
    """Cases that one statement counts, if any job passes their cheap `hint`."""

    hint: str
    cases: tuple[Applied, ...]
    is_costly: bool = False
    is_skipping: bool = False


def cases_of(effects: Effect) -> Iterator[Applied]:
    """Yield the cases of these effects, in the order of the table."""
    for tie, row in TABLE.items():
        for covered, cell in row.items():
            if shared := covered & effects:
                yield from (Applied(tie, shared, case) for case in cell)


@dataclass(frozen=True)
class Change:
    """An operation, an undo or a rule. An undo has no filter."""

    spec: Kind
    filter: JobFilter | None = None
    is_rule: bool = False
    has_all_ids: bool = False
    """True for a request's filter. The filter of a running operation keeps only its first ID."""

    @cached_property
    def cases(self) -> list[Applied]:
        """The cases that apply."""
        excluded = () if self.filter is None else self.filter.ties_none or ()
        return [
            self._for_filter(applied)
            for applied in cases_of(self.spec.effects)
            if applied.case.in_rules in (None, self.is_rule)
            and applied.case.if_named in (None, self._names(applied.tie))
            and applied.case.if_excludes in (None, *excluded)
            and applied.case.unless_excludes not in excluded
            and (not applied.case.if_sets or any(map(self._sets, applied.case.if_sets)))
            and (applied.case.with_field is None or self._has(applied.case.with_field))
            and not self._has(applied.case.without_field)
        ]

    @cached_property
    def groups(self) -> list[Group]:
        """The cases by the statement that counts them."""
        cheap = [applied for applied in self.cases if applied.hint is None]
        skips = tuple(
            applied for applied in cheap if applied.case.skips and not applied.case.is_compared
        )
        others = tuple(applied for applied in cheap if applied not in skips)
        costly = defaultdict(list)
        for applied in self.cases:
            if applied.hint is not None:
                costly[applied.hint].append(applied)
        groups = [
            Group(_any_tie(skips), skips, is_skipping=True),
            Group(_any_tie(others), others),
            *(Group(hint, tuple(cases), is_costly=True) for hint, cases in costly.items()),
        ]
        return [group for group in groups if group.cases]

    @property
    def hints(self) -> str:
        """The SQL for a number with a bit for each group whose hint the job `j` passes."""
        bits = (
            f"CASE WHEN {group.hint} THEN {1 << bit} ELSE 0 END"
            for bit, group in enumerate(self.groups)
        )
        hints = " + ".join(bits) or "0"
        # For the many jobs without metadata, the planner evaluates most of the tests in advance.
        plain = hints.replace("j.metadata", "'{}'::jsonb")
        return f"(CASE WHEN j.metadata = '{{}}' THEN {plain} ELSE {hints} END)"

    @cached_property
    def skip_reason(self) -> str:
        """The SQL for the reason for which a chunk skips the job `j`, which is usually null."""
        reasons = [
            f"WHEN {applied.when} THEN '{applied.case.skips}'"
            for applied in self.cases
            if applied.is_in_skip_reason
        ]
        return f"CASE {' '.join(reasons)} END" if reasons else _NO_SKIP_REASON

    @property
    def look_up_hint(self) -> str:
        """A chunk's cheap condition, false if `looked_up_reason` is the same as `skip_reason`."""
        hints = (f"({applied.hint})" for applied in self.cases if applied.is_looked_up)
        return for_chunk(f"({' OR '.join(hints) or 'false'})")

    @property
    def looked_up_reason(self) -> str:
        """As `skip_reason`, but also with the reasons that cost a query for each job."""
        after = ", ".join(f"{self.spec.after.get(name, f'j.{name}')} AS {name}" for name in COLUMNS)
        reasons = [
            f"CASE WHEN {applied.hint} THEN"
            f" (SELECT '{applied.case.skips}' FROM (SELECT {after}) n WHERE {applied.when}) END"
            for applied in self.cases
            if applied.is_looked_up
        ]
        return f"coalesce({', '.join([self.skip_reason, *reasons])})"

    def _for_filter(self, applied: Applied) -> Applied:
        """Return a case that has the filter's `$operation`, and examines only the filter's ids."""
        operation = sql.quote(self.filter and self.filter.operation_id)
        when, hint = applied.when.replace("$operation", operation), applied.hint
        ids = self.filter.ids if self.filter and self.has_all_ids else None
        if hint and ids and len(ids) <= _INLINED_MAX_IDS:
            listed = f"p_ids => ARRAY{list(ids)}::bigint[]"
            when, hint = when.replace(ALL_JOBS, listed), hint.replace(ALL_JOBS, listed)
        return replace(applied, case=replace(applied.case, when=when, hint=hint))

    def _sets(self, column: str) -> bool:
        """Return whether the spec has a new value for a column. An undo can restore any."""
        return self.filter is None or getattr(self.spec, column, None) is not None

    def _has(self, field: str | None) -> bool:
        return field is not None and getattr(self.spec, field, None) is not None

    def _names(self, tie: str) -> bool:
        """Return whether the jobs with this tie were selected explicitly."""
        if self.filter is None:
            return True
        conditions = self.filter.given()
        has_term = not {tie, *TIES[tie].subsets}.isdisjoint(conditions.get("ties", ()))
        return has_term or not conditions.keys().isdisjoint(TIES[tie].named_by)


def _any_tie(cases: tuple[Applied, ...]) -> str:
    return "({})".format(" OR ".join(dict.fromkeys(applied.has_tie for applied in cases)))


def skipped_by_rules(action: type[Kind]) -> list[Applied]:
    """Return the cases of the jobs that a rule doesn't apply to, unless its filter names them."""
    cases = cases_of(action.effect)
    return [
        applied for applied in cases if applied.is_enforced and applied.case.in_rules is not False
    ]
