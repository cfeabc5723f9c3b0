"""Random actions of producers, workers, operators and the leader, each followed by its checks.

An episode starts with an empty queue, and uses only a few tasks and kinds of operations. So the same
features meet on the same jobs again and again.
"""

from contextlib import suppress
from datetime import UTC, datetime, timedelta
from time import monotonic

import awa
from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.reporting.finisher import Finisher
from awa.batch.kinds.base import KINDS
from awa.batch.submit.submit import submit
from awa.batch.submit.undo import preview_undo, undo
from awa.core.engine.concurrency_keys import admit_waiting
from awa.core.engine.working.claim import claim
from awa.monitoring.diagnosing.diagnosis import examine
from awa.rules.defining.actions import ACTIONS
from awa.testing.running import attempted
from awa.workflows.deadlocks import break_deadlocks
from awa.workflows.maintenance_tasks import do_chores
from awa.workflows.service import advance_unread
from tests.batch.kit import LATER, rows, run_to_end
from tests.concurrency.features import debouncing, families, promises
from tests.concurrency.features.scene import (
    CALLER,
    ENDED,
    FLOWS,
    PASSED,
    QUEUES,
    RENAMED,
    TENANTS,
    Memory,
    Operation,
)
from tests.rules import kit as rules

RATE = 4
UNHINDERED_MAX_STEPS = 50
SETTLE_MAX_ROUNDS = 50
# Values for the fields of specs, by their names. Other required fields get their examples.
SPEC_VALUES = {
    "queue": QUEUES,
    "priority": (1, 2, 4),
    "tags": (["x"], ["y"]),
    "max_attempts": (1, 5),
    "run_at": ("2020-01-01T00:00:00Z", "2999-01-01T00:00:00Z"),
    "shift_seconds": (900,),
    "spread_seconds": (600,),
    "available": (True,),
    "running": (True,),
    "max_running": (1,),
    "per": ("arg:tenant", "kind"),
    "min_attempts": (1,),
    "limit": (1, 2, None),
    "keep": ("newest",),
    "set": ({"tenant": "a"}, {"tenant": "b"}, {"n": 0}, {"full": True}),
}
QUOTA = {"rate_limit": 2, "rate_period_seconds": 3600, "cost": "arg:n"}
ITEMS = "SELECT job_id, state, reason FROM awa.batch_operation_items WHERE operation_id = %s"
EXPIRE = "; ".join(
    f"""UPDATE awa.{table} SET metadata = metadata || '{{"_awa_expires": "{PASSED}"}}'
         WHERE metadata -> '_awa_expires' = '3600'"""
    for table in ("ready_entries", "deferred_jobs", "finished_jobs")
)
# These few jobs are no flood, and no outage.
IN_FORCE = """
    INSERT INTO awa.rule_values (rule_id, value_key, value, state, due_at, healthy_at, pause_s)
    SELECT r.id, awa.value_key(v), v, CASE r.action WHEN 'fair' THEN 'noisy' ELSE 'open' END,
           now() + CASE r.action WHEN 'fair' THEN interval '10 s' ELSE '0 s' END, '-infinity', 0
      FROM awa.active_rules r, unnest(ARRAY['a', r.filter ->> 'kind', NULL]) v
     WHERE r.action IN ('fair', 'breaker')
"""
# Waiting workflows and their windows are left to the leader, so that a missed wake-up shows.
BECOME_DUE = """
    SELECT awa.make_ready(pg_current_xact_id(), ARRAY(
        SELECT job_id FROM awa.deferred_jobs WHERE state IN ('scheduled', 'retryable')
           AND jsonb_typeof(metadata -> '_awa_awaits') IS DISTINCT FROM 'object'
           AND NOT awa.awaits_turn(parent_step, run_at)))
"""
MINUTES_PASS = """
    UPDATE awa.deferred_jobs SET deferred_at = deferred_at - interval '2 min';
    UPDATE awa.workflow_chores SET added_at = added_at - interval '2 min'
"""
HURRY_CHORES = "UPDATE awa.workflow_chores SET due_at = now() WHERE due_at < '3000-01-01'"


