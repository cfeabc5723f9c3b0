"""Idle workers take turns, and no wake-up is lost when the turn passes on.

A `Member` is the sleeper of a worker with a real listener. The test takes the steps of its loop.
"""

import asyncio
import json
from collections import Counter
from contextlib import AsyncExitStack
from uuid import uuid4

import pytest

import awa
from awa.apps.worker.attempts import unknown_kinds
from awa.apps.worker.claiming import round_robin
from awa.core.db.listener import Listener
from awa.core.engine.working import idle
from awa.core.engine.working.claim import Claimed, ClaimThrottle
from awa.core.engine.working.idle import PollPolicy
from tests.fixtures.waiting import eventually

HOUR_S = 3600.0


@pytest.fixture(autouse=True)
def _no_timers(monkeypatch):
    monkeypatch.setattr(idle, "ANNOUNCED_SLEEP_S", HOUR_S)
    monkeypatch.setattr(round_robin, "STAND_IN_MIN_S", HOUR_S)
    monkeypatch.setattr(round_robin, "STAND_IN_MAX_S", 2 * HOUR_S)
    monkeypatch.setattr(round_robin, "LINE_MAX_S", HOUR_S)


class Member(round_robin.RoundRobinSleeper):
    def __init__(self, connect):
        super().__init__("q", HOUR_S, HOUR_S, PollPolicy(1, 0, HOUR_S))
        self.listener = Listener(connect, self.deliver)
        self.runtime_id = uuid4()
        self.barriers = asyncio.Queue()

    def deliver(self, channel, payload):
        if payload == "barrier":
            self.barriers.put_nowait(None)
        elif channel == "awa_control":
            self.receive(json.loads(payload))
        elif payload == self.name:
            self.announced()

    async def join(self):
        await self.listener.open("worker/listen")
        self.listen(self.listener)
        self.begin()
        await self.sleep()

    async def end_claim(self, jobs=0, *, backlog=False, **result):
        claimed = Claimed([object()] * jobs, more=False, **result)
        await self.claimed(claimed, self.runtime_id, backlog=backlog)

    async def claim(self, jobs=0, **result):
        self.begin()
        await self.end_claim(jobs, **result)


class Line(list):
    """The members, in the order of their first turns."""

    conn = None

    async def woken(self):
        """Deliver all messages, also those that others cause, and return who has to claim."""
        while True:
            await asyncio.gather(*(task for member in self for task in member._tasks))
            before = [member._line_id for member in self]
            await self.conn.execute("NOTIFY awa_ready, 'barrier'")
            for member in self:
                await asyncio.wait_for(member.barriers.get(), 60)
            if before == [m._line_id for m in self] and not any(m._tasks for m in self):
                return [member for member in self if member.signal.is_set()]

    async def enqueue(self):
        await self.conn.execute("SELECT awa.enqueue('a', queue => 'q')")
        return await self.woken()

    def standing_by(self):
        return [member for member in self if member._stand_in is not None]


@pytest.fixture
async def line(conn, connect):
    line = Line(Member(connect) for _ in range(4))
    line.conn = conn
    async with AsyncExitStack() as stack:
        for member in line:
            stack.push_async_callback(member.listener.close)
            await member.join()
        assert await line.woken() == []
        line.sort(key=lambda member: member.line.index(member._pid))
        yield line


@pytest.mark.parametrize("line_max_s", [HOUR_S, 0.0])
async def test_each_job_wakes_the_next_worker_only(line, monkeypatch, line_max_s):
    monkeypatch.setattr(round_robin, "LINE_MAX_S", line_max_s)
    for member in 2 * line:
        assert await line.enqueue() == [member]
        await member.claim(1)
        assert await line.woken() == []


@pytest.mark.parametrize(
    "result", [{"backlog": True}, {"throttle": ClaimThrottle("max_running", None)}]
)
async def test_claim_that_leaves_jobs_behind_wakes_all_workers_once(line, result):
    await line.enqueue()
    await line[0].claim(10, **result)
    assert await line.woken() == line
    for member in line:
        await member.claim(10, **result)
    assert await line.woken() == []


async def test_job_that_fills_the_last_slot_wakes_the_next_worker_and_another_wakes_all(line):
    await line.enqueue()
    await line[0].claim(1, backlog=True)
    assert await line.woken() == [line[1]]
    await line[1].claim(1, backlog=True)
    assert await line.woken() == line


async def test_full_workers_pass_their_turn_on_and_return_when_they_are_idle(line):
    first, second, third, _ = line
    first.step_away()
    second.step_away()
    assert await line.enqueue() == [first, second, third]
    assert len(third.line) == 2
    await first.claim()
    await first.sleep()
    await line.woken()
    assert first._pid in third.line


@pytest.mark.parametrize("leaves", ["step_away", "close"])
async def test_turn_that_comes_during_the_last_claim_is_passed_on(line, leaves):
    line[0].begin()
    assert await line.enqueue() == line[:1]
    await line[0].end_claim()
    getattr(line[0], leaves)()
    assert await line.woken() == line[:2]


async def test_turn_that_comes_while_a_worker_leaves_is_passed_on(line):
    async with line[0].listener.session():  # holds back its statements
        line[0].close()
        await line.conn.execute("SELECT awa.enqueue('a', queue => 'q')")
    assert line[1] in await line.woken()


