"""Count the matching jobs that an operation leaves out because of their state.

Running jobs are few, and are always counted. The others may be millions, so the preview counts them
only if that is quick, and otherwise says that it hasn't.
"""

from dataclasses import dataclass, field
from functools import partial
from typing import Final

from psycopg import sql

from awa.batch.preview.counting.groups import Groups
from awa.batch.request.candidates import Counts
from awa.batch.request.plan import ParsedOperation
from awa.batch.request.time_limits import each_if_quick
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.query.filter import is_by_id
from awa.core.query.finding.suspects import Narrowed, narrow
from awa.core.query.sql import compile_lanes
from awa.core.states import JobState

# More rows can't be read in time, so trying would only delay the preview.
HISTORY_MAX_ROWS: Final = 500_000


@dataclass(frozen=True, slots=True)
class LeftOut:
    """The jobs of a filter that a kind can't change. A continuation looks only `among` some ids."""

    conn: Connection
    operation: ParsedOperation
    among: str | None  # an int8multirange, as text
    only_running: bool
    uncounted: set[JobState] = field(default_factory=set)
    """The states that `count` has given up on."""

    async def count(self, matching: Groups) -> Counts | None:
        """Count the jobs by state. Returns None if only uncounted states may have any."""
        counts = {} if self.only_running else await self._others(is_empty=not matching.matched)
        if JobState.RUNNING in self._states():
            counts |= _by_state(await self._read({JobState.RUNNING}))
        return None if self.uncounted and not counts else dict(sorted(counts.items()))

    async def _others(self, *, is_empty: bool) -> Counts:
        """Return the counts of the other states.

        If the operation `is_empty`, these counts explain why, so they are always tried.
        """
        states = self._states() - {JobState.RUNNING}
        completed = states & {JobState.COMPLETED}
        counts: Counts = {}
        if completed and not is_empty and await self._has_long_history():
            self.uncounted.update(completed)
        # Completed jobs get their own query, so that its timeout doesn't lose the other counts.
        groups = list(filter(None, (states - completed, completed - self.uncounted)))
        results = await each_if_quick(self.conn, [partial(self._read, group) for group in groups])
        for group, rows in zip(groups, results, strict=True):
            if rows is None:
                self.uncounted.update(group)
            else:
                counts |= _by_state(rows)
        return counts

    def _states(self) -> set[JobState]:
        """Return the states to count."""
        job_filter = self.operation.filter
        if job_filter.state not in (None, JobState.FAILED) or job_filter.matches_nothing():
            return set()
        named = [job_filter.state] if job_filter.state else job_filter.states
        searched = set[JobState](named or JobState)
        # A kind may accept only some failed jobs: the dead letters, or the others.
        always_eligible = self.operation.spec.states - {JobState.FAILED}
        return searched - always_eligible

    async def _has_long_history(self) -> bool:
        if is_by_id(self.operation.filter):
            return False
        lanes = compile_lanes(self.operation.filter)
        statement = run.statement("counting/has_long_history").format(lanes=lanes.sql)
        params = lanes.params | {"max_rows": HISTORY_MAX_ROWS}
        return bool(await run.rows_of(self.conn, statement, params))

    async def _read(self, states: set[JobState]) -> list[Row]:
        """Count the matching jobs in these states that aren't eligible, with a row per state."""
        is_history = states == {JobState.COMPLETED} and self.operation.filter.ids is None
        only_running = states == {JobState.RUNNING}
        if is_history or (self.operation.filter.operation_id and not only_running):
            # Find the candidates first, to avoid evaluating the filter on all of `awa.jobs`.
            narrowed = await narrow(
                self.conn, self.operation.filter.model_copy(update={"states": list(states)})
            )
        else:
            view = "running_jobs" if only_running else "jobs"
            narrowed = Narrowed(sql.Identifier("awa", view), self.operation.predicate)
        statement = run.statement("counting/preview_ineligible").format(
            jobs=narrowed.jobs, filter=narrowed.predicate.sql
        )
        params = {
            "counted": sorted(states),
            "eligible": sorted(self.operation.spec.states),
            "letters": self.operation.spec.jobs.letters,
            "among": self.among,
        }
        return await run.rows_of(self.conn, statement, narrowed.predicate.params | params)


def _by_state(rows: list[Row]) -> Counts:
    return {row["state"]: row["jobs"] for row in rows}
