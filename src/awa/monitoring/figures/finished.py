"""Keep the numbers of failed and cancelled jobs between the updates of a live overview."""

from dataclasses import replace
from time import monotonic
from typing import Final

from awa.core.db.reading import Query
from awa.core.db.run import Row
from awa.core.query.filter import JobFilter
from awa.core.query.finding.count import PLACES, FilterCounter
from awa.core.query.finding.sample import Counts

# A count is kept as long as it would take to read its rows at this rate. So small counts are
# always current, and one that reaches the limit of counts is kept for a minute.
COUNTED_ROWS_PER_S: Final = 2_000


class FinishedCounts:
    """The last count of the finished jobs of one database."""

    def __init__(self) -> None:
        self._counts: Counts = {}
        self.keep_s = 0
        self._expires_s = 0.0

    def current(self) -> Counts | None:
        """Return the kept counts, or None if it is time to count again."""
        return self._counts if monotonic() < self._expires_s else None

    def query(self) -> Query[Counts]:
        """Return the query that counts again."""
        query = FilterCounter(JobFilter()).in_place("finished")

        def convert(rows: list[Row]) -> Counts:
            self.keep_s = rows[0]["looked"] // COUNTED_ROWS_PER_S
            return query.convert(rows)

        return replace(query, convert=convert)

    def keep(self, counts: Counts) -> None:
        """Keep the result of `query`, with the estimates that have completed it."""
        self._counts = {state: counts[state] for state in PLACES["finished"]}
        self._expires_s = monotonic() + self.keep_s
