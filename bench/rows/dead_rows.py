"""Dead rows in the tables of the ring after normal processing, counted by pgstattuple."""

from bench.lines import Figure, Line, at_most
from bench.peers import AWA, run
from bench.rows.steps import fill
from bench.statements import statement
from bench.testbed import Testbed

LINES = (
    Line(
        "dead-rows",
        "dead-rows",
        "dead rows in the job tables after 100,000 jobs",
        (at_most(0, "rows"),),
    ),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Count them after one bulk enqueue and one drain."""
    count = testbed.scaled(100_000, 2_000)
    with testbed.fresh(AWA) as url:
        fill(url, AWA, count)
        run(AWA, "drain", url, count=count)
        with testbed.connect(url) as connection:
            connection.execute(statement("create_pgstattuple").encode())
        dead = testbed.value(url, "dead_rows")
    return {"dead-rows": Figure(float(dead), "rows")}
