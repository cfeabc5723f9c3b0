"""Random programs keep their promises through replays, racing signals and rollbacks."""

import random
from contextlib import suppress

import pytest

import awa
from awa.workflows.journal import PATCHED, Signal
from tests.workflows.programs import Program, World, client, generate, next_message, work

SEEDS = pytest.mark.parametrize(
    "seeds", [range(1, 26), pytest.param(range(26, 150), marks=pytest.mark.long)]
)


@pytest.mark.parametrize(
    "seeds", [range(1, 26), pytest.param(range(26, 400), marks=pytest.mark.long)]
)
async def test_replays_have_the_effects_and_the_result_of_one_run(seeds, monkeypatch):
    monkeypatch.setattr("awa.workflows.running.runner.RELOAD_FIRST_S", 0)
    replays = 0
    for seed in seeds:
        once, often = World(seed, is_interrupted=False), World(seed, is_interrupted=True)
        assert await often.run() == await once.run(), seed
        assert (once.replays, often.replays) == (1, once.events + 1), seed
        replays += often.replays
    assert replays > 5 * len(seeds)


class Senders(World):
    """Transactions send messages, and commit between any two calls of the host.

    `poll_signals` does what `tests/concurrency/test_signal_races.py` proves of the database.
    """

    def __init__(self, seed):
        super().__init__(seed, is_interrupted=True)
        self.way, self.is_closed, self.is_listening = seed % 3, False, False
        self.uncommitted, self.accepted, self.handled, self.restarts = [], [], [], 0

    def send_and_commit(self):
        if self.is_listening and not self.is_closed and self.rng.random() < 0.2:
            self.accepted.append(number := next(self.ids))
            self.uncommitted.append(Signal(number, "message", str(number), self.now_s))
        if self.uncommitted and self.rng.random() < 0.5:
            self.journal.signals.append(self.uncommitted.pop())

    async def poll_signals(self, names, known, ends_after_s):
        self.send_and_commit()
        if self.uncommitted and "message" in names:
            return None
        signals = [one for one in self.journal.signals if one.name in names and one.id not in known]
        self.is_closed = ends_after_s is not None and not signals
        return signals

    async def record(self, entries):
        self.send_and_commit()
        await super().record(entries)

    async def run(self):
        while True:
            replay = await self.replay_once(inbox)
            if replay.outcome == "returned":
                await replay.listening.close(replay)
                self.restarts += replay.outcome == "waiting"
            assert replay.error is None
            await self.record(list(replay.new.values()))
            if replay.outcome == "returned":
                return
            self.happen()


@client.workflow
async def inbox(world):
    async def handle(number: int) -> None:
        world.handled.append(number)

    with suppress(awa.TerminalError):
        await Program(world.effects).block(world.statements)
    world.is_listening = True
    while (number := await next_message(world.way)) is not None:
        await awa.step(handle, number)


@SEEDS
async def test_each_signal_that_is_accepted_before_the_end_is_handled_once(seeds):
    accepted = restarts = 0
    for seed in seeds:
        world = Senders(seed)
        await world.run()
        assert sorted(world.handled) == world.accepted, seed
        accepted, restarts = accepted + len(world.accepted), restarts + world.restarts
    assert (accepted > len(seeds) / 2, restarts > 0) == (True, True)


class Patched(Program):
    """Only the new code has patches. The old path of each begins with an effect."""

    def __init__(self, world):
        super().__init__(world.effects)
        self.is_new = world.is_new

    async def do_patch(self, n, inner, held):
        name = f"p{id(inner)}"
        if not (self.is_new and await awa.patched(name)):
            call = work.run(name) if n == 1 else awa.step(self.effect, name, False)
            return await call == 0
        return n == 2 and await work.run("new path") == 0


@client.workflow
async def deployed(world):
    with suppress(awa.TerminalError):
        await Patched(world).block(world.statements)


async def run_with_rollbacks(world):
    """Return how many replays have stopped."""
    stops, world.is_new = 0, True
    while (replay := await world.replay_once(deployed)).outcome != "returned":
        await world.record(list(replay.new.values()))
        if replay.error is None:
            world.happen()
        else:
            assert (type(replay.error), world.is_new) == (awa.WorkflowChanged, False), replay.error
            stops += 1
        world.is_new = world.rng.random() < 0.6
    return stops


@SEEDS
async def test_rollback_never_takes_the_old_path_after_the_new_one(seeds):
    stops = 0
    for seed in seeds:
        world = World(seed, is_interrupted=True)
        world.statements = generate(random.Random(seed), more=["patch"] * 3)
        stops += await run_with_rollbacks(world)
        entries = world.journal.entries.values()
        for entry in (one for one in entries if one.function == PATCHED and one.value == "true"):
            name = entry.key.removeprefix("patched:").removesuffix("#1")
            assert not any(name in effect for effect in world.effects), seed
    assert stops > len(seeds)
