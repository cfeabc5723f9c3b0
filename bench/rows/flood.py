"""How soon an operator's action takes effect on a queue that is being worked.

A newsletter floods a queue, and password resets wait behind it. Each remedy gets a new database
and two workers with default settings. Times count from the confirmation of the preview.

Awa's jobs are enqueued for each measurement. In the copies of a template, they would have waited
longer in each round, and ageing would raise their priority.
"""

import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from uuid import UUID

import awa
from bench.figures import in_turns, median
from bench.lines import Figure, Line, at_most
from bench.peers import AWA, OBAN, STAND_INS, BenchError, run, running
from bench.rows.engine import CHUNK_JOBS
from bench.runners.flood_mail import NEWSLETTER, QUEUE, RESET, RESETS, TENANTS, starts_of
from bench.statements import statement
from bench.testbed import Testbed

Values = dict[str, float]

FLOOD_JOBS = 100_000
TENANT_FLOOD_JOBS = 300_000
QUICK_JOBS = 5_000
WORKERS = 2
WARM_UP_JOBS = 200
COST_JOBS = 800
POLL_S = 0.025
ARRIVAL_INTERVAL_S = 0.2
TIMEOUT_S = 300
OBAN_FLOOD = replace(OBAN, runner="oban_flood_runner")
LIKE_NO_HOLD = (at_most(1.1, of="without a hold"),)
HELD_DURATION = "duration of the cancellation"
CANCEL = "cancel the newsletter"
MOVE = "move the newsletter"
RELIEF = "time until a reset starts"
STARTED = "selected jobs that still start"

LINES = (
    Line("flood-cancel-held", "flood", f"{CANCEL}: {RELIEF}", (at_most(0.5, of="Oban"),)),
    Line("flood-cancel-held-started", "flood", f"{CANCEL}: {STARTED}", of="Oban"),
    Line("flood-cancel-held-cpu", "flood", f"{CANCEL}: database CPU", LIKE_NO_HOLD),
    Line(
        "flood-arrivals",
        "flood",
        f"{CANCEL}: median wait of the resets that arrive meanwhile",
        (at_most(0.05, of=HELD_DURATION),),
    ),
    Line(
        "flood-cancel",
        "flood",
        f"cancel without a hold: {RELIEF}",
        of="Oban",
        repeats_reference=True,
    ),
    Line(
        "flood-cancel-started",
        "flood",
        f"cancel without a hold: {STARTED}",
        of="Oban",
        repeats_reference=True,
    ),
    Line("flood-move-held", "flood", f"{MOVE}: {RELIEF}", LIKE_NO_HOLD),
    Line("flood-move-held-started", "flood", f"{MOVE}: {STARTED}", of="without a hold"),
    Line("flood-move-held-cpu", "flood", f"{MOVE}: database CPU", LIKE_NO_HOLD),
    Line("flood-move-held-wal", "flood", f"{MOVE}: WAL", LIKE_NO_HOLD),
    Line("flood-rule", "flood", f"hold with a rule: {RELIEF}", (at_most(0.35, of=HELD_DURATION),)),
    Line("flood-rule-started", "flood", f"hold with a rule: {STARTED}"),
    Line(
        "flood-fair",
        "flood",
        f"share the queue with a fair rule: {RELIEF}",
        (at_most(0.35, of=HELD_DURATION),),
    ),
    Line("flood-priority", "flood", f"raise the priority of the resets: {RELIEF}"),
    Line(
        "flood-single",
        "flood",
        "database CPU per job after the backlog's last job was cancelled",
        (at_most(1.35, of="before that"),),
    ),
    Line(
        "flood-tenant",
        "flood",
        "cancel 3,000 of 300,000 jobs: time from the stored operation to its first change",
        (at_most(0.5, of="the submission"),),
    ),
)


