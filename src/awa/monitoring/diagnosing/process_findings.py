"""Findings about worker processes whose threads, loops or logs hang, or that await replacement."""

from collections.abc import Iterator

from awa.core.db.run import Row
from awa.core.engine.working.runtimes import BLOCKED_WINDOW_S, STALLED_LOG
from awa.core.units.formatting import format_span, quantity
from awa.monitoring.findings import Finding, Severity, some


def about_processes(workers: list[Row]) -> Iterator[Finding]:
    """Report rows of monitoring/runtime_trouble."""
    if losing := [row for row in workers if row["lost_slots"]]:
        yield _lost_slots(losing)
    if leaking := [row for row in workers if row["abandoned_threads"]]:
        yield _abandoned_threads(leaking)
    if waiting := [row for row in workers if row["replacement_waits"]]:
        yield _replacement_waits(waiting)
    if stalled := [row for row in workers if row["blocked_by"] == STALLED_LOG]:
        yield _stalled_log(stalled)
    if blocked := [row for row in workers if row["blocked_s"] and row not in stalled]:
        yield _blocked(sorted(blocked, key=lambda row: -row["blocked_s"]))


def _blocked(workers: list[Row]) -> Finding:
    blocks = [
        f"{row['blocked_by']} for {format_span(row['blocked_s'])} in {process_name(row)}"
        for row in workers
    ]
    return _warning(
        "blocked_event_loop",
        f"Handlers block the event loop of {quantity(len(workers), 'worker')}",
        f"Other jobs of the worker can't run meanwhile. In the last "
        f"{format_span(BLOCKED_WINDOW_S)}: {some(blocks)}.",
        "Define the handler with def instead of async def, or call asyncio.to_thread.",
    )


def _stalled_log(workers: list[Row]) -> Finding:
    return _warning(
        "blocked_event_loop",
        f"Nobody reads the log of {quantity(len(workers), 'worker')}",
        "The output is full, so a handler or an event loop that writes to it stands still. "
        f"Workers: {_names(workers)}.",
        "Restart the program that reads the worker's output, such as the log driver or collector.",
    )


def _lost_slots(workers: list[Row]) -> Finding:
    slots = sum(row["lost_slots"] for row in workers)
    kinds = sorted({kind for row in workers for kind in row["lost_kinds"]})
    return _warning(
        "lost_slots",
        f"Handlers that don't return take up {quantity(slots, 'slot')}",
        f"Their attempts have ended, but they are still running. Kinds: {some(kinds)}. "
        f"Workers: {_names(workers)}.",
        "Give their network calls a timeout. The worker's log names the lines. "
        + _outlook(workers, "after a minute"),
    )


def _abandoned_threads(workers: list[Row]) -> Finding:
    threads = sum(row["abandoned_threads"] for row in workers)
    examples = [example for row in workers for example in row["abandoned_by"]]
    return _warning(
        "abandoned_threads",
        f"Ended attempts have left {quantity(threads, 'thread')} running",
        "A timeout can't stop a call of asyncio.to_thread or sync_to_async. It takes up no slot, "
        f"but keeps its memory and connections. Still running: {some(examples)}. "
        f"Workers: {_names(workers)}.",
        "Give their network calls a timeout. " + _outlook(workers, "if it has too many"),
    )


def _replacement_waits(workers: list[Row]) -> Finding:
    reasons = [f"{process_name(row)} {row['replacement_waits']}" for row in workers]
    return _warning(
        "replacement_waits",
        f"The replacement of {quantity(len(workers), 'worker process')} has to wait",
        f"On {some(reasons)}.",
        "Wait for the long jobs, or cancel them. To avoid this, run long jobs in a worker of their "
        "own. If a new process can't start, see the worker's log.",
        "awa job list --state running",
    )


def _warning(code: str, title: str, detail: str, next_step: str, command: str = "") -> Finding:
    return Finding(code, Severity.WARNING, title, detail, next_step, command, page="runtimes")


def _outlook(workers: list[Row], when: str) -> str:
    """Describe what the supervisors do about these processes."""
    if any(row["replacement_waits"] for row in workers):
        return "The supervisor can't replace the process until long jobs have ended."
    if all(row["is_retiring"] for row in workers):
        return "The supervisor ends the process once its other jobs have ended."
    return f"The supervisor replaces the process {when}. Without a supervisor, restart it yourself."


def _names(workers: list[Row]) -> str:
    return some(
        [process_name(row) + (" (replaced)" if _is_replaced(row) else "") for row in workers]
    )


def _is_replaced(row: Row) -> bool:
    return bool(row["is_retiring"]) and row["replacement_waits"] is None


def process_name(row: Row) -> str:
    """Return the host and the process ID of a runtime."""
    return f"{row['host']}, process {row['pid']}"
