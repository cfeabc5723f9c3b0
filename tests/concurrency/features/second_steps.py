"""Episodes in which operations are cut short and continued, and undos take a search.

Further operations select jobs by `operation:` and `is:copy`.
"""

from dataclasses import replace

from awa.batch.kinds.base import KINDS
from awa.batch.submit.continuation import submit_continuation
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import undo
from tests.batch.kit import check_sums, rows
from tests.concurrency.features import promises
from tests.concurrency.features.actions import ITEMS, Episode
from tests.concurrency.features.scene import TENANTS, Operation

# An erasure has no rest, and the others need jobs that are chosen for them.
UNCUT = {"erase", "set_kind", "signal"}


class SecondSteps(Episode):
    """An episode with four more actions."""

    def __init__(self, stage, random, tasks=None):
        super().__init__(stage, random, tasks)
        self.begun = []  # each: its steps, its spec, and the jobs that existed at its start
        self.weights |= {self.enqueue: 8, self.begin: 6, self.go_on: 6, self.undo_some: 5}
        self.weights[self.follow_up] = 6
        self.changed = {}  # by the id of each operation: the jobs that it has changed or created
        self.copies = set()

    async def _carry_out(self, operation):
        before, items = await super()._carry_out(operation)
        if operation.kind == "rerun":
            self.changed[operation.id] = self.memory.jobs.keys() - before.keys()
            self.copies |= self.changed[operation.id]
        else:
            self.changed[operation.id] = set(operation.changes)
        return before, items

    def _jobs_of(self, operation_id):
        """Return the jobs of an operation and of the steps that have continued it."""
        chains = ([step.id for step in steps] for steps, _, _ in self.begun)
        chain = next((ids for ids in chains if operation_id in ids), [operation_id])
        return set().union(*(self.changed[id_] for id_ in chain[chain.index(operation_id) :]))

    async def follow_up(self):
        """Search by an earlier operation and for copies, and change the jobs of one such search."""
        if not self.changed:
            return await self.begin()
        jobs, earlier = self.memory.jobs, self.random.choice(list(self.changed))
        searches = [
            ({"operation_id": str(earlier)[:8]}, jobs.keys() & self._jobs_of(earlier)),
            ({"exclude": [{"operation_id": earlier}]}, jobs.keys() - self._jobs_of(earlier)),
            ({"ties": ["copy"]}, jobs.keys() & self.copies),
            ({"ties_none": ["copy"]}, jobs.keys() - self.copies),
        ]
        for where, meant in searches:
            assert {job.id for job in await self.client.list_jobs(where)} == meant, where
        where, meant = self.random.choice(searches)
        name = self.random.choice(("rerun", "rerun", "cancel", "move_queue", "add_tags"))
        spec = self._spec(KINDS[name])
        self.story.append(f"follow up with {name} {spec} {where}")
        eligible = {id_ for id_ in meant if jobs[id_].state in KINDS[name].parse(spec).states}
        operation = await self._checked(await submit(self.conn, name, where, spec), spec)
        items = await rows(self.conn, ITEMS, operation.id)
        assert {item["job_id"] for item in items} == eligible, "it lists other jobs"
        return None

    def _search(self):
        tenant = {"args_contains": {"tenant": self.random.choice(TENANTS)}}
        return self.random.choice(({"queue": self.random.choice(self._queues())}, tenant))

    def _queues(self):
        return sorted({job.queue for job in self.memory.jobs.values()}) or ["none"]

    async def begin(self):
        """Run an operation that ends after one job."""
        name = self.random.choice(sorted(KINDS.keys() - UNCUT) + ["cancel", "reschedule"] * 4)
        spec, where = self._spec(KINDS[name]), self._search()
        self.story.append(f"begin {name} {spec} {where}")
        existing = set(self.memory.jobs)
        row = await submit(self.conn, name, where, spec, max_jobs=1)
        self.begun.append(([await self._checked(row, spec)], spec, existing))

    async def go_on(self):
        """Continue an operation. It changes no job twice, and none that has arrived since."""
        if not self.begun:
            return await self.begin()
        steps, spec, existing = self.random.choice(self.begun)
        items = [item for step in steps for item in await rows(self.conn, ITEMS, step.id)]
        if any(item["job_id"] not in self.memory.jobs for item in items):
            return None  # an erasure may have removed the values of its search
        limit = self.random.choice((1, None))
        self.story.append(f"continue {steps[-1].id} with at most {limit}")
        kept = {job for step in steps if step in self.memory.undoable for job in step.changes}
        row = await submit_continuation(self.conn, steps[-1].id, max_jobs=limit)
        rest = await self._checked(row, spec)
        assert rest.changes.keys() <= existing - kept, "a job is new, or was changed before"
        return steps.append(rest)

    async def _checked(self, row, spec):
        operation = Operation(row["id"], row["op_kind"])
        before, _ = await self._carry_out(operation)
        promises.check_operation(operation, spec, before, self.memory)
        await check_sums(self.conn, operation.id)
        await self._lead()
        return operation

    async def undo_some(self):
        """Undo an operation for the jobs of one tenant, which leaves the others to a later undo."""
        memory, tenant = self.memory, self.random.choice(TENANTS)
        undone = next((one for one in reversed(memory.undoable) if one.kind != "rerun"), None)
        if undone is None or not undone.changes.keys() <= memory.jobs.keys():
            return await self.begin()
        self.story.append(f"undo {undone.kind} {undone.id} for {tenant}")
        meant = {
            id_: change
            for id_, change in undone.changes.items()
            if memory.jobs[id_].args["tenant"] == tenant
        }
        row = await undo(self.conn, undone.id, {"args_contains": {"tenant": tenant}})
        operation = Operation(row["id"], undone.kind)
        before, items = await self._carry_out(operation)
        assert {item["job_id"] for item in items} == meant.keys(), "it lists other jobs"
        # A later cancellation by a search also applies to the jobs that are cancelled already.
        reasons = ("unique_conflict", "cancelled_again")
        refused = {item["job_id"] for item in items if item["reason"] in reasons}
        promises.check_undo(replace(undone, changes=meant), operation, refused, before, memory)
        for id_ in operation.changes:
            del undone.changes[id_]
        if not undone.changes:
            memory.undoable.remove(undone)
        return await self._lead()
