"""The course of a night, whoever plays the workers."""

from collections import deque
from datetime import timedelta

import orjson
from psycopg.rows import dict_row

from awa.monitoring.diagnosing import diagnosis
from awa.monitoring.findings import Severity
from awa.monitoring.notifying import notices
from awa.monitoring.notifying.receivers import Receiver
from awa.timeline import service as timeline
from tests.fixtures.engine import World
from tests.incidents.night import Played
from tests.rules import kit

TICK_S = 0.5
MORNING_MAX_S = 600
PAGER = Receiver("pager", "https://pager.invalid")  # its notices are only stored


class Stage:
    """Enqueues the traffic, deploys, and collects Awa's reports.

    A subclass provides the clock (`evening`, `wait_until`) and the workers (`begin`, `deploy`,
    `work`), and keeps the calls and the ends in `played` up to date.
    """

    def __init__(self, night, conn):
        self.night, self.conn = night, conn
        self.world = World(conn, None)
        self.played = Played()
        self.now_s = 0.0
        self.jobs = night.jobs
        self.arrivals = deque(enumerate(self.jobs))
        self.deploys = deque(night.deploys)
        self.due_s = {}

    async def play(self, *, with_reports):
        """Play the night and return its records. For reports, go on until all is calm."""
        await self.begin()
        while self.now_s < self.night.length_s:
            await self.tick(with_reports)
        if with_reports:
            while await kit.states(self.world) or self.is_working_off():
                assert self.now_s < self.night.length_s + MORNING_MAX_S, "the night doesn't end"
                await self.tick(with_reports)
            await self.diagnose(later_s=notices.QUIET_MAX_S)
            await self.read_reports()
        return self.played

    def is_working_off(self):
        return self.night.loses_no_job and len(self.played.ends) < len(self.jobs)

    async def tick(self, with_reports):
        began_s = self.now_s
        if self.deploys and self.deploys[0].at_s <= self.now_s:
            await self.deploy(self.deploys.popleft().rules)
        while self.arrivals and self.arrivals[0][1][0] <= self.now_s:
            number, (_, traffic) = self.arrivals.popleft()
            await self.enqueue(number, traffic)
        await self.work()
        if with_reports and self.is_due("diagnosis", notices.INTERVAL_S):
            await self.diagnose()
        await self.wait_until(began_s + TICK_S)

    def is_due(self, name, interval_s):
        if is_due := self.due_s.get(name, 0) <= self.now_s:
            self.due_s[name] = self.now_s + interval_s
        return is_due

    async def enqueue(self, number, traffic):
        await self.world.enqueue(
            queue=traffic.queue,
            kind=traffic.kind,
            args_json=orjson.dumps({"job": number}),
            max_attempts=traffic.max_attempts,
            tags=[f"tenant:{traffic.tenant}"],
            metadata=traffic.expires_s and {"_awa_expires": traffic.expires_s},
        )

    async def diagnose(self, later_s=0):
        findings = await diagnosis.examine(self.conn, thorough=False)
        present = [finding for finding in findings if finding.severity is not Severity.OK]
        now = self.evening + timedelta(seconds=self.now_s + later_s)
        await notices.record(self.conn, present, [PAGER], now)

    async def read_reports(self):
        cursor = self.conn.cursor(row_factory=dict_row)
        await cursor.execute("SELECT * FROM awa.notices ORDER BY id")
        self.played.notices = await cursor.fetchall()
        events, more = await timeline.page(kit.on(self.conn), timeline.EventFilter(), limit=1000)
        assert more is None
        self.played.timeline = [
            {**event, "at_s": (event["at"] - self.evening).total_seconds()}
            for event in reversed(events)
        ]
