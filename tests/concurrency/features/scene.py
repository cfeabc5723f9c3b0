"""An application with every kind of job, and what the model remembers about its jobs."""

from collections import Counter
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import count
from typing import Any

import awa
from tests.batch.kit import rows
from tests.concurrency.features import families
from tests.concurrency.features.debouncing import DEBOUNCE, Calls

QUEUES = ("alpha", "beta")
TENANTS = ("a", "b")
ENDED = {"completed", "failed", "cancelled"}
PASSED = "2020-01-01T00:00:00Z"  # as the value of `expires`
RENAMED = "_v2"  # each task also exists under a name with this ending
REPLACE = {"by_args": ["n"], "on_conflict": "replace"}
FLOWS = ("flow", "window", "transfer", "approval")
CALLER: ContextVar[str | None] = ContextVar("caller", default=None)  # the scope of a call

JOBS = f"""
    SELECT j.id, replace(j.kind, '{RENAMED}', '') AS kind, j.kind AS name,
           j.queue, j.state, j.priority, j.attempt, j.max_attempts, j.args, j.tags,
           j.metadata, j.run_at, EXISTS (SELECT FROM awa.dlq_entries q WHERE q.job_id = j.id) AS dlq,
           k.key, k.most, j.created_at,
           (j.state = 'cancelled' AND j.errors -> -1 ->> 'error' ^@ 'superseded') IS TRUE
               AS is_superseded
      FROM awa.jobs j CROSS JOIN LATERAL (
           SELECT concurrency_key AS key, concurrency_limit AS most, NULL::bigint AS seq
             FROM awa.deferred_jobs WHERE job_id = j.id
           UNION ALL SELECT concurrency_key, concurrency_limit, NULL
             FROM awa.finished_jobs WHERE job_id = j.id
           UNION ALL SELECT concurrency_key, concurrency_limit, lane_seq
             FROM awa.ready_entries WHERE job_id = j.id
           ORDER BY seq DESC NULLS FIRST LIMIT 1) k
"""
# A permit belongs to a job with its key that hasn't ended. Only a workflow keeps it outside the
# lanes, and is then never parked.
LEAKED_PERMITS = f"""
    SELECT a.* FROM awa.concurrency_admissions a LEFT JOIN ({JOBS}) j ON j.id = a.job_id
     WHERE j.key IS DISTINCT FROM a.key OR j.state IN ('completed', 'failed', 'cancelled')
        OR j.kind NOT IN {FLOWS} AND j.id IN (SELECT job_id FROM awa.deferred_jobs)
        OR j.id IN (SELECT job_id FROM awa.parked_jobs)
"""


@dataclass(frozen=True)
class Seen:
    """A job as users see it, and its concurrency key and limit. `kind` is its first `name`."""

    id: int
    kind: str
    name: str
    queue: str
    state: str
    priority: int
    attempt: int
    max_attempts: int
    args: dict
    tags: list
    metadata: dict
    run_at: Any
    dlq: bool
    key: str | None
    most: int | None
    created_at: Any = field(compare=False)
    is_superseded: bool = field(compare=False)

    @property
    def parent(self):
        return self.metadata.get("_awa_parent")

    @property
    def has_ended(self):
        return self.state in ENDED

    @property
    def awaits_turn(self):
        return self.metadata.get("_awa_turn") == "awaited"

    @property
    def caller(self):
        return self.metadata.get("_awa_context", {}).get("caller")

    @property
    def is_related(self):
        """True if the leader may change the job because of a relative."""
        return self.kind in FLOWS or self.parent is not None

    @property
    def is_early(self):
        """True if the model made the job ready early. To an undo, its `run_at` then looks new."""
        return self.state == "available" and self.run_at > datetime.now(UTC)

    @property
    def is_expired(self):
        return self.metadata.get("_awa_expires") == PASSED and "_awa_awaits" not in self.metadata


@dataclass(frozen=True)
class Change:
    """An operation's change of a job. `version` is that of the job before it."""

    before: Seen
    after: Seen
    version: int
    left_version: int
    replacements: int


