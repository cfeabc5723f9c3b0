"""Play a night in real time, with two `awa worker run` and the handlers of live_app.py."""

import asyncio
import json
import os
import subprocess
import sys
import time
from datetime import UTC, datetime
from pathlib import Path

import orjson

from tests.fixtures.waiting import eventually
from tests.incidents.night import Call, Hangs
from tests.incidents.stage import Stage

ROOT = Path(__file__).parents[2]
STOP_MAX_S = 60
WORKERS = "SELECT count(*) FROM awa.runtimes WHERE state = 'alive' AND 'worker' = ANY (roles)"
LOST_JOBS = """
    SELECT (args ->> 'job')::int, CASE state WHEN 'failed' THEN 'failed' ELSE 'expired' END,
           finalized_at
      FROM awa.jobs WHERE state IN ('failed', 'cancelled') AND kind = ANY (%s)
"""


class LiveStage(Stage):
    """Two supervisors. Their handlers find the evening and their records in a folder."""

    def __init__(self, night, conn, url, folder):
        super().__init__(night, conn)
        self.url, self.folder = url, folder
        self.played.slack_s = 2
        self.programs = []

    async def play(self, *, with_reports):
        try:
            return await super().play(with_reports=with_reports)
        finally:
            for program in self.programs:
                program.terminate()
            for program in self.programs:
                await asyncio.to_thread(program.wait, STOP_MAX_S)

    async def begin(self):
        self.folder.mkdir()
        (self.folder / "calls").touch()
        await self.deploy(self.night.rules)

        async def have_started():
            return await self.world.fetch(WORKERS) == (2,)

        await eventually(have_started)
        self.evening = datetime.now(UTC)
        (self.folder / "evening").write_text(str(self.evening.timestamp()))

    async def deploy(self, rules):
        for program in self.programs:
            program.terminate()
        environment = os.environ | {
            "AWA_DATABASE_URL": self.url,
            "AWA_RELEASE": f"1.{len(self.programs) // 2}",
            "AWA_RUN_DIR": str(self.folder / "run"),
            "AWA_SHUTDOWN_TIMEOUT_S": "3",
            "NIGHT": json.dumps([self.night.name, rules, str(self.folder)]),
        }
        hangs = [trouble for trouble in self.night.troubles if isinstance(trouble, Hangs)]
        deadline = f":deadline={hangs[0].timeout_s}" if self.night.handlers == "thread" else ""
        queues = [f"--queue={name}={n}{deadline}" for name, n in self.night.queues.items()]
        command = [sys.executable, "-m", "awa", "worker", "run", "tests.incidents.live_app:client"]
        with (self.folder / "log").open("a") as log:
            self.programs += [
                subprocess.Popen(  # noqa: ASYNC220
                    [*command, *queues, "--queue=senders=100"],
                    env=environment,
                    cwd=ROOT,
                    stdout=log,
                    stderr=log,
                )
                for _ in range(2)
            ]

    async def enqueue(self, number, traffic):
        if self.night.handlers in ("celery", "child"):
            await self.world.enqueue(
                queue="senders", kind="send", args_json=orjson.dumps({"job": number})
            )
        else:
            await super().enqueue(number, traffic)

    async def work(self):
        """Read the calls so far. Only the database knows which failure was a job's last."""
        lines = (self.folder / "calls").read_text().split("\n")[:-1]
        calls = self.played.calls = [Call(**json.loads(line)) for line in lines]
        succeeded = [call for call in calls if call.result == "ok" and call.ended_s < self.now_s]
        self.played.ends = {call.job: ("completed", call.ended_s) for call in succeeded}
        kinds = [traffic.kind for traffic in self.night.traffic]
        async for number, end, at in await self.conn.execute(LOST_JOBS, [kinds]):
            self.played.ends[number] = end, (at - self.evening).total_seconds()

    async def wait_until(self, at_s):
        await asyncio.sleep(self.evening.timestamp() + at_s - time.time())
        self.now_s = time.time() - self.evening.timestamp()
