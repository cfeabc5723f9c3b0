"""Random workflows, and a world in memory in which they replay."""

import asyncio
import random
from contextlib import suppress
from copy import copy
from dataclasses import replace
from itertools import count
from types import SimpleNamespace

import awa
from awa.workflows.journal import Journal, Signal
from awa.workflows.replay.state import Replay
from awa.workflows.running.runner import run_replay

EVENTS_MAX = 500
client = awa.AsyncClient()


@client.task
async def work(label: str) -> int: ...


def generate(rng, depth=0, more=()):
    """Return a list of statements."""
    kinds = [
        "child",
        "child",
        "fan_out",
        "step",
        "sleep",
        "receive",
        "flag",
        "set",
        "decline",
        *more,
    ]
    kinds += ["gather", "gather", "first", "lock", "once", "try", "finally"] * (depth < 3)
    block = []
    for _ in range(rng.randint(1, 3)):
        kind = rng.choice(kinds) if depth else rng.choice(["gather", "first"])
        width = {"gather": 3, "first": 2, "lock": 1, "once": 1, "try": 2, "finally": 2}.get(kind, 0)
        n = rng.randint(1, 3)
        block.append((kind, n, [generate(rng, depth + 1, more) for _ in range(width)]))
    return block


class Program:
    """Each effect is labelled with the state that all branches share."""

    def __init__(self, effects):
        self.effects, self.seen, self.taken = effects, [], set()
        self.locks = {1: asyncio.Lock(), 2: asyncio.Semaphore(2), 3: asyncio.Semaphore(1)}
        self.flag = asyncio.Event()

    def label(self, what):
        self.seen.append(what)
        return f"{len(self.seen)}:{self.seen[-3:]}"

    async def effect(self, label: str, declines: bool) -> int:
        self.effects.append(label)
        if declines:
            raise awa.TerminalError(label)
        return len(label)

    async def block(self, statements, held=0):
        for kind, n, inner in statements:
            self.label(await getattr(self, f"do_{kind}")(n, inner, held))

    async def do_child(self, n, inner, held):
        return await work.run(self.label("child"))

    async def do_fan_out(self, n, inner, held):
        return await awa.gather([work.run(self.label("fan")) for _ in range(n)])

    async def do_step(self, n, inner, held):
        return await awa.step(self.effect, self.label("step"), False)

    async def do_decline(self, n, inner, held):
        await awa.step(self.effect, self.label("decline"), n == 1)

    async def do_sleep(self, n, inner, held):
        await awa.sleep(n)

    async def do_receive(self, n, inner, held):
        return await awa.receive(f"s{n % 2}", int, timeout=n if n > 1 else None)

    async def do_flag(self, n, inner, held):
        return await awa.first(self.flag.wait(), awa.sleep(n))

    async def do_set(self, n, inner, held):
        self.flag.set()

    async def do_gather(self, n, inner, held):
        calls = [*(self.block(part, held) for part in inner), work.run(self.label("beside"))]
        return [type(end).__name__ for end in await awa.gather(calls, return_exceptions=n > 1)]

    async def do_first(self, n, inner, held):
        calls = [*(self.block(part, held) for part in inner), work.run(self.label("racing"))]
        return await awa.first(calls[: n + 1])

    async def do_lock(self, n, inner, held):
        if n > held:  # in ascending order, so that there is no deadlock
            async with self.locks[n]:
                await self.block(inner[0], n)

    async def do_once(self, n, inner, held):
        if n not in self.taken:
            self.taken.add(n)
            await self.block(inner[0], held)

    async def do_try(self, n, inner, held):
        try:
            await self.block(inner[0], held)
        except awa.TerminalError as error:
            self.label(type(error).__name__)
            await self.block(inner[1], held)

    async def do_finally(self, n, inner, held):
        try:
            await self.block(inner[0], held)
        finally:
            await self.block(inner[1], held)