@dataclass(frozen=True, slots=True)
class Flood:
    """A flooded queue whose workers are running, and note their jobs in the folder `records`."""

    testbed: Testbed
    url: str
    client: awa.Client
    records: str


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Apply each remedy in turns."""
    awa_with = partial(on_awa, testbed)
    steps = {
        "Oban": partial(_oban_cancel, testbed),
        "cancel": partial(awa_with, partial(_cancel, hold_jobs=False)),
        "held cancel": partial(awa_with, _cancel),
        "arrivals": partial(awa_with, _cancel_with_arrivals),
        "move": partial(awa_with, partial(_move, hold_jobs=False)),
        "held move": partial(awa_with, _move),
        "rule": partial(awa_with, _hold_by_rule),
        "fair": partial(awa_with, _share_by_rule),
        "few": partial(awa_with, lambda flood: _cancel_last(flood) | _raise_resets(flood)),
        "tenant": partial(awa_with, _cancel_tenant, TENANT_FLOOD_JOBS),
    }
    if os.environ.get(STAND_INS):
        steps["Oban"] = steps["cancel"]
    logged = {name: partial(_logged, testbed, name, step) for name, step in steps.items()}
    return _figures(in_turns(testbed.rounds, logged))


def _logged(testbed: Testbed, name: str, step: Callable[[], Values]) -> Values:
    values = step()
    testbed.log(f"{name}: " + ", ".join(f"{key} {value:.4g}" for key, value in values.items()))
    return values


def _figures(rounds: dict[str, list[Values]]) -> dict[str, Figure]:
    def samples(step: str, value: str) -> list[float]:
        return [values[value] for values in rounds[step]]

    def figure(step: str, value: str, unit: str, beside: str | None = None) -> Figure:
        return Figure.of(samples(step, value), unit, samples(beside, value) if beside else ())

    def beside_held_duration(step: str, value: str) -> Figure:
        return Figure.of(samples(step, value), "s", samples("held cancel", "duration_s"))

    return {
        "flood-cancel": figure("cancel", "relief_s", "s", "Oban"),
        "flood-cancel-started": figure("cancel", "started", "jobs", "Oban"),
        "flood-cancel-held": figure("held cancel", "relief_s", "s", "Oban"),
        "flood-cancel-held-started": figure("held cancel", "started", "jobs", "Oban"),
        "flood-cancel-held-cpu": figure("held cancel", "cpu_s", "s", "cancel"),
        "flood-arrivals": beside_held_duration("arrivals", "wait_s"),
        "flood-move-held": figure("held move", "relief_s", "s", "move"),
        "flood-move-held-started": figure("held move", "started", "jobs", "move"),
        "flood-move-held-cpu": figure("held move", "cpu_s", "s", "move"),
        "flood-move-held-wal": figure("held move", "wal_mb", "MB", "move"),
        "flood-rule": beside_held_duration("rule", "relief_s"),
        "flood-rule-started": figure("rule", "started", "jobs"),
        "flood-fair": beside_held_duration("fair", "relief_s"),
        "flood-priority": figure("few", "relief_s", "s"),
        "flood-single": Figure.of(samples("few", "after_ms"), "ms", samples("few", "before_ms")),
        "flood-tenant": Figure.of(
            samples("tenant", "first_change_s"), "s", samples("tenant", "submission_s")
        ),
    }


def _cancel(flood: Flood, **options: bool) -> Values:
    preview = flood.client.bulk.cancel({"kind": NEWSLETTER}, preview=True)
    return _confirm(flood, preview, **options)


def _move(flood: Flood, **options: bool) -> Values:
    preview = flood.client.bulk.move_queue({"kind": NEWSLETTER}, queue="slow", preview=True)
    return _confirm(flood, preview, **options)


def _raise_resets(flood: Flood) -> Values:
    preview = flood.client.bulk.set_priority({"kind": RESET}, priority=1, preview=True)
    return _confirm(flood, preview)


def _confirm(flood: Flood, preview: awa.BulkPreview, **options: bool) -> Values:
    """Submit a preview, and measure until the operation has ended and a reset has started."""
    testbed = flood.testbed
    wal_bytes = testbed.value(flood.url, "wal_bytes")
    cpu_s = testbed.current_server_cpu_s()
    confirmed_at = time.monotonic()
    submitted = flood.client.bulk.submit(preview, **options)
    _wait_for_completion(flood, submitted["id"])
    duration_s = time.monotonic() - confirmed_at
    return effect(flood.records, confirmed_at) | {
        "duration_s": duration_s,
        "cpu_s": testbed.current_server_cpu_s() - cpu_s,
        "wal_mb": (testbed.value(flood.url, "wal_bytes") - wal_bytes) / 1e6,
    }


def _wait_for_completion(flood: Flood, operation_id: UUID) -> None:
    ended = flood.client.wait_batch_operation(operation_id, timeout=TIMEOUT_S)
    if ended["state"] != "completed" or not ended["processed"]:
        raise BenchError(f"the operation hasn't changed its jobs: {ended}")


def _cancel_with_arrivals(flood: Flood) -> Values:
    """Enqueue further resets until a cancellation has ended, and measure their waits."""
    preview = flood.client.bulk.cancel({"kind": NEWSLETTER}, preview=True)
    operation_id = flood.client.bulk.submit(preview)["id"]
    arrivals = []
    for _ in range(round(TIMEOUT_S / ARRIVAL_INTERVAL_S)):
        arrivals.append(time.monotonic())
        flood.client.insert({"to": "ada@example.org", "tenant": 0}, kind=RESET, queue=QUEUE)
        time.sleep(ARRIVAL_INTERVAL_S)
        if flood.client.get_batch_operation(operation_id)["finalized_at"]:
            break
    _wait_for_completion(flood, operation_id)
    _wait_for("the resets", lambda: len(starts_of(flood.records, RESET)) >= RESETS + len(arrivals))
    starts = sorted(starts_of(flood.records, RESET))[RESETS:]  # resets start in their order
    return {"wait_s": median(start - at for at, start in zip(arrivals, starts, strict=True))}


def _hold_by_rule(flood: Flood) -> Values:
    confirmed_at = time.monotonic()
    flood.client.create_rule("hold", {}, {"kind": NEWSLETTER})
    return effect(flood.records, confirmed_at)


def _share_by_rule(flood: Flood) -> Values:
    confirmed_at = time.monotonic()
    flood.client.create_rule("fair", {"per": "kind"}, {"queue": QUEUE})
    return effect(flood.records, confirmed_at)


def effect(records: str, confirmed_at: float) -> Values:
    """Wait for the first reset, and count the newsletter's jobs that have started meanwhile."""
    relief_s = min(_wait_for("a reset", partial(starts_of, records, RESET))) - confirmed_at
    if relief_s < 0:
        raise BenchError("the workers have reached the resets before the confirmation")
    started = sum(at > confirmed_at for at in starts_of(records, NEWSLETTER))
    return {"relief_s": relief_s, "started": started}


