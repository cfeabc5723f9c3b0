"""One operation after the other on 100,000 small jobs.

An operation's time lasts from its submission to its end, as its record has them. The jobs have
no options, and no worker runs.
"""

from typing import Any

from bench.lines import Figure, Line
from bench.peers import AWA, BenchError, run
from bench.rows.steps import fill, vacuum
from bench.testbed import Testbed

JOBS, QUICK_JOBS = 100_000, 200
MOVE = "move_queue"
# The kinds of operation, in the order in which they run.
SPECS: dict[str, dict[str, Any]] = {
    MOVE: {"queue": "moved"},
    "undo": {},
    "add_tags": {"tags": ["checked"]},
    "cancel": {},  # prepares the retry; the row `cancel` publishes the time of a cancellation
    "retry": {},
    "reschedule": {"shift_seconds": 86_400},
}
TERMS = {"retry": {"state": "cancelled"}}
AFTER_THE_MOVE = {
    "undo": "undo the move",
    "add_tags": "add a tag to 100,000 jobs",
    "retry": "retry 100,000 cancelled jobs",
    "reschedule": "reschedule 100,000 jobs",
}

LINES = (
    Line(f"operations-{MOVE}", "operations", "move 100,000 jobs"),
    *(
        Line(f"operations-{kind}", "operations", what, of="the move", repeats_reference=True)
        for kind, what in AFTER_THE_MOVE.items()
    ),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Measure each kind, and compare it with the move of the same round."""
    rounds = [_seconds_by_kind(testbed) for _ in range(testbed.rounds)]
    samples = {kind: [seconds[kind] for seconds in rounds] for kind in SPECS}
    figures = {f"operations-{MOVE}": Figure.of(samples[MOVE], "s")}
    for kind in AFTER_THE_MOVE:
        figures[f"operations-{kind}"] = Figure.of(samples[kind], "s", samples[MOVE])
    return figures


def _seconds_by_kind(testbed: Testbed) -> dict[str, float]:
    """Run the operations on a new backlog. Each must change all of its jobs."""
    jobs = testbed.scaled(JOBS, QUICK_JOBS)
    operations = [
        {"op_kind": kind, "spec": spec, "filter": {"kind": "noop", **TERMS.get(kind, {})}}
        for kind, spec in SPECS.items()
    ]
    with testbed.fresh(AWA) as url:
        fill(url, AWA, jobs)
        vacuum(testbed, url)
        results = run(AWA, "operate", url, operations=operations)
    for kind in SPECS:
        if (changed := results[kind]["processed"]) != jobs:
            raise BenchError(f"{kind} has changed {changed:,} of {jobs:,} jobs")
    seconds = {kind: results[kind]["operation_s"] for kind in SPECS}
    testbed.log(", ".join(f"{kind} {seconds[kind]:.2f} s" for kind in SPECS))
    return seconds
