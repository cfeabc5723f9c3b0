"""Find out what became of the jobs that an operation changed."""

from dataclasses import dataclass
from typing import Final
from uuid import UUID

from awa.core.db import run
from awa.core.db.reading import bounded
from awa.core.db.run import Connection, Row
from awa.core.query.finding import sample
from awa.core.query.finding.variants import CauseVariant, errors_of
from awa.core.units.formatting import ZERO, Count

SAMPLE_MAX_JOBS: Final = 1_000
COUNT_MAX_MS: Final = 5_000
CAUSES_MAX_COUNT: Final = 10
PAUSED_MAX_QUEUES: Final = 5


@dataclass(frozen=True, slots=True)
class Since:
    """The number of jobs by what became of them, and the most frequent causes of new failures."""

    jobs: dict[str, Count]
    causes: list[Row]
    paused: list[str]
    """The paused queues in which some of the jobs wait."""

    @property
    def errors(self) -> list[CauseVariant]:
        """The causes, split into their variants."""
        return errors_of(self.causes)


async def since(conn: Connection, operation_id: UUID, unretried: str = "failed") -> Since:
    """Count the changed jobs. Those that wait for another attempt after a new error count as
    failed, and failed jobs without a new error as `unretried`. Raises `TooSlow`.
    """
    async with bounded(
        conn,
        "counting these jobs",
        "the report has the current state of each job",
        max_ms=COUNT_MAX_MS,
    ):
        params = {"id": operation_id, "sample_max": SAMPLE_MAX_JOBS, "unretried": unretried}
        rows = await run.rows(conn, "records/since", params)
    sample.fit(rows, Count(sum(row["jobs"] for row in rows)))
    jobs = dict.fromkeys(("waiting", "running", "completed", "failed"), ZERO)
    for row in rows:
        row["jobs"] = Count(row["jobs"], "exact" if row["exact"] else "about")
        jobs[row["fate"]] = jobs.get(row["fate"], ZERO) + row["jobs"]
    causes = [row for row in rows if row["fate"] == "failed"]
    paused = [queue for row in rows for queue in row["paused"] or ()]
    return Since(jobs, causes[:CAUSES_MAX_COUNT], paused[:PAUSED_MAX_QUEUES])
