"""Ties: relationships between a job and other features, such as a rule that holds the job.

Each tie is a value of the search terms `is:` and `-is:`. `batch/request/consequences` says what
each effect of an operation means for it. After a change, `make schema` renews `rules/sql/ties.sql`.
"""

from dataclasses import KW_ONLY, dataclass
from typing import Final

COLUMNS: Final = {
    "id": "bigint",
    "kind": "text",
    "queue": "text",
    "priority": "int",
    "state": "text",
    "attempt": "int",
    "created_at": "timestamptz",
    "run_at": "timestamptz",
    "tags": "text[]",
    "metadata": "jsonb",
    "errors": "jsonb",
    "args": "json",
}
"""The columns of a job that ties read, in the order in which SQL functions take them."""


@dataclass(frozen=True, slots=True)
class Tie:
    """A relationship between a job and another feature."""

    phrase: str
    """The tie in words, after "jobs that are"."""
    sql: str
    """The condition for a job `j`. Null counts as false."""
    _: KW_ONLY
    singular: str = ""
    """The phrase after "1 job that is", if it differs."""
    keys: tuple[str, ...] = ()
    """The keys of the metadata that stand for the tie."""
    hint: str | None = None
    """If `sql` looks up each job: a cheap condition, false if the tie is absent or irrelevant."""
    named_by: tuple[str, ...] = ()
    """Filter fields that select such jobs as explicitly as `is:` does."""
    subsets: tuple[str, ...] = ()
    """Other ties that only such jobs have, and whose terms therefore name this tie too."""


HARMLESS_KEYS: Final = {
    "_awa_call": "says how the arguments were passed, which doesn't change the call",
    "_awa_continued": "counts the runs of a workflow",
    "_awa_enqueued_by": "names the job whose handler enqueued this one, and doesn't wait for it",
    "_awa_keep": "says how long the job is kept after it has completed",
    "_awa_original_priority": "records a change for the job's history",
    "_awa_original_queue": "records a change for the job's history",
    "_awa_progress": "is what an earlier attempt has reported",
    "_awa_resumes": "says whether a job that a shutdown has stopped goes first, and can expire",
    "_awa_round": "gives a round of a workflow its own idempotency key",
    "_awa_scope": "names the keys of the context that say whose work the job is",
    "_awa_timeout": "limits the time of each attempt, whenever and wherever it runs",
    "_awa_trace": "links the job to a trace",
    "_awa_turn": "says whether and when a child in a window has got its turn",
    "_awa_unique": "has the options of a unique follow-up until another transaction frees its key",
    "_awa_unscoped": "says that the job's unique key ignores its scope",
}
"""The other keys that Awa writes into the metadata, and why no operation has to consider them."""


def columns_of(alias: str) -> str:
    """Return the arguments with which an SQL function takes a job."""
    return ", ".join(f"{alias}.{name}" for name in COLUMNS)


# A subquery is evaluated once, and only if a job needs it.
_MAY_HAVE_KEY: Final = (
    "j.id <@ CASE WHEN j.state = 'completed' THEN (SELECT awa.jobs_with_unique_key('completed'))"
    " WHEN j.state IN ('failed', 'cancelled') THEN (SELECT awa.jobs_with_unique_key('failed'))"
    " ELSE (SELECT awa.jobs_with_unique_key('available')) END"
)
_IS_BY_ID: Final = ("ids", "ids_in")
ALL_JOBS: Final = "p_ids => NULL"
"""The argument of a function that examines jobs. A chunk replaces it with its own jobs."""
_IS_OVERTAKEN: Final = f"j.id <@ (SELECT awa.overtaken_jobs({ALL_JOBS}))"
FAILED_WITH_LIMIT_ONE: Final = (
    "j.state = 'failed'"
    " AND (SELECT f.concurrency_limit FROM awa.finished_jobs f WHERE f.job_id = j.id) = 1"
)
CANVAS: Final = "j.metadata #>> '{celery,_call,secret_canvas}'"
HAS_OPAQUE_BODY: Final = "j.metadata #> '{celery,_call}' ? 'content'"

