"""Actions of producers of unique jobs, with each conflict policy."""

from functools import partial

import hypothesis.strategies as st
from hypothesis.stateful import rule

from awa.core.engine.inserting.enqueue import enqueue_many, enqueue_one
from awa.core.errors import UniqueConflict
from awa.core.tasks.prepare import NewJob
from tests.concurrency.model.keys import MASKS, Key, Moving, Unique
from tests.concurrency.model.reference import QUEUES, WAITING, Job, Session
from tests.concurrency.model.rules_of_operators import OperatorRules
from tests.concurrency.model.rules_of_workers import numbers
from tests.fixtures.engine import new_job

recipes = st.builds(
    Unique, st.sampled_from(["u1"] * 4 + ["u2"]), st.booleans(), st.sampled_from(MASKS)
)
NEARLY_OVERDUE = """SELECT awa.is_overdue(run_at - interval '2 s', created_at - interval '2 s')
                      FROM awa.jobs WHERE id = %s"""
HOLDERS = "SELECT coalesce(array_agg(job_id ORDER BY job_id), '{}') FROM awa.unique_keys"


class UniqueKeyRules(OperatorRules):
    """Rules for unique jobs."""

    @rule(
        number=numbers,
        queue=st.sampled_from(QUEUES),
        recipe=recipes,
        policy=st.sampled_from(["reject", "ignore", "replace", "replace"]),
        later=st.booleans(),
        priority=st.sampled_from([1, 2]),
        keep_open=st.booleans(),
    )
    def enqueue_a_unique_one(
        self,
        *,
        number: int,
        queue: str,
        recipe: Unique,
        policy: str,
        later: bool,
        priority: int,
        keep_open: bool,
    ) -> None:
        """Insert one unique job, with each conflict policy."""
        producer = self.producers[1 if policy == "replace" else number]
        if keep_open and producer is self.producers[0]:
            self.run(self.begin(producer))
        if not self._would_wait(producer, recipe.key(queue), policy):
            like = Job(queue, priority, "scheduled" if later else "available", 2)
            self.run(self._enqueue_unique(producer, like, recipe, policy))

    def _would_wait(self, producer: Session, key: Key, policy: str) -> bool:
        """Return whether the insert would wait for another transaction.

        The model can't predict its result then.
        """
        if self.keys.in_others_hands(key, producer):
            return True
        holder = self.keys.holder(key, producer)
        return policy == "replace" and holder in self.held_by_others(producer)

    async def _enqueue_unique(
        self, producer: Session, like: Job, recipe: Unique, policy: str
    ) -> None:
        new = await self._new(like, recipe, policy)
        key = recipe.key(like.queue)
        holder = self.keys.holder(key, producer)
        is_keeping = policy == "ignore" and self._can_keep(producer, holder)
        if is_keeping and any(await self.operator.fetch(NEARLY_OVERDUE, holder)):
            return  # the clock decides whether the call keeps it
        is_replacing = holder is not None and policy == "replace"
        metadata = (await self.operator.job(holder))["metadata"] if is_replacing else {}
        if holder is not None and not self._accepts(holder, policy, metadata):
            try:
                await enqueue_one(producer.world.conn, new)
            except UniqueConflict as conflict:
                assert conflict.job_id == holder  # noqa: PT017
                return
            raise AssertionError(f"a job was inserted although job {holder} holds {key}")
        done = await enqueue_one(producer.world.conn, new)
        if holder is None:
            assert done.insertion == "inserted"
            self._came_in(producer, done.job_id, like, recipe)
        else:
            assert (done.job_id, done.insertion) == (
                holder,
                "ignored" if policy == "ignore" else "replaced",
            )
            if policy == "replace":
                self._replaced(holder, like)
            elif is_keeping:
                producer.holds.add(holder)

    def _can_keep(self, producer: Session, holder: int | None) -> bool:
        """Return whether an ignored call would keep the holder waiting until its commit."""
        job = self.model.jobs.get(holder)
        is_free = holder not in self.held_by_others(producer)
        return producer.is_open and is_free and job is not None and job.state in WAITING

    async def _new(self, like: Job, recipe: Unique, policy: str) -> NewJob:
        opts = {
            "key": recipe.name,
            "by_queue": recipe.by_queue,
            "by_states": list(recipe.states),
            "on_conflict": policy,
        }
        run_at = await self.operator.now(later_s=60) if like.state == "scheduled" else None
        return new_job(
            queue=like.queue,
            priority=like.priority,
            run_at=run_at,
            max_attempts=like.max_attempts,
            unique_opts=opts,
        )

    def _accepts(self, holder: int, policy: str, metadata: dict[str, object]) -> bool:
        if policy != "replace":
            return policy == "ignore"
        return self.model.jobs[holder].state in WAITING and "_awa_callback" not in metadata

    def _came_in(self, producer: Session, job_id: int, like: Job, recipe: Unique) -> None:
        self.keys.recipes[job_id] = recipe
        if like.state in recipe.states:
            self.keys.give(recipe.key(like.queue), job_id, producer)
        self.now_or_at_commit(producer, partial(self.model.add, job_id, like))
        if producer.is_open:
            producer.pending.append(job_id)

    def _replaced(self, holder: int, like: Job) -> None:
        job = self.model.jobs[holder]
        before = job.state
        job.priority, job.replacements = like.priority, job.replacements + 1
        if like.state == "available":
            job.state = "available"
        elif before == "available":
            job.state = "scheduled"
        self.keys.follow([Moving(holder, job.queue, before, job.state)])

    @rule(
        queue=st.sampled_from(QUEUES),
        chosen=st.lists(recipes, min_size=2, max_size=4),
    )
    def enqueue_a_set_of_unique_ones(self, *, queue: str, chosen: list[Unique]) -> None:
        """Insert several unique jobs in one statement; the result must equal single inserts."""
        if not any(self.keys.in_others_hands(recipe.key(queue)) for recipe in chosen):
            self.run(self._enqueue_set(queue, chosen))

    async def _enqueue_set(self, queue: str, chosen: list[Unique]) -> None:
        producer = self.producers[1]
        like = Job(queue, 2, "available", 2)
        new = [await self._new(like, recipe, "ignore") for recipe in chosen]
        for recipe, done in zip(chosen, await enqueue_many(producer.world.conn, new), strict=True):
            holder = self.keys.holder(recipe.key(queue))
            if holder is None:
                assert done.insertion == "inserted"
                self._came_in(producer, done.job_id, Job(queue, 2, "available", 2), recipe)
            else:
                assert (done.job_id, done.insertion) == (holder, "ignored")

    async def check_keys(self) -> None:
        """Check that each key is held by the job that the model expects."""
        (held,) = await self.operator.fetch(HOLDERS)
        assert held == sorted(self.keys.holders.values())