class World:
    """The host of the replays: a journal in memory, a clock, and random events."""

    verifies = holds_timers = False

    def __init__(self, seed, *, is_interrupted):
        self.statements = generate(random.Random(seed))
        self.rng, self.is_interrupted = random.Random(-seed), is_interrupted
        self.journal, self.ids, self.now_s = Journal(), count(1), 1.0
        self.effects, self.open, self.events, self.replays = [], {}, 0, 0

    async def run(self):
        while True:
            await self.replay_once(flow)
            assert self.replay.error is None
            await self.record(list(self.replay.new.values()))
            if self.replay.outcome == "returned":
                return self.replay.result, self.effects
            if self.replay.outcome == "stopped":  # for losers, so it hasn't come to rest
                self.replays -= 1
            else:
                self.happen()

    async def replay_once(self, workflow, *, is_probed=False):
        job = SimpleNamespace(
            id=1, kind="flow", tags=(), metadata={}, context={}, progress=None, priority=2
        )
        job.args = {"world": self}
        handler, self.replays = workflow._task.handler, self.replays + 1
        options = {"host": self, "is_probed": is_probed}
        self.replay = Replay(
            handler, job, client.tasks, self.loaded(), lambda: self.now_s, **options
        )
        if (await run_replay(self.replay)).outcome != "probed":
            return self.replay
        await self.record(list(self.replay.new.values()))
        return await self.replay_once(workflow, is_probed=True)

    def loaded(self):
        journal = Journal(**{name: copy(getattr(self.journal, name)) for name in Journal.__slots__})
        journal.open_steps = {step for step, _ in self.open.values()}
        return journal

    def happen(self):
        self.events += 1
        assert self.events < EVENTS_MAX
        event = self.rng.choice([*sorted(self.open), "tick", "s0", "s1"])
        self.now_s += 1 if event == "tick" else 0.001
        if event in ("s0", "s1"):
            self.journal.signals.append(Signal(next(self.ids), event, str(self.events), self.now_s))
        elif event != "tick":
            step, job_id = self.open.pop(event)
            if self.rng.random() < 0.15:
                self.journal.failures.setdefault(step, {})[job_id] = {"state": "failed"}
            else:
                self.journal.results[job_id] = str(self.events)

    async def load(self):
        """Let something happen to a replay that is kept from suspending, if it has come to rest."""
        replay = self.replay
        due_s = replay.events.next_due_s
        is_busy = len(replay.running) != 1 or replay.steps or replay.up_to_losers
        if not is_busy and (due_s is None or due_s > self.now_s):
            self.happen()
        return self.loaded()

    async def record(self, entries):
        for entry in entries:
            step, ids = next(self.ids), [next(self.ids) for _ in entry.jobs]
            children = f"{{[{ids[0]},{ids[-1] + 1})}}" if ids else None
            self.journal.add(replace(entry, id=step, jobs=(), children=children))
            signals = self.journal.signals
            signals[:] = [signal for signal in signals if signal.id != entry.signal_id]
            for job_id, job in zip(ids, entry.jobs, strict=True):
                self.effects.append(job.args_json.decode())
                self.open[job.args_json.decode()] = step, job_id

    async def poll_signals(self, names, known, ends_after_s):
        return []  # nothing happens during a replay

    async def ended_at(self, job_ids):
        return {}

    def starts_steps(self):
        return True

    async def run_step(self, entry, step, call):
        await call()


async def next_message(way, seconds=1):
    """Return None if no message comes in time. There are three ways to write that."""
    if way == 0:
        return (await awa.first(awa.sleep(seconds), awa.receive("message")))[1]
    with suppress(awa.SignalTimedOut, TimeoutError):
        async with asyncio.timeout(seconds if way == 1 else None):
            return await awa.receive("message", timeout=None if way == 1 else seconds)
    return None


async def forever() -> None:
    await asyncio.Event().wait()


@client.workflow
async def flow(world):
    async def whole():
        program = Program(world.effects)
        with suppress(awa.TerminalError):
            await program.block(world.statements)
        return program.seen

    if world.is_interrupted:
        return await whole()
    return (await awa.first(whole(), awa.step(forever)))[1]
