"""One operation after the other on 100,000 small jobs, in turns with the last release.

An operation's time lasts from its submission to its end, as its record has them. The jobs are
nothing but a call, and no worker runs.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any

from bench.arena import Arena
from bench.figures import in_turns
from bench.peers import AWA, BenchError, System, released, run
from bench.rows.steps import fill, vacuum
from bench.wanted import Figure, Line, at_most
from tests.upgrades.releases import OLDER_COMMIT

Request = dict[str, Any]
Seconds = dict[str, dict[str, float]]  # by kind of operation, and by its part

JOBS, QUICK_JOBS = 100_000, 200
PREVIEWS = 5
MOVE = "move_queue"
NOT_SLOWER = at_most(1.05, of="last release")
# The kinds in the order in which they run, each with its spec and the name of its line.
KINDS: dict[str, tuple[dict[str, Any], str]] = {
    MOVE: ({"queue": "moved"}, "move 100,000 small jobs"),
    "undo": ({}, "undo the move"),
    "add_tags": ({"tags": ["checked"]}, "add a tag to these jobs"),
    "cancel": ({}, "cancel these jobs"),
    "retry": ({}, "retry these jobs"),
    "reschedule": ({"shift_seconds": 86_400}, "reschedule these jobs"),
}
NO_TIES: tuple[Request, ...] = (
    {"op_kind": MOVE, "spec": {"queue": "moved"}, "filter": {"queue": "bench"}},
    {"op_kind": "cancel", "spec": {}, "filter": {"queue": "moved"}},
    {"op_kind": "retry", "spec": {}, "filter": {"queue": "moved"}},
)
NO_TIES_PARTS = [
    (request["op_kind"], part)
    for request in NO_TIES
    for part in ("preview", "operation")
    if (request["op_kind"], part) != (MOVE, "operation")  # the row `operations` has it
]

SECTION = "Batch operations"
LINES = (
    *(
        Line(
            f"operations-{kind}",
            "operations",
            what,
            (NOT_SLOWER if kind == MOVE else at_most(1.4, of="the move"),),
            repeats_reference=kind != MOVE,
        )
        for kind, (_, what) in KINDS.items()
    ),
    *(
        Line(
            f"no-ties-{kind}-{part}",
            "no-ties",
            f"{kind} of 100,000 plain jobs, {part}",
            (NOT_SLOWER,),
            ratio_only=True,
        )
        for kind, part in NO_TIES_PARTS
    ),
)


def measure(arena: Arena) -> dict[str, Figure]:
    """Compare each kind with the move, and the move with the last release's."""
    requests = [
        {"op_kind": kind, "spec": spec, "filter": {"kind": "noop"}}
        for kind, (spec, _) in KINDS.items()
    ]
    new, old = _beside_release(arena, requests, requests[:1])
    return {
        f"operations-{kind}": Figure.of(
            [one[kind]["operation_s"] for one in new],
            "s",
            [one[MOVE]["operation_s"] for one in (old if kind == MOVE else new)],
        )
        for kind in KINDS
    }


def measure_no_ties(arena: Arena) -> dict[str, Figure]:
    """Compare previews, a cancellation and a retry with the last release's."""
    seen = _beside_release(arena, NO_TIES, NO_TIES, PREVIEWS)
    figures = {}
    for kind, part in NO_TIES_PARTS:
        new_ms, old_ms = ([1000 * one[kind][f"{part}_s"] for one in rounds] for rounds in seen)
        figures[f"no-ties-{kind}-{part}"] = Figure.of(new_ms, "ms", old_ms)
    return figures


def _beside_release(
    arena: Arena, new: Sequence[Request], old: Sequence[Request], previews: int = 0
) -> tuple[list[Seconds], list[Seconds]]:
    """Return the rounds of this checkout, and the rounds of the last release."""
    once = partial(_operate, arena, previews=previews)
    with released(OLDER_COMMIT) as release:
        turns = {"new": partial(once, AWA, new), "old": partial(once, release, old)}
        seen = in_turns(arena.rounds, turns)
    return seen["new"], seen["old"]


def _operate(arena: Arena, system: System, requests: Sequence[Request], previews: int) -> Seconds:
    """Run the operations on a new backlog. Each must change all of its jobs."""
    jobs = arena.scaled(JOBS, QUICK_JOBS)
    with arena.fresh(system) as url:
        fill(url, system, jobs)
        vacuum(arena, url)
        results = run(system, "operate", url, operations=requests, previews=previews)
    seen = {request["op_kind"]: results[request["op_kind"]] for request in requests}
    for kind, result in seen.items():
        if result["processed"] != jobs:
            raise BenchError(f"{kind} has changed {result['processed']:,} of {jobs:,} jobs")
    times = ", ".join(f"{kind} {result['operation_s']:.2f} s" for kind, result in seen.items())
    arena.say(f"{system.release[:8] or system.name}: {times}")
    return seen