def _cancel_last(flood: Flood) -> Values:
    """Compare the cost of a job before and after one job far behind it is cancelled."""
    (last,) = flood.client.list_jobs(kind=RESET, limit=1)
    before_ms = _cpu_per_job_ms(flood)
    flood.client.cancel(last.id)
    return {"before_ms": before_ms, "after_ms": _cpu_per_job_ms(flood)}


def _cpu_per_job_ms(flood: Flood) -> float:
    cpu_s = flood.testbed.current_server_cpu_s()
    jobs = _let_run(flood.records, flood.testbed.scaled(COST_JOBS, 50))
    return 1000 * (flood.testbed.current_server_cpu_s() - cpu_s) / jobs


def _cancel_tenant(flood: Flood) -> Values:
    """Cancel one job in a hundred, which only its arguments tell from the others."""
    preview = flood.client.bulk.cancel(f"kind:{NEWSLETTER} arg:tenant=7", preview=True)
    has_changed = statement("has_changed_jobs").encode()
    with flood.testbed.connect(flood.url) as connection:
        confirmed_at = time.monotonic()
        params = {"id": flood.client.bulk.submit(preview)["id"]}
        stored_at = time.monotonic()
        _wait_for("a change", lambda: connection.execute(has_changed, params).fetchone() == (True,))
        changed_at = time.monotonic()
    return {"submission_s": stored_at - confirmed_at, "first_change_s": changed_at - stored_at}


