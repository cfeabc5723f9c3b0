"""The demo: a flood of real jobs is moved and moved back, while a worker is killed.

Worker and maintenance are separate processes, started with the normal commands.
"""

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable
from contextlib import closing
from itertools import islice
from pathlib import Path
from typing import Final

from awa.apps.client.client import AsyncClient
from awa.apps.demo import accounts
from awa.apps.demo.demo_output import DemoOutput
from awa.apps.demo.load import FLOOD, PACE_VARIABLE, QUEUE, URGENT_KINDS, Plan, jobs
from awa.apps.demo.processes import Children
from awa.batch.cli.preview import preview_page
from awa.batch.cli.render import result_page
from awa.batch.operation import FINAL_OPERATION_STATES
from awa.batch.preview import preview as previews
from awa.batch.request.records.short_ids import short
from awa.batch.rows import Operation
from awa.core.db import run
from awa.core.db.migrate import migrate
from awa.core.engine.inserting.enqueue import enqueue_many
from awa.core.units.formatting import quantity
from awa.toolkit.cli.progress import progress

SLOW_QUEUE: Final = "slow"
SLOW_JOBS_PER_S: Final = 5
# Shorter than usual, so that the killed worker's jobs are rescued soon.
HEARTBEAT_S: Final = 0.5
STALE_S: Final = 5.0
SECOND_WORKER_PACE_S: Final = 0.005
CHUNK_JOBS: Final = 500
POLL_INTERVAL_S: Final = 0.2
# The server may still commit a claim of the killed process.
SETTLE_S: Final = 0.5
WARM_UP_SHARE: Final = 0.02