@pytest.mark.parametrize("fails", [True, False])
async def test_turn_is_passed_on_after_a_failed_claim_or_a_locked_lane(line, fails):
    await line.enqueue()
    line[0].begin()
    if not fails:
        await line[0].end_claim(locked=True)
    line[0].step_away()
    assert await line.woken() == [line[1]]


async def test_last_worker_stands_in_if_all_others_are_frozen(line, monkeypatch):
    monkeypatch.setattr(round_robin, "STAND_IN_MIN_S", 0.0)
    monkeypatch.setattr(round_robin, "STAND_IN_MAX_S", 0.01)
    await line.enqueue()
    assert await asyncio.wait_for(line[-1].signal.wait(), 60)


@pytest.mark.parametrize("job_meanwhile", [False, True])
async def test_stand_in_calls_off_the_others_only_for_jobs_before_its_claim(line, job_meanwhile):
    await line.enqueue()
    assert line.standing_by() == line[1:]
    line[1]._begin_stand_in()
    line[1].begin()
    if job_meanwhile:
        await line.enqueue()
    await line[1].end_claim(1)
    await line.woken()
    assert line.standing_by() == ([line[0], *line[2:]] if job_meanwhile else [])


async def test_worker_that_has_taken_its_turn_calls_off_the_stand_ins(line, monkeypatch):
    await line.enqueue()
    monkeypatch.setattr(round_robin, "STAND_IN_MIN_S", 0.0)
    await line[0].claim(1)
    await eventually(lambda: not line.standing_by())
    assert await line.woken() == []


async def test_claim_that_began_before_its_turn_calls_off_nobody(line):
    line[0].begin()
    await line.enqueue()
    await line[0].end_claim()
    assert line[0]._call_off is None


async def test_stand_in_of_a_paused_release_calls_off_nobody(line, world):
    await world.conn.execute("UPDATE awa.runtimes SET release = 'v2'")
    await world.conn.execute("""INSERT INTO awa.releases (release, paused_at) VALUES ('v2', now())
                                ON CONFLICT (release) DO UPDATE SET paused_at = now()""")
    line[1].runtime_id = world.runtime_id
    await line.enqueue()
    line[1]._begin_stand_in()
    await line[1].claim()
    await line.woken()
    assert line.standing_by() == line[2:]


async def test_line_has_no_killed_workers_and_none_of_older_releases(line, connect, monkeypatch):
    monkeypatch.setattr(round_robin, "LINE_MAX_S", 0.0)
    await (await connect()).execute("SELECT awa.mark_idle('q')")
    await line.conn.execute("SELECT pg_terminate_backend(%s, 60000)", [line.pop()._pid])
    await line.enqueue()
    await line[0].claim(1)
    await line.woken()
    assert sorted(line[1].line) == sorted(member._pid for member in line)


@pytest.mark.parametrize("outdated", [[], [1, 2], [{}, None]])
async def test_workers_that_a_line_leaves_out_claim_and_correct_it(line, outdated):
    message = json.dumps({"line": outdated, "id": "outdated"})
    await line.conn.execute("SELECT awa.notify_line('q', %s)", [message])
    assert await line.enqueue() == line
    for member in line:
        await member.claim()
    assert len(await line.enqueue()) == 1


@pytest.fixture
async def start_workers(database_url, worker_of):
    """Starts three workers whose jobs never end. Returns how many jobs each one has started."""
    started, stack = Counter(), AsyncExitStack()

    async def start(slots, knowing=(0, 1, 2)):
        sleepers = []
        for number in range(3):
            client = await stack.enter_async_context(awa.AsyncClient(database_url))
            stack.push_async_callback(client.shutdown, timeout=0)

            def handler_of(number):
                async def handle(job):
                    started[number] += 1
                    await asyncio.Event().wait()

                return handle

            client.task(dict, kind="a" if number in knowing else "b")(handler_of(number))
            await client.start([("default", slots)], roles={"worker"})
            sleepers.append(worker_of(client).queues["default"].wake)
            await eventually(
                lambda: all(
                    len(one.line) == len(sleepers) and one.asleep_since_s < float("inf")
                    for one in sleepers
                )
            )
        return started

    async with stack:
        yield start


async def test_long_jobs_spread_over_the_workers(client, start_workers):
    started = await start_workers(10)
    for jobs in range(1, 7):
        await client.insert({}, kind="a")
        await eventually(lambda jobs=jobs: started.total() == jobs)
    assert started == {0: 2, 1: 2, 2: 2}


@pytest.mark.parametrize("slots", [1, 3])
async def test_burst_with_one_notification_fills_all_workers(conn, start_workers, slots):
    started = await start_workers(slots)
    await conn.execute("SELECT awa.enqueue('a') FROM generate_series(1, 9)")
    assert await eventually(lambda: started.total() == 3 * slots)


async def test_job_reaches_the_worker_that_knows_its_kind_without_a_delay(
    client, start_workers, monkeypatch
):
    monkeypatch.setattr(unknown_kinds, "DELAY_MIN_S", HOUR_S)
    started = await start_workers(10, knowing=[2])
    for jobs in (1, 2):
        await client.insert({}, kind="a")
        assert await eventually(lambda jobs=jobs: started[2] == jobs)
