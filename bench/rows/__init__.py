"""The measurements of the benchmark. Each module returns the values for its lines of the budget."""

from collections.abc import Callable

from bench.arena import Arena
from bench.rows import (
    backlog,
    canonical,
    dead_rows,
    defaults,
    drain,
    enqueue,
    far,
    fleet,
    idle,
    idle_poll,
    kinds,
    latency,
    lived,
    move,
    open_writer,
    pages,
    payloads,
    profile,
    reader,
    release,
    results,
    rules,
    singles,
    tasks,
    unique,
    wait,
    wal,
)
from bench.wanted import Figure

Row = Callable[[Arena], dict[str, Figure]]

ROWS: dict[str, Row] = {
    "drain": drain.measure,
    "defaults": defaults.measure,
    "release": release.measure,
    "enqueue": enqueue.measure,
    "singles": singles.measure,
    "payloads": payloads.measure,
    "latency": latency.measure,
    "idle": idle.measure,
    "wal": wal.measure,
    "open-writer": open_writer.measure,
    "idle-poll": idle_poll.measure,
    "dead-rows": dead_rows.measure,
    "reader": reader.measure,
    "backlog": backlog.measure,
    "move": move.measure,
    "kinds": kinds.measure,
    "sequence": kinds.measure_sequence,
    "rules": rules.measure,
    "far": far.measure,
    "wait": wait.measure,
    "pages": pages.measure,
    "lived": lived.measure,
    "profile": profile.measure,
    "tasks": tasks.measure,
    "unique": unique.measure,
    "results": results.measure,
    "fleet": fleet.measure,
    "canonical": canonical.measure,
}