class Episode:
    """One random story. `stage` has the clients, the runner and the worker."""

    def __init__(self, stage, random, tasks=None):
        self.stage, self.random = stage, random
        self.client, self.conn = stage.client, stage.world.conn
        self.leader_settings = self.client.settings
        self.memory = Memory()
        self.attempts: list[Attempt] = []
        self.story: list[str] = []
        self.tasks = tasks or random.sample(sorted(stage.app.tasks), 2)
        self.kinds = random.sample(sorted(KINDS), 5)
        self.has_rate = random.random() < 0.3
        self.weights = {
            self.enqueue: 5,
            self.work: 4,
            self.operate: 6,
            self.undo: 4,
            self.change_one_job: random.choice((0, 2)),
            self.toggle_rule: random.choice((0, 0, 3)),
            self.pass_time: 2,
            self.end_debounce: 8 if debouncing.KIND in self.tasks else 0,
        }

    async def play(self, steps):
        """Perform random actions, then run all remaining jobs."""
        if self.has_rate:
            await self.client.set_queue_limits(QUEUES[0], rate_limit=RATE, rate_period_seconds=3600)
        chosen = self.random.choices(list(self.weights), list(self.weights.values()), k=steps)
        for action in [self.enqueue] * 3 + chosen + [self.settle]:
            await action()
            promises.check_jobs(self.memory)

    async def enqueue(self):
        """Enqueue a call, through its task or with a client that doesn't have the task."""
        pick, memory = self.random.choice, self.memory
        kind = pick(self.tasks)
        args = {"n": pick((0, 1)), "tenant": pick(TENANTS)}
        run_at = pick((None, datetime.now(UTC) + timedelta(hours=1)))
        run_at = None if kind == "ordered" else run_at
        options = {"run_at": run_at, "priority": pick((2, 2, 1)), "tags": pick(([], ["x"]))}
        if kind == debouncing.KIND:
            await self._call_debounced(args, options["priority"], options["tags"])
            return
        has_task = kind != "once" or pick((True, False))
        caller = pick(TENANTS) if kind == "scoped" else pick((*TENANTS, None))
        self.story.append(f"enqueue {kind} {args} {options}, {has_task=}, {caller=}")
        holder = promises.holder(memory, kind, args, caller)
        try:
            with CALLER.set(caller):
                if has_task:
                    job = await self.stage.app.tasks[kind].options(**options).enqueue(**args)
                else:
                    options |= {"queue": QUEUES[0], "unique_opts": {"on_conflict": "ignore"}}
                    job = await self.stage.other_client.insert(args, kind=kind, **options)
        except awa.UniqueConflict:
            assert holder.state == "running" or holder.kind == "flow", f"not replaced: {holder}"
            return
        before = await memory.look(self.conn)
        assert job.id == holder.id if holder else job.id not in before, f"wrong holder: {job.id}"
        promises.check_untouched(before, memory, () if kind in ("once", "scoped") else {job.id})
        if job.insertion == "replaced":
            memory.replacements[job.id] += 1
            memory.touch(job.id)
            now = memory.jobs[job.id]
            assert (now.args, now.priority) == (args | {"full": False}, options["priority"])
            assert now.run_at == run_at if run_at else now.state == "available"

    async def _call_debounced(self, args, priority, tags):
        memory, task = self.memory, self.stage.app.tasks[debouncing.KIND]
        job = await task.options(priority=priority, tags=tags).enqueue(**args)
        self.story.append(f"debounced call {args} {priority=} {tags=}: {job.insertion} {job.id}")
        memory.debounced.keys[job.id] = debouncing.key_of(args)
        before = await memory.look(self.conn)
        memory.debounced.check_call(job, args, priority, before, memory.jobs)
        promises.check_untouched(before, memory, {job.id})
        if job.insertion == "replaced":
            memory.replacements[job.id] += 1
            memory.touch(job.id)

    async def end_debounce(self):
        """Let debounced jobs reach `max_seconds`, or start them. Then make another call."""
        if self.random.random() < 0.25:
            self.story.append("max_seconds pass")
            await self.conn.execute(debouncing.REACH_MAX_SECONDS)
            self.memory.debounced.overdue.update(self.memory.jobs)
        else:
            await self.pass_time()
            await self._claim(QUEUES[0])
        if self.random.random() < 0.5:
            await self.work()
        await self.enqueue()

    async def work(self):
        """Claim jobs, and end some of the attempts."""
        await self._claim(self.random.choice((*QUEUES, QUEUES[0])))
        for attempt in list(self.attempts):
            if self.random.random() < 0.8:
                outcomes = ("complete", "fail", "fail", "retry", "snooze")
                await self._run(attempt, self.random.choice(outcomes))
        await self._lead()

    async def _claim(self, queue):
        memory, ledger = self.memory, self.stage.ledger
        claimed = await claim(self.conn, queue, 3, ledger.runtime_id)
        self.story.append(f"claim from {queue}: {[job.job_id for job in claimed.jobs]}")
        await self._look_after_rules()
        for row in claimed.jobs:
            promises.check_start(memory.jobs[row.job_id], memory)
            await families.check_key_of_parent(self.conn, memory.jobs[row.job_id], memory)
            memory.starts[queue] += not memory.jobs[row.job_id].is_expired
            self.attempts.append(Attempt(row, ledger, monotonic()))
        if self.has_rate and queue == QUEUES[0]:
            promises.check_rate(claimed, memory.starts[queue], RATE)
        promises.check_jobs(memory)
        return [row.job_id for row in claimed.jobs]

    async def _run(self, attempt, outcome):
        app, job = self.stage.app, self.memory.jobs[attempt.row.job_id]
        self.story.append(f"run {job.id}: {outcome}")
        self.attempts.remove(attempt)
        app.outcome, calls = outcome, app.calls
        ending, busy_s, _ = await attempted(attempt, self.client.tasks, self.stage.threads)
        finisher = Finisher(self.client.pool, lambda: None)
        finisher.stop()  # so that it returns when it has sent the result
        finisher.end(attempt, ending, busy_s)
        await finisher.run()
        if job.kind not in FLOWS:
            is_late = (attempt.row.metadata or {}).get("_awa_expires") == PASSED
            assert app.calls - calls == (not is_late), f"wrong number of calls: {job}"

    async def _release_and_admit(self):
        """Do the leader's work for jobs whose hold has ended, and for those of free keys."""
        await self.conn.execute("SELECT awa.release_held(500)")
        # An undo that ends the delay of a sequential job leaves its admission to the leader.
        await admit_waiting(self.conn, after=None, max_keys=100)

    async def _lead(self):
        """Do the leader's work for workflows and rules."""
        while await do_chores(self.conn, settings=self.leader_settings):
            pass
        await break_deadlocks(self.conn)
        await advance_unread(self.conn)
        await self.memory.look(self.conn)
        if self.memory.rule is not None:
            await rules.serve(self.stage.world)
            await self._look_after_rules()

    async def _look_after_rules(self):
        def is_changed(old, new):
            is_cancelled = new.state == "cancelled" != old.state and not new.is_superseded
            return is_cancelled or (old.queue, old.priority) != (new.queue, new.priority)

        await self.memory.look(self.conn, self.memory.rule, is_changed)

    async def operate(self):
        """Run an operation of any registered kind that has jobs to change."""
        jobs = self.memory.jobs.values()
        letters = {job.id for job in jobs if job.dlq}
        for name in self.random.sample(self.kinds, len(self.kinds)):
            spec = self._spec(KINDS[name])
            parsed = KINDS[name].parse(spec)
            ids = [job.id for job in jobs if job.state in parsed.states]
            if parsed.jobs.letters and ids and not letters:
                name, spec = "move_to_dlq", {}  # noqa: PLW2901 - prepares the next operation
            if ids:
                break
        else:
            return await self.work()
        if name == "set_kind":  # only the other name of the same task can run a job
            kind = self.memory.jobs[self.random.choice(ids)].kind
            ids = [id_ for id_ in ids if self.memory.jobs[id_].kind == kind]
            spec = {"kind": kind + self.random.choice((RENAMED, RENAMED, ""))}
        where = {"ids": self.random.choice((ids, ids, ids[:1], ids[-1:]))}
        self.story.append(f"{name} {spec} {where}")
        operation = Operation((await submit(self.conn, name, where, spec))["id"], name)
        if name in promises.HOLDING_KINDS and self.random.random() < 0.5:
            started = await self._claim(self.random.choice(QUEUES))
            promises.check_held(started, where["ids"])
        before, _ = await self._carry_out(operation)
        promises.check_operation(operation, spec, before, self.memory)
        return await self._lead()

    def _spec(self, kind):
        """Return a random valid spec."""
        for _ in range(100):
            spec = {}
            for name, field in kind.model_fields.items():
                if field.is_required() or (name in SPEC_VALUES and self.random.random() < 0.4):
                    value = self.random.choice(SPEC_VALUES.get(name) or field.examples)
                    spec[field.alias or name] = value
            with suppress(awa.ValidationError):
                kind.parse(spec)
                return spec
        raise AssertionError(f"SPEC_VALUES has no valid spec for {kind.name}")

    async def _carry_out(self, operation):
        """Run a submitted operation. Returns the jobs before it, and its items."""
        memory = self.memory
        memory.cancelled.clear()  # this request is later than all of those cancellations
        await self._before_chunks(operation)
        await self._run_operation()
        items = await rows(self.conn, ITEMS, operation.id)
        self.story.append(f"  as {operation.id}: {[tuple(item.values()) for item in items]}")
        assert not [item for item in items if item["state"] == "pending"], "it hasn't ended"
        assert not [item for item in items if item["reason"] == "failed"], "a statement has failed"
        done = {item["job_id"] for item in items if item["state"] == "processed"}
        before = await memory.look(self.conn, operation, lambda job, _: job.id in done)
        promises.check_untouched(before, memory, done)
        running = {id_ for id_, job in memory.jobs.items() if job.state == "running"}
        self.attempts = [one for one in self.attempts if one.row.job_id in running]
        if operation.changes and KINDS[operation.kind].undoable:
            memory.undoable.append(operation)
        return before, items

    async def _run_operation(self):
        for _ in range(UNHINDERED_MAX_STEPS):
            if not await self.stage.runner.step(now=datetime.now(UTC) + LATER):
                return
        # An operation that restarts a child waits while the child's workflow is running.
        for attempt in list(self.attempts):
            if self.memory.jobs[attempt.row.job_id].kind in FLOWS:
                await self._run(attempt, "complete")
        await run_to_end(self.stage.runner)

    async def _before_chunks(self, operation):
        """Act between the submission of an operation and its changes."""

    async def undo(self):
        """Undo an operation, an ended rule or an undo: mostly the last one."""
        memory = self.memory
        if not memory.undoable:
            return await self.operate()
        undone = memory.undoable.pop(self.random.choice((-1, -1, 0, len(memory.undoable) // 2)))
        self.story.append(f"undo {undone.kind} {undone.id}")
        if not undone.changes.keys() & memory.jobs.keys():  # an erasure has removed its items
            return None
        preview = await preview_undo(self.conn, undone.id)
        kind = "cancel" if undone.kind == "rerun" else undone.kind
        operation = Operation((await undo(self.conn, undone.id))["id"], kind)
        before, items = await self._carry_out(operation)
        refused = {item["job_id"] for item in items if item["reason"] == "unique_conflict"}
        if undone.kind != "rerun":
            promises.check_undo(undone, operation, refused, before, memory)
        # A preview doesn't foresee conflicts among its own jobs, or what their workflows do.
        is_related = any(job.is_related for job in before.values())
        if not (refused or is_related or memory.cancelled):
            assert preview["total_matched"] == len(operation.changes), "the preview was wrong"
        return await self._lead()

    async def change_one_job(self):
        """Use a method of the client that changes one job."""
        client, pick = self.client, self.random.choice
        job_id = pick(sorted(self.memory.jobs) or [1])
        method, values = pick(
            [
                (client.retry, ()),
                (client.retry, ()),
                (client.move_job, (pick(QUEUES),)),
                (client.set_job_priority, (pick((1, 4)),)),
                (client.reschedule_job, (datetime.now(UTC) + timedelta(hours=pick((-1, 1))),)),
            ]
        )
        self.story.append(f"{method.__name__} {job_id} {values}")
        if method == client.retry:  # which can also restart the job's children
            self.memory.cancelled.clear()
            if job_id in self.memory.jobs and self.memory.jobs[job_id].awaits_turn:
                self.memory.run_now.add(job_id)
        with suppress(awa.Conflict, awa.UniqueConflict, awa.NotFound):
            await method(job_id, *values)
        before = await self.memory.look(self.conn)
        promises.check_untouched(before, self.memory, {job_id})
        if method == client.retry and self.memory.jobs.get(job_id) != before.get(job_id):
            promises.check_retried(self.memory.jobs[job_id])
        await self._lead()

    async def toggle_rule(self):
        """Create a rule with any action, or end the active rule."""
        memory = self.memory
        if memory.rule is not None:
            return await self._end_rule() if self.random.random() < 0.5 else await self.operate()
        action = self.random.choice([*sorted(ACTIONS), "cancel"])
        spec, where = self._spec(ACTIONS[action]), {"kind": self.random.choice(self.tasks)}
        spec.pop("running", None)  # only operations can cancel running jobs
        if action == "limit" and self.random.random() < 0.5:
            spec |= QUOTA
        self.story.append(f"rule {action} {spec} {where}")
        memory.rule = Operation(
            await rules.create(self.stage.world, action, spec, **where), action, where
        )
        await self.conn.execute(IN_FORCE)
        self.kinds.append("retry")
        return await self._lead()

    async def _end_rule(self):
        rule, self.memory.rule = self.memory.rule, None
        self.story.append(f"end rule {rule.id}")
        await rules.end(self.stage.world, rule.id)
        await self.memory.look(self.conn)
        if rule.changes:
            self.memory.undoable.append(rule)

    async def pass_time(self):
        """Let all limits of `expires` pass, or make all scheduled jobs due."""
        has_limits = any("_awa_expires" in job.metadata for job in self.memory.jobs.values())
        statement = EXPIRE if has_limits and self.random.random() < 0.7 else BECOME_DUE
        self.story.append("limits pass" if statement == EXPIRE else "jobs become due")
        await self.conn.execute(statement)
        await self.memory.look(self.conn)

    async def settle(self):
        """Remove all obstacles. Each job must then end, be due later, or be named by the doctor."""
        if self.memory.rule is not None:
            await self._end_rule()
        if self.has_rate:
            await self.client.set_queue_limits(QUEUES[0], rate_limit=None)
            self.has_rate = False
        # A workflow waits for its cancelled child for as long as an undo may restore it.
        self.leader_settings = awa.Settings(workflow_undo_minutes=0)
        for _ in range(SETTLE_MAX_ROUNDS):
            await self.conn.execute(BECOME_DUE)
            await self.conn.execute(HURRY_CHORES)
            await self._release_and_admit()
            await self._lead()
            unended = [job for job in self.memory.jobs.values() if job.state not in ENDED]
            if not unended or await self._all_waits_are_known(unended):
                await self.stage.world.audit()
                return
            for queue in sorted({job.queue for job in unended}):
                await self._claim(queue)
            for attempt in list(self.attempts):
                await self._run(attempt, "complete")
        raise AssertionError(f"these jobs never end: {unended}")

    async def _all_waits_are_known(self, unended):
        """Return whether a missing signal explains each wait, and the doctor says so."""
        parked = {row["job_id"] for row in await rows(self.conn, "SELECT * FROM awa.parked_jobs")}
        codes = families.findings_for(unended, parked, self.memory)
        if not codes:
            return codes is not None
        await self.conn.execute(MINUTES_PASS)
        return codes <= {finding.code for finding in await examine(self.conn, thorough=False)}


class RetryEpisode(Episode):
    """A story in which operators mostly retry jobs, often with another queue or priority."""

    def __init__(self, stage, random, tasks=None):
        super().__init__(stage, random, tasks)
        self.kinds = ["retry", "retry", "retry", "cancel", "move_queue"]


class FamilyEpisode(Episode):
    """A story in which workflows share keys, while operators retry, cancel and undo."""

    def __init__(self, stage, random, tasks=None):
        super().__init__(stage, random, tasks or random.choices(FLOWS, k=2))
        self.kinds = ["retry", "retry", "cancel", *self.kinds[:1]]
        self.weights |= {self.work: 14, self.change_one_job: 2}


class OverruledEpisode(Episode):
    """A story in which somebody cancels a job while each operation or undo is under way."""

    def __init__(self, stage, random, tasks=None):
        super().__init__(stage, random, tasks)
        self.kinds = ["retry", "retry", "retry", *self.kinds[:2]]

    async def _before_chunks(self, operation):
        if self.random.random() < 0.5:
            await self.stage.runner.step()
        jobs = self.memory.jobs.values()
        retryable = [job.id for job in jobs if job.state == "retryable"]
        waiting = [job.id for job in jobs if job.state in ("available", "scheduled")]
        if retryable or waiting:
            job_id = self.random.choice(retryable or waiting)
            self.story.append(f"  meanwhile, cancel {job_id}")
            await self.client.cancel(job_id)
            self.memory.cancelled.add(job_id)
            await self.memory.look(self.conn)