class Demo:
    """One run of the demo, on an empty database. `folder` receives the records and logs of the
    workers.
    """

    def __init__(self, url: str, folder: Path, stage: DemoOutput, plan: Plan) -> None:
        self._folder = folder
        self._stage = stage
        self._plan = plan
        self._client = AsyncClient(url)
        self._secret = secrets.token_hex(32)
        timing = {"AWA_HEARTBEAT_INTERVAL_S": str(HEARTBEAT_S), "AWA_RUNTIME_STALE_S": str(STALE_S)}
        self._children = Children(url, self._secret, folder, **timing)

    async def play(self) -> bool:
        """Run the demo. Returns whether all checks passed."""
        with closing(self._children):
            async with self._client:
                self._stage.command("awa migrate")
                async with self._client.connection() as conn:
                    await migrate(conn, report=self._stage.say)
                worker = await self._flood()
                move = await self._move()
                held = await self._kill(worker)
                undo = await self._undo(move)
                return await self._account(move, undo, held)

    async def _flood(self) -> int:
        plan = self._plan
        self._stage.step(
            "A flood blocks urgent jobs",
            f"{plan.total:,} GitHub webhooks arrive, each as a job. The first {plan.flood:,} are a "
            f"flood from one repository. {plan.urgent:,} urgent security alerts wait behind them.",
        )
        maintenance = self._children.start("maintenance", "maintenance", "run")
        source = jobs(self._secret.encode(), QUEUE, plan.numbers())
        done = 0
        with progress(self._stage.out, "Enqueueing", plan.total, "jobs") as meter:
            while chunk := list(islice(source, CHUNK_JOBS)):
                async with self._client.connection() as conn:
                    done += len(await enqueue_many(conn, chunk))
                meter.at(done)
        worker = self._start_worker(plan.first_pace_s)
        self._stage.say(
            f"Maintenance runs in process {maintenance}, and a worker in process {worker}."
        )
        done = await self._wait("Starting", self._ended, round(plan.total * WARM_UP_SHARE))
        self._stage.say(
            f"The worker has run {quantity(done)}, and {await self._urgent()} of them were urgent."
        )
        return worker

    async def _move(self) -> Operation:
        self._stage.step(
            "Move the flood to a rate-limited queue",
            "The worker keeps running, and skips the flood as soon as the move begins.",
        )
        self._stage.command(f"awa queue limit {SLOW_QUEUE} --rate {SLOW_JOBS_PER_S}/s")
        await self._client.set_queue_limits(SLOW_QUEUE, rate_limit=SLOW_JOBS_PER_S)
        spec, job_filter = {"queue": SLOW_QUEUE}, {"tag": FLOOD}
        command = f"awa bulk move tag:{FLOOD} --to {SLOW_QUEUE}"
        self._stage.command(f"{command} --preview")
        async with self._client.connection() as conn:
            preview = await previews.preview(conn, "move_queue", job_filter, spec)
        brief = preview | {"sample": [], "breakdown": {"priority": {}}}
        brief["times"] = {"before": [], "after": []}
        self._stage.page({"preview": preview}, preview_page(brief))
        self._stage.command(f"{command} --yes --watch")
        began = time.monotonic()
        move = await self._client.submit_batch_operation("move_queue", spec, job_filter)
        done = await self._wait("Urgent jobs", self._urgent, self._plan.urgent)
        self._stage.say(f"After {time.monotonic() - began:.1f} s, all {done} urgent jobs have run.")
        return await self._watch(move)

    async def _kill(self, worker: int) -> int:
        self._stage.step("Kill the worker", "It dies in the middle of its jobs, as in a crash.")
        await self._wait("Waiting", self._held, 1)  # it may be between two claims
        self._stage.command(f"kill -9 -- -{worker}")
        self._children.kill("worker")
        await asyncio.sleep(SETTLE_S)
        held = await self._held()
        self._start_worker(SECOND_WORKER_PACE_S)
        self._stage.say(
            f"It leaves {quantity(held)} unfinished. A new worker takes over after {STALE_S:g} s."
        )
        return held

    async def _undo(self, move: Operation) -> Operation:
        self._stage.step("Undo the move", "The urgent jobs have run, so the flood can return.")
        self._stage.command(f"awa bulk undo {short(move['id'])} --yes --watch")
        undo = await self._watch(await self._client.undo_batch_operation(move["id"]))
        await self._wait("Working", self._ended, self._plan.total)
        return undo

    async def _account(self, move: Operation, undo: Operation, held: int) -> bool:
        self._stage.step(
            "Check that no job is lost",
            "Some jobs fail once on purpose. Those with a forged signature fail permanently.",
        )
        async with self._client.connection() as conn:
            totals = await run.row(conn, "demo/demo_totals", {"slow": SLOW_QUEUE})
        assert totals is not None
        final = accounts.DemoTotals(
            enqueued=self._plan.total,
            forged=self._plan.forged,
            held_when_killed=held,
            totals=totals,
            endings=await self._endings(),
            move=move,
            undo=undo,
            ledger=accounts.fold(self._folder),
        )
        checks = accounts.checks(final)
        self._stage.totals(accounts.figures(final), checks)
        return all(passed for _, passed in checks)

    async def _watch(self, row: Operation) -> Operation:
        """Show the result of an operation when it has ended."""
        while row["state"] not in FINAL_OPERATION_STATES:
            await asyncio.sleep(POLL_INTERVAL_S)
            self._children.check()
            row = await self._client.get_batch_operation(row["id"])
        brief = row | {"undo_of": None}  # the command above names the operation
        self._stage.page({"operation": row}, result_page(brief, None, ()))
        return row

    async def _wait(self, label: str, count: Callable[[], Awaitable[int]], goal: int) -> int:
        """Show progress until the count has reached this number of jobs, and return the count."""
        with progress(self._stage.out, label, goal, "jobs", is_transient=True) as meter:
            while (done := await count()) < goal:
                meter.at(done)
                self._children.check()
                await asyncio.sleep(POLL_INTERVAL_S)
        return done

    async def _ended(self) -> int:
        endings = await self._endings()
        return sum(endings.get(name, 0) for name in ("completed", "recorded", "failed"))

    async def _held(self) -> int:
        async with self._client.connection() as conn:
            return int(await run.value(conn, "demo/demo_held"))

    async def _urgent(self) -> int:
        async with self._client.connection() as conn:
            return int(await run.value(conn, "demo/demo_urgent", {"prefix": URGENT_KINDS}))

    async def _endings(self) -> dict[str, int]:
        async with self._client.connection() as conn:
            rows = await run.rows(conn, "demo/demo_progress")
        return {row["outcome"]: row["attempts"] for row in rows}

    def _start_worker(self, pace_s: float) -> int:
        widths = [f"--queue={queue}={self._plan.width}" for queue in (QUEUE, SLOW_QUEUE)]
        words = ("worker", "run", "awa.apps.demo.demo_worker:client", "--roles=worker", *widths)
        return self._children.start("worker", *words, **{PACE_VARIABLE: str(pace_s)})
