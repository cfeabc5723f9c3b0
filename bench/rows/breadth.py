"""Every command and page with ten times the usual queues, kinds, rules, schedules and operations.

Both databases have the same number of jobs: half of them wait, and the others have ended, some as
dead letters. The operations wait, because no leader runs. The calls run in this process, so
their times don't include the start of Python. Each round has a new copy of the database and a new
server, and the shortest time counts.

A call's *growth* is the ratio of its times, divided by the ratio of the lengths of its outputs if
that is above 1. Times below `NOISE_S` count as `NOISE_S`.
"""

import asyncio
import io
import time
from contextlib import redirect_stderr, redirect_stdout
from typing import Any, NamedTuple

import httpx

import awa
from awa.apps.commands.main import main
from awa.apps.server.app import create_app
from awa.toolkit.http.tokens import parse_tokens
from bench import calls
from bench.lines import Figure, Line, at_most
from bench.peers import AWA, BenchError
from bench.rows.engine import register
from bench.statements import statement
from bench.testbed import Testbed

USUAL = 300  # queues, kinds, schedules and operations
OBJECTS_PER_RULE = 75  # a database has at most 50 rules
JOBS_PER_USUAL = 40
NOISE_S = 0.1
GROWTH_MAX = 3.0
USAGE_ERROR = 2
INTERRUPTED = 130
TOKEN = "bench-token-0123456789"

LINES = (
    Line("breadth-failed", "breadth", "calls that fail at ten times the size", (at_most(0),)),
    Line("breadth-growth", "breadth", "greatest growth of a call", (at_most(GROWTH_MAX),)),
    Line("breadth-slowest", "breadth", "slowest call at ten times the size"),
)


class Call(NamedTuple):
    """The duration, the length of the output, and the exit code or HTTP status."""

    seconds: float
    length: int
    status: int


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Make all calls at both sizes, and compare them."""
    seen: list[dict[str, Call]] = [{}, {}]
    for _ in range(testbed.rounds):
        for fill, best in zip((usual, tenfold), seen, strict=True):
            with testbed.fresh(AWA, fill=fill) as url:
                for name, call in _call_all(testbed, url).items():
                    best[name] = min(call, best.get(name, call))
    small, large = seen
    growth = {name: _growth(small[name], call) for name, call in large.items()}
    failed = [name for name, call in large.items() if call.status != small[name].status]
    failed += [name for name, call in small.items() if call.status >= 500]
    for name in sorted(growth, key=growth.__getitem__):
        if growth[name] > GROWTH_MAX / 2 or name in failed:
            took = f"{small[name].seconds:.2f} s, then {large[name].seconds:.2f} s"
            testbed.log(f"{name}: {took}, growth {growth[name]:.1f}, status {large[name].status}")
    refused = [name for name, call in small.items() if call.status not in (0, 200, 303)]
    testbed.log(f"{len(small)} calls, of which these refuse their arguments: {', '.join(refused)}")
    steepest, slowest = max(growth, key=growth.__getitem__), max(large, key=large.__getitem__)
    return {
        "breadth-failed": Figure(len(failed), "calls", note=", ".join(failed)),
        "breadth-growth": Figure(growth[steepest], "times", note=steepest),
        "breadth-slowest": Figure(large[slowest].seconds, "s", note=slowest),
    }


def _growth(small: Call, large: Call) -> float:
    shown = max(1.0, large.length / max(1, small.length))
    return max(large.seconds, NOISE_S) / max(small.seconds, NOISE_S) / shown


def _call_all(testbed: Testbed, url: str) -> dict[str, Call]:
    ids = testbed.value(url, "breadth_ids")
    seen = asyncio.run(_request_all(url, ids))
    for name, arguments in calls.commands(ids):
        began = time.monotonic()
        with (
            io.TextIOWrapper(io.BytesIO(), write_through=True) as out,
            redirect_stdout(out),
            redirect_stderr(io.StringIO()) as err,
        ):
            status = main(["--database-url", url, *arguments])
            seen[name] = Call(time.monotonic() - began, out.buffer.tell(), status)
        if status == INTERRUPTED:
            raise KeyboardInterrupt
        if status == USAGE_ERROR:
            raise BenchError(f"{name} needs other arguments in calls.py: {err.getvalue()}")
    return seen


async def _request_all(url: str, ids: dict[str, str]) -> dict[str, Call]:
    app = create_app(url, tokens=parse_tokens([f"bench:admin:{TOKEN}"]))
    seen = {}
    async with httpx.AsyncClient(
        transport=httpx.ASGITransport(app),
        base_url="http://localhost",
        headers={"Authorization": f"Bearer {TOKEN}"},
    ) as client:
        for path, address in calls.pages(app, ids):
            app.state.served.recent = type(app.state.served.recent)()  # nothing is cached
            began = time.monotonic()
            answer = await client.get(address)
            seen[path] = Call(time.monotonic() - began, len(answer.content), answer.status_code)
    await app.state.served.close()
    return seen


def usual(testbed: Testbed, url: str) -> None:
    """Fill a database of the usual size."""
    asyncio.run(_fill(testbed, url, 1))


def tenfold(testbed: Testbed, url: str) -> None:
    """Fill a database of ten times that size."""
    asyncio.run(_fill(testbed, url, 10))


async def _fill(testbed: Testbed, url: str, times: int) -> None:
    base = testbed.scaled(USUAL, 3)
    count = base * times
    drafts: list[Any] = [
        awa.Draft({"n": n}, kind=f"kind-{n % count}", queue=f"queue-{n % count}", tags=["all"])
        for n in range(base * JOBS_PER_USUAL // 2)
    ]
    async with awa.AsyncClient(url) as client:
        await client.insert_many(drafts)
        with testbed.connect(url) as session:
            session.execute(statement("breadth_settings").encode())
            runtime_id = register(session)
            for number in range(count):
                params = {"queue": f"queue-{number}", "runtime_id": runtime_id}
                session.execute(statement("breadth_end").encode(), params)
            await client.insert_many(drafts)
            await client.start(roles=["maintenance"])
            done = await client.submit_batch_operation("add_tags", {"tags": ["a"]}, {"tag": "all"})
            await client.wait_batch_operation(done["id"], timeout=600)
            await client.shutdown()
            await client.set_cron_job("kind-1", "@daily", {}, kind="kind-1", queue="queue-1")
            params = {"count": count, "rules": max(1, count // OBJECTS_PER_RULE)}
            for name in ("copy_schedule", "breadth_rules", "breadth_operations"):
                session.execute(statement(name).encode(), params)
            session.execute(statement("analyze").encode())