def batches(jobs: int) -> list[tuple[str, int]]:
    """Return the kind and the size of each batch: a newsletter of this size, and the resets."""
    newsletter = [(NEWSLETTER, min(CHUNK_JOBS, jobs - n)) for n in range(0, jobs, CHUNK_JOBS)]
    return [*newsletter, (RESET, RESETS)]


def _fill_awa(testbed: Testbed, url: str, jobs: int) -> None:
    with testbed.connect(url) as connection:
        for kind, count in batches(jobs):
            params = {"queue": QUEUE, "kind": kind, "jobs": count, "tenants": TENANTS}
            connection.execute(statement("flood_awa").encode(), params)
        connection.execute("checkpoint")


def on_awa(
    testbed: Testbed,
    remedy: Callable[[Flood], Values],
    jobs: int = FLOOD_JOBS,
    fill: Callable[[Testbed, str, int], None] = _fill_awa,
) -> Values:
    """Flood a new database, start its workers, and apply a remedy."""
    with testbed.fresh(AWA) as url, TemporaryDirectory() as records:
        fill(testbed, url, testbed.scaled(jobs, QUICK_JOBS))
        testbed.settle()
        with _awa_workers(url, records), awa.Client(url) as client:
            _let_run(records, 1)
            _wait_for(
                "a leader", lambda: testbed.value(url, "flood_is_served", {"workers": WORKERS})
            )
            client.list_jobs(limit=1)  # opens the operator's connection
            _let_run(records, testbed.scaled(WARM_UP_JOBS, 1))
            return remedy(Flood(testbed, url, client, records))


@contextmanager
def _awa_workers(url: str, records: str) -> Iterator[None]:
    start = partial(
        subprocess.Popen,
        [sys.executable, "-m", "awa", "worker", "run", "bench.runners.flood_runner:client"],
        cwd=Path(__file__).parents[2],
        env={**os.environ, "AWA_DATABASE_URL": url, "BENCH_RECORDS": records},
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    with ExitStack() as stack:
        workers = [stack.enter_context(start()) for _ in range(WORKERS)]
        for worker in workers:
            stack.callback(worker.terminate)
        yield


def _oban_cancel(testbed: Testbed) -> Values:
    with (
        testbed.fresh(OBAN_FLOOD, fill=_fill_oban) as url,
        TemporaryDirectory() as records,
        ExitStack() as stack,
    ):
        testbed.settle()
        for _ in range(WORKERS):
            worker = stack.enter_context(running(OBAN_FLOOD, "run_worker", url, records=records))
            worker.event("ready")
        _let_run(records, testbed.scaled(WARM_UP_JOBS, 1))
        return effect(records, run(OBAN_FLOOD, "cancel", url)["confirmed_at"])


def _fill_oban(testbed: Testbed, url: str) -> None:
    run(OBAN_FLOOD, "fill", url, count=testbed.scaled(FLOOD_JOBS, QUICK_JOBS))


def _let_run(records: str, jobs: int) -> int:
    """Wait until at least this number of further jobs have started, and return their number."""
    before = len(starts_of(records, NEWSLETTER))
    _wait_for("the workers", lambda: len(starts_of(records, NEWSLETTER)) >= before + jobs)
    return len(starts_of(records, NEWSLETTER)) - before


def _wait_for[T](what: str, read: Callable[[], T]) -> T:
    """Return the first true result of `read`."""
    deadline = time.monotonic() + TIMEOUT_S
    while not (result := read()):
        if time.monotonic() > deadline:
            raise BenchError(f"waited {TIMEOUT_S} s for {what}")
        time.sleep(POLL_S)
    return result