TIES: Final[dict[str, Tie]] = {
    "held": Tie(
        "held by a rule",
        f"EXISTS (SELECT FROM awa.rules_of_job({columns_of('j')}) r WHERE r.holds)",
        hint="(SELECT EXISTS (SELECT FROM awa.enforced_rules r WHERE r.guards_up_to IS NULL))",
    ),
    "later": Tie(
        "due later",
        "j.run_at > now() AND j.state <> 'retryable' AND NOT awa.continues_work(j.metadata)",
    ),
    "expiring": Tie(
        "set to expire",
        "(j.metadata ? '_awa_expires' OR j.metadata -> 'celery' ?| '{expires,expires_s}')"
        " AND NOT awa.outlives_expiry(j.metadata)",
        keys=("_awa_expires",),
    ),
    "labelled": Tie(
        "labelled with tags, metadata or headers",
        "(j.tags <> '{}' OR j.metadata <> '{}' AND awa.own_metadata(j.metadata) <> '{}')",
        keys=("_awa_context",),
    ),
    "checkpointed": Tie(
        "partly done, with a checkpoint in their metadata",
        "j.metadata ? '_awa_checkpoint'",
        singular="partly done, with a checkpoint in its metadata",
        keys=("_awa_checkpoint",),
    ),
    "interrupted": Tie(
        "interrupted by a shutdown at least once",
        "j.metadata ? '_awa_interruptions'",
        keys=("_awa_interruptions", "_awa_interrupted_at"),
    ),
    "tick": Tie(
        "ticks of a schedule",
        "j.metadata ? '_awa_cron'",
        singular="a tick of a schedule",
        keys=("_awa_cron",),
    ),
    "debounced": Tie(
        "debounced", "awa.is_debounced((awa.stored_keys(j.id)).unique_key)", hint=_MAY_HAVE_KEY
    ),
    # The text is empty if the canvas is so large that it is among the arguments.
    "chained": Tie(
        "followed by other Celery tasks",
        f"""({CANVAS} ~ '"(chain|callbacks|chord)":|^$' OR {HAS_OPAQUE_BODY})""",
    ),
    "grouped": Tie(
        "members of a Celery group",
        "j.metadata -> 'celery' ? 'group'",
        singular="a member of a Celery group",
    ),
    "child": Tie(
        "children of a workflow",
        "j.metadata ? '_awa_parent'",
        singular="a child of a workflow",
        keys=("_awa_parent",),
    ),
    "started": Tie(
        "workflows with a journal",
        "(j.metadata ? '_awa_awaits' OR j.metadata ? '_awa_workflow' AND"
        " (SELECT true FROM awa.workflow_steps s WHERE s.workflow_id = j.id LIMIT 1))",
        singular="a workflow with a journal",
        keys=("_awa_workflow", "_awa_awaits"),
    ),
    "callback": Tie(
        "waiting for a callback, or continuing after one",
        "(j.state = 'waiting_external' OR j.metadata ? '_awa_callback')",
        keys=("_awa_callback",),
    ),
    "compensation": Tie(
        "compensations for a cancelled workflow",
        "j.metadata ? '_awa_compensates'",
        singular="a compensation for a cancelled workflow",
        keys=("_awa_compensates",),
        named_by=("kind", "kinds", *_IS_BY_ID),
    ),
    "duplicate": Tie(
        "cancelled because another job does their work",
        "j.state = 'cancelled' AND (j.errors #>> '{-1,error}') ^@ ANY ("
        "ARRAY['duplicate of job ', 'superseded by job ', 'its rerun was undone'])",
        singular="cancelled because another job does its work",
        named_by=_IS_BY_ID,
    ),
    "copy": Tie(
        "copies made by a rerun",
        "j.metadata ? '_awa_rerun_of'",
        singular="a copy made by a rerun",
        keys=("_awa_rerun_of",),
        named_by=("operation_id",),
    ),
    # A rerun takes only completed jobs and failed workflows, so other jobs need no look-up.
    "copied": Tie(
        "originals that a rerun has copied",
        "((j.state = 'completed' OR j.metadata ? '_awa_workflow')"
        " AND EXISTS (SELECT FROM awa.copies_of(j.id)))",
        singular="an original that a rerun has copied",
        hint="(SELECT EXISTS (SELECT FROM awa.batch_operations o WHERE o.op_kind = 'rerun'))",
    ),
    "cancelled": Tie(
        "cancelled",
        "j.state = 'cancelled'",
        named_by=("state", "states", *_IS_BY_ID),
        subsets=("duplicate",),
    ),
    "unique": Tie(
        "unique by a key", "(awa.stored_keys(j.id)).unique_key IS NOT NULL", hint=_MAY_HAVE_KEY
    ),
    "limited": Tie(
        "limited by a concurrency key",
        "(awa.stored_keys(j.id)).concurrency_key IS NOT NULL",
        hint="j.id <@ (SELECT awa.jobs_with_concurrency_key())",
    ),
    "sequential": Tie(
        "run in strict order", "j.metadata ? '_awa_sequential'", keys=("_awa_sequential",)
    ),
    "halting": Tie(
        "halting a sequential key",
        "(j.state = 'failed' AND j.metadata -> '_awa_sequential' = 'true')",
    ),
    # CASE fixes the order, so that a search without such jobs compares none.
    "overtaken": Tie(
        "overtaken by a later job of their concurrency key",
        f"CASE WHEN {FAILED_WITH_LIMIT_ONE} THEN {_IS_OVERTAKEN} ELSE false END",
        singular="overtaken by a later job of its concurrency key",
        hint=f"(j.state = 'failed' AND {_IS_OVERTAKEN})",
    ),
    # An ordering key only chooses the shard, so it makes no difference in a queue with one.
    "ordered": Tie(
        "ordered by a key",
        "(awa.stored_keys(j.id)).route_shard IS NOT NULL",
        hint="(SELECT EXISTS (SELECT FROM awa.queue_meta m WHERE m.enqueue_shards > 1))",
    ),
}


def for_chunk(condition: str) -> str:
    """Return a condition with ties that examines only the jobs of an operation's chunk."""
    return condition.replace(ALL_JOBS, "p_ids => (SELECT items FROM chunk)")
