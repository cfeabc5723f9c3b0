"""The ordinary traffic of the row `traffic` with one worker, where every job has a common option.

Each job has a key of its own, so none is a duplicate or waits for another. Procrastinate uses
`queueing_lock` for unique jobs, and `lock` for concurrency keys. A retried job fails at once, and
is due again after a second.
"""

from bench.lines import Figure, Line, at_most
from bench.peers import AWA, PROCRASTINATE
from bench.rows.traffic import Case, Comparisons, compare
from bench.testbed import Testbed

VARIANTS = {
    "unique": "unique job",
    "keyed": "job with a concurrency key",
    "retried": "job that is retried once",
}
# The most CPU time, as a multiple of Procrastinate's.
BUDGETS = {"unique": 1.1, "keyed": 1.1, "retried": 1.3}


def _comparisons() -> Comparisons:
    comparisons = {}
    for variant, job in VARIANTS.items():
        budget = at_most(BUDGETS[variant], of="Procrastinate")
        line = Line(f"options-{variant}", "options", f"database CPU per {job}", (budget,))
        own, other = Case(AWA, 1, variant=variant), Case(PROCRASTINATE, 1, variant=variant)
        comparisons[line] = "cpu", own, other
    return comparisons


LINES = tuple(_comparisons())


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Compare Awa with Procrastinate for each option."""
    return compare(testbed, _comparisons())
