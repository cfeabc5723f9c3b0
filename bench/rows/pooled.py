"""Previews and ordinary traffic behind PgBouncer, compared with direct connections.

The server has LLVM and PostgreSQL's default settings, so it would compile costly plans (JIT). The
figures are its CPU time, without the pooler's. Each command gets a new pooler, so that it starts
with new sessions, as it does without one. The worker listens on a direct connection.
"""

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from functools import partial
from itertools import cycle

from bench.figures import in_turns
from bench.lines import Figure, Line, at_most
from bench.peers import AWA, BenchError
from bench.rows import history, searches, traffic
from bench.testbed import LZ4_PG_BIN, Testbed, pgbouncer

DIRECT = "direct"
PREVIEWS = {
    "move": ("preview a move of 40,000 jobs", "move queue:mail --to slow"),
    "retry": ("preview a retry of 2,000 jobs", "retry error:mailbox"),
    "undo": ("preview an undo of 2,000 jobs", "undo {operation}"),
}
PREVIEW_LINES = {
    key: Line(f"pooled-{key}", "pooled-previews", f"PgBouncer: {what}", (at_most(1.5, of=DIRECT),))
    for key, (what, _) in PREVIEWS.items()
}
POOLED = traffic.Case(AWA, 1, is_pooled=True)
TRAFFIC = {
    Line(f"pooled-{field}", "pooled-traffic", f"PgBouncer: {traffic.FIELDS[field]}", of=DIRECT): (
        field,
        POOLED,
        traffic.EMPTY,
    )
    for field in ("cpu", "p50")
}
LINES = (*PREVIEW_LINES.values(), *TRAFFIC)


def measure_pooled_previews(testbed: Testbed) -> dict[str, Figure]:
    """Compare each preview with the same command on a direct connection."""
    with _stock(testbed) as stock, searches.incident(stock, "day", history.awa_tenth_day) as url:
        searches.change_s(stock, url, cycle([1]))
        operation = stock.value(url, "latest_operation")
        turns = {
            f"{key} {is_pooled}": partial(
                _preview_s, stock, url, words.format(operation=operation), is_pooled=is_pooled
            )
            for key, (_, words) in PREVIEWS.items()
            for is_pooled in (True, False)
        }
        cpu_s = in_turns(stock.rounds, turns)
    return {
        line.key: Figure.of(cpu_s[f"{key} True"], "s", cpu_s[f"{key} False"])
        for key, line in PREVIEW_LINES.items()
    }


def measure_pooled_traffic(testbed: Testbed) -> dict[str, Figure]:
    """Compare one worker and its producer with the same on direct connections."""
    with _stock(testbed) as stock:
        return traffic.compare(stock, TRAFFIC)


@contextmanager
def _stock(testbed: Testbed) -> Iterator[Testbed]:
    with testbed.with_lz4(defaults=True) as stock:
        if stock is None or not (stock.quick or stock.value("postgres", "has_jit")):
            raise BenchError(f"{LZ4_PG_BIN} must name a PostgreSQL with LLVM, such as Debian's")
        yield stock


def _preview_s(testbed: Testbed, url: str, words: str, *, is_pooled: bool) -> float:
    before_s = testbed.server_cpu_s(url)
    with pgbouncer(url) if is_pooled else nullcontext(url) as used_url:
        searches.find(used_url, ["bulk", *words.split(), "--preview"])
    return testbed.server_cpu_s(url) - before_s