@dataclass
class Operation:
    """An operation, an undo or a rule. `kind` is that of the first operation in its chain."""

    id: Any
    kind: str
    filter: dict = field(default_factory=dict)
    changes: dict[int, Change] = field(default_factory=dict)


class Memory:
    """The jobs after the last action, and their past.

    A job gets a new version with each change, and its former version if that change is undone.
    """

    def __init__(self):
        self.jobs: dict[int, Seen] = {}
        self.versions: dict[int, int] = {}
        self.replacements = Counter()
        self.left_line: set[int] = set()  # the jobs that have ever ended, or changed their key
        self.rekeyed: set[int] = set()  # the jobs whose key or limit an operation has changed
        self.run_now: set[int] = set()  # the children that an operator has started out of turn
        self.cancelled: set[int] = set()  # since the last request that can restart jobs
        self.undoable: list[Operation] = []
        self.rule: Operation | None = None
        self.started_with: dict[int, dict] = {}  # the arguments of workflows that have started
        self.starts = Counter()  # by queue
        self.debounced = Calls()
        self._next = count(1)

    async def look(self, conn, by=None, changed=None):
        """Read the jobs and return their former values. `by` has changed the jobs `changed`."""
        before, self.jobs = self.jobs, {row["id"]: Seen(**row) for row in await rows(conn, JOBS)}
        assert await rows(conn, LEAKED_PERMITS) == []
        self.debounced.follow(before, self.jobs)
        for id_, job in self.jobs.items():
            if job.state in ENDED or job.key != before.get(id_, job).key:
                self.left_line.add(id_)
            if (job.key, job.most) != (before.get(id_, job).key, before.get(id_, job).most):
                self.rekeyed.add(id_)
            is_own = by is not None and id_ in before and changed(before[id_], job)
            if job == before.get(id_) and not is_own:
                continue
            version = self.versions.get(id_, 0)
            self.touch(id_)
            if is_own:
                by.changes[id_] = Change(
                    before[id_], job, version, self.versions[id_], self.replacements[id_]
                )
        return before

    def touch(self, job_id):
        self.versions[job_id] = next(self._next)


class Application:
    """The tasks. `outcome` decides what the next handler does."""

    def __init__(self, client):
        self.outcome = "complete"
        self.calls = 0
        awa.before_enqueue(lambda: {"caller": CALLER.get()}, scope=["caller"])

        def define(kind, **options):
            async def handler(n: int, tenant: str, full: bool = False):
                return self._handle()

            options |= {"queue": QUEUES[0], "max_attempts": 2}
            if kind != "scoped":
                options["scope"] = []
            client.task(kind=kind + RENAMED, **options)(handler)
            return client.task(kind=kind, **options)(handler)

        self.tasks = {
            "plain": define("plain"),
            "expiring": define("expiring", expires=3600),
            "once": define("once", unique_opts={"on_conflict": "ignore"}),
            "scoped": define("scoped", unique_opts={"by_args": ["n"], "on_conflict": "ignore"}),
            "replaced": define("replaced", unique_opts=REPLACE),
            "debounced": define("debounced", debounce=DEBOUNCE),
            "ordered": define("ordered", concurrency_key="line-{tenant}", sequential="continue"),
            "keyed": define("keyed", unique_opts=REPLACE, concurrency_key="tenant-{tenant}"),
        }
        child = define("child", expires=3600, concurrency_key="tenant-{tenant}")

        async def flow(n: int, tenant: str, full: bool = False):
            await child.run(n, tenant)
            await child.run(n, TENANTS[0], full)

        booking = define("booking", concurrency_key="flow-{tenant}")
        for kind, function in ({"flow": flow} | families.define(child, booking)).items():
            options = {"queue": QUEUES[0], "max_attempts": 2, "concurrency_key": "flow-{tenant}"}
            if kind == "flow":
                options |= {"unique_opts": REPLACE, "scope": []}
            client.workflow(kind=kind + RENAMED, **options)(function)
            self.tasks[kind] = client.workflow(kind=kind, **options)(function)

    def _handle(self):
        self.calls += 1
        match self.outcome:
            case "fail":
                raise awa.TerminalError("it has failed")
            case "retry":
                return awa.RetryAfter(600)
            case "snooze":
                return awa.Snooze(600)
        return None
