"""The results of batch operations, as every interface returns them. See `awa.core.rows`."""

from datetime import datetime
from typing import Annotated, Any, NotRequired, TypeAlias, TypedDict
from uuid import UUID

from awa.core.rows import Result

_Object: TypeAlias = dict[str, Any]


class TrialError(TypedDict):
    """An error of the jobs that a trial has counted, and how many jobs had it."""

    error: str | None
    jobs: int


class TrialProgress(TypedDict, total=False):
    """The fields that a trial gains while it runs. `request/trial.py` explains them."""

    shared: bool  # the operation has parts in other databases
    sample: list[int]
    draws: int
    left: int
    since: str
    succeeded: int
    failed: int
    waiting: int
    ignored: int
    why: str | None
    stalled: bool
    errors: list[TrialError]
    action: str
    verdict: str
    checked_at: str
    recent: int
    recent_failed: int


class Trial(TrialProgress):
    """The trial of an operation: a sample of `jobs`, of which `min_success` must succeed."""

    state: str
    jobs: int
    min_success: float


class Approval(TypedDict):
    """The request for an approval, and its answer. Times are in ISO 8601."""

    state: str
    requested_by: str
    login: str
    jobs: int | None  # null until they are counted
    limit: int | None  # the most jobs that the operation may change
    descendants: NotRequired[int]
    breakdown: NotRequired[dict[str, dict[str, int]] | None]
    why: NotRequired[str]
    expires_at: NotRequired[str]
    answered_by: NotRequired[str]
    answered_at: NotRequired[str]
    answer: NotRequired[str | None]


class UndoSummary(TypedDict):
    """An undo of an operation. In a fleet, `without` names the databases that it misses."""

    id: UUID | str
    state: str
    total_matched: int | None
    processed: int
    reselected: NotRequired[int]
    without: NotRequired[list[str]]


class ChunkTime(TypedDict):
    """The duration of a chunk. In a long operation, a point stands for several chunks."""

    at_s: float  # the end of the last chunk, after the start of the operation
    chunks: int
    items: int
    mean_ms: float
    max_ms: int


class OperationSummary(Result):
    """The columns of `awa.batch_operations` that the HTTP API describes."""

    id: UUID
    op_kind: str
    filter: _Object
    spec: _Object
    state: str
    submitted_by: str | None
    submitted_at: datetime
    started_at: datetime | None
    finalized_at: datetime | None
    cursor: _Object | None
    total_matched: Annotated[int | None, "null until the scan has ended"]
    processed: int
    skipped: int
    errored: int
    confirmed: Annotated[
        int | None, "the jobs that a plan token or an approval covers; no others are changed"
    ]
    arrived_later: Annotated[int, "matching jobs that are left out, because they aren't confirmed"]
    previewed: Annotated[int | None, "the jobs of its preview; null without a plan token"]
    left_before_scan: Annotated[
        int | None, "previewed jobs that had started, ended or changed when it listed its jobs"
    ]
    remaining: Annotated[
        dict[str, int] | None,
        "at its end, by state: jobs that it was meant to change and that still matched",
    ]
    still_running: Annotated[
        int, "processed jobs whose attempt could still complete; otherwise they are cancelled"
    ]
    reselected: Annotated[
        int, "already cancelled jobs that it selects too, so that earlier undos skip them"
    ]
    unchecked: Annotated[
        int | None, "jobs that are left out, because the filter can't evaluate their arguments"
    ]
    remains: Annotated[
        _Object | None, "after an erasure by values: where they still occur, with counts and names"
    ]
    last_error: str | None
    runner_instance: UUID | None
    retention_until: datetime | None
    undo_until: Annotated[
        datetime | None, "when its record, or the first job that it has ended, is deleted"
    ]
    updated_at: datetime
    undo_of: Annotated[UUID | None, "the operation that this one undoes"]
    continues: Annotated[UUID | None, "the operation whose remaining jobs this one changes"]
    throttle: Annotated[
        dict[str, str] | None,
        "set while the dispatch guard acts: `action` (slowed or held), `signal`, `reason` and "
        "`since`",
    ]
    waits_for: Annotated[
        dict[str, str] | None,
        "the `id`, `op_kind` and `state` of an operation that must go first, and any `warning`. "
        "`reason` is went_first if that operation is newer, and holds some of the jobs",
    ]
    trial: Annotated[Trial | None, "its `state`, the ids of the `sample`, and their results"]
    approval: Annotated[
        Approval | None, "under an approval policy: its `state`, the `jobs`, and `why`"
    ]


class Operation(OperationSummary):
    """A bulk operation and its progress.

    Lists of operations leave out `totals`, `undos` and `chunk_times`. The keys that are marked as
    internal are the maintenance leader's bookkeeping.

    Attributes:
        id: The operation ID.
        op_kind: The kind of operation, such as "move_queue".
        filter: The filter that selects its jobs.
        spec: The parameters of its kind.
        state: A value of `awa.OperationState`.
        total_matched: The number of selected jobs, or None until the leader has listed them.
        pending: The number of selected jobs that it hasn't reached.
        processed: The number of jobs that it has changed.
        skipped: The number of jobs that needed no change or no longer qualified.
        errored: The number of jobs whose change failed.
        totals: The job counts by outcome and reason, such as `{"processed": {"changed": 5}}`.
        previewed: The number of jobs in its preview, or None without a plan token.
        confirmed: The number of jobs that its plan token or approval covers.
        arrived_later: The number of matching jobs left out because they weren't confirmed.
        left_before_scan: The number of previewed jobs that started, ended or changed before the
            leader listed them.
        unchecked: The number of jobs left out because the filter can't evaluate their arguments.
        remaining: The number of jobs, by state, that still needed the change when it ended.
        still_running: The number of processed jobs that were running. Their attempt may complete,
            but a cancellation allows no other.
        reselected: The number of already cancelled jobs that a cancellation has selected too. For
            an undo, the number of these decisions that it has reversed.
        remains: After an erasure by values, where those values still occur.
        last_error: The last error of the operation itself.
        submitted_by: Who submitted it.
        submitted_at: When it was submitted.
        started_at: When the leader started it.
        updated_at: When its record last changed.
        finalized_at: When it ended.
        retention_until: When its record is deleted, after which it can't be undone.
        undo_until: Until when it can be undone. For a cancellation, that is when its first job is
            deleted. None while it is active, if there is nothing to undo, or if a rule or an
            older release has written its record.
        reason: Why it was submitted.
        priority: Its priority among other operations, from 1 (first) to 4 (last).
        max_rows_per_second: Its rate limit in jobs per second.
        not_before: Its earliest start time.
        max_jobs: The maximum number of jobs that it selects.
        hold_jobs: Whether its jobs are kept from starting until it reaches them.
        idempotency_key: The key that it was submitted with, or that was derived from its preview.
        paused_by: Who paused it.
        paused_at: When it was paused.
        paused_reason: Why it was paused.
        paused_from: The state in which it will resume.
        throttle: Why and since when it is slowed or held automatically, if it is.
        waits_for: Another operation that must finish first.
        trial: The `state` and the results of its canary run.
        approval: Under an approval policy, the request and its answer.
        undo_of: The ID of the operation that it undoes.
        undos: The operations that undo it.
        continues: The ID of the operation whose remaining jobs it changes.
        chunk_times: How long its chunks took.
        unconfirmed: With `hold_jobs`, the workers that didn't confirm the hold in time.
        missing: In a fleet, the databases to which it hasn't been submitted.
        databases: In a fleet, each database's own part, by name.
        database: In a fleet, the database that the row comes from.
        unreachable: In a fleet, the error of each database that was left out, by name.
        warnings: Messages about something that you may not have intended.
        previewed_at: When its preview was made.
        first_operation: For a continuation, the ID of the first operation of its chain.
        chunks: The stored form of `chunk_times` (internal).
        cursor: Where its next step continues (internal).
        hold_is_default: Whether its kind has decided `hold_jobs` (internal).
        keeps_places: Whether its items record the positions that an undo needs (internal).
        paced_until: When its rate limit allows the next chunk (internal).
        purge_began_at: When the deletion of its record began (internal).
        remaining_detail: More about the jobs in `remaining` (internal).
        runner_instance: The process that ran its last step (internal).
        scan_bound: Where its scan ends (internal).
        spread_from: The time from which it spreads its jobs (internal).
        to_erase: Whether its record still has values to erase (internal).
        wait_until: When the leader tries its next step (internal).
    """

    reason: str | None
    priority: int
    max_rows_per_second: int | None
    not_before: datetime | None
    max_jobs: int | None
    hold_jobs: bool
    hold_is_default: bool | None
    idempotency_key: str | None
    pending: int | None
    paused_from: str | None
    paused_by: str | None
    paused_at: datetime | None
    paused_reason: str | None
    scan_bound: int | None
    wait_until: datetime | None
    paced_until: datetime | None
    spread_from: datetime | None
    purge_began_at: datetime | None
    first_operation: UUID | None  # of a continuation: where the continuations began
    keeps_places: bool
    to_erase: bool
    previewed_at: datetime | None
    remaining_detail: _Object | None
    totals: NotRequired[dict[str, dict[str, int]]]
    undos: NotRequired[list[UndoSummary]]
    chunks: NotRequired[list[int] | None]  # the stored form of `chunk_times`
    chunk_times: NotRequired[list[ChunkTime]]
    unconfirmed: NotRequired[list[_Object]]
    missing: NotRequired[list[str]]


class Event(Result):
    """A change of an operation's state or pace, or an `action` of one of its gates."""

    id: int
    operation_id: UUID
    at: datetime
    actor: str
    login: str | None
    from_state: str | None
    to_state: str
    reason: str | None
    changes: dict[str, list[int | None]] | None  # the old and the new value, by column
    action: str | None


class Item(Result):
    """The result of a bulk operation for one job.

    Attributes:
        operation_id: The operation ID.
        job_id: The job ID.
        state: "pending", "processed", "skipped" or "errored".
        reason: The reason for that outcome, such as "claimed" or "unique_conflict". It is None if
            the job was changed.
        error: The error message, if the change failed.
        processed_at: When the operation reached the job.
        before: The job's values before the change.
    """

    operation_id: UUID
    job_id: int
    state: str
    reason: str | None
    error: str | None
    processed_at: datetime | None
    before: _Object | None


class Hold(Result):
    """The state of the freeze that stops all bulk operations.

    Attributes:
        held: True during a freeze.
        held_at: When the freeze began.
        held_by: Who froze the operations.
        reason: Why they were frozen.
        only_in: In a fleet, the frozen databases, if others aren't frozen.
    """

    held: bool
    held_at: datetime | None
    held_by: str | None
    reason: str | None
    only_in: NotRequired[list[str]]


class Unmatched(Result):
    """The values or IDs of a list that select no job, by reason.

    Attributes:
        path: The argument that the list is compared with, or None for a list of job IDs.
        no_job: The values for which no job matches the rest of the filter.
        not_eligible: The values that only have jobs which the operation doesn't change.
        unchecked: The values without a job to change, for which not all other jobs were searched.
        similar: In a preview, the near matches that are left out, by value.
        other_list: If the search has both values and IDs, the same report about the shorter list.
    """

    path: Annotated[str | None, "the argument; null for job ids"]
    no_job: Annotated[list[str], "no job has the value and matches the rest of the filter"]
    not_eligible: Annotated[list[str], "the operation changes none of the value's jobs"]
    unchecked: Annotated[list[str], "no job to change; other jobs weren't all searched"]
    similar: NotRequired[
        Annotated[dict[str, list[str]], "in a preview: near matches that are left out, by value"]
    ]
    other_list: NotRequired[
        Annotated[dict[str, Any], "with both values and ids: this report about the shorter list"]
    ]


class Estimate(TypedDict):
    """The expected duration of an operation."""

    duration_s: float
    rate_per_s: float
    measured: Annotated[
        bool, "whether the rate was measured with an earlier operation of this kind"
    ]


class Consequence(TypedDict):
    """The effect of an operation on the jobs that have a tie, such as a hold."""

    tie: Annotated[str, "the name that the search terms `is:` and `-is:` take"]
    jobs: int
    is_estimate: Annotated[bool, "whether the number comes from a sample"]
    skip_reason: Annotated[
        str | None, "why the operation skips these jobs or leaves them out; null if it changes them"
    ]
    text: Annotated[str, "the consequence in words; one of the `warnings` begins with it"]
    without: Annotated[str | None, "the search term that leaves these jobs out"]
    only: Annotated[str | None, "the search term that selects skipped jobs, so that they change"]
    needs_consent: Annotated[bool, "whether prompts ask about these jobs separately"]


class Difference(TypedDict):
    """A setting in which the old and the new queue of some jobs differ."""

    setting: Annotated[str, "its name, such as `rate_limit` or `dlq_enabled`, or `workers`"]
    label: str
    before: Annotated[str, "the old queue's value in words"]
    after: Annotated[str, "the new queue's value in words"]
    is_lifted: Annotated[
        bool, "whether the jobs leave a pause, a limit or all workers of their kind"
    ]


class Move(TypedDict):
    """The jobs that would go from one queue to another."""

    from_queue: str
    to_queue: str
    jobs: int
    differences: list[Difference]
    databases: NotRequired[Annotated[list[str], "in a fleet: where the queues differ in this way"]]


class Period(TypedDict):
    """Jobs that are due, or have ended, at similar times."""

    when: Annotated[str, "running, now, later, waiting (for a callback or in a workflow) or ended"]
    jobs: int
    first_at: Annotated[datetime | None, "for later and ended: the earliest time"]
    last_at: Annotated[datetime | None, "for later and ended: the latest time"]


class Times(TypedDict):
    """When the jobs that would change are due, or when they ended."""

    before: list[Period]
    after: Annotated[list[Period], "only the jobs that will still run"]


class FilterCost(TypedDict):
    """The way in which the database evaluates a field of the filter."""

    field: str
    cost: str
    note: str


class PreviewSummary(TypedDict):
    """The fields of a preview that the HTTP API describes."""

    total_matched: Annotated[int, "jobs that match the filter and can be changed"]
    noop: Annotated[int, "matched jobs that already have the requested values"]
    skipped: Annotated[int, "matched jobs that will be skipped; `consequences` has the reasons"]
    unchecked: Annotated[
        int, "jobs that are left out, because the filter can't evaluate their arguments"
    ]
    prefetched: Annotated[
        int, "up to so many more jobs can change, because a hold takes them back from workers"
    ]
    reselected: Annotated[
        int | None, "already cancelled jobs that it selects too; null if not counted in time"
    ]
    descendants: Annotated[
        int | None, "for an erasure or under a policy: other jobs that change with their workflows"
    ]
    sample: Annotated[
        list[_Object], "the first matched jobs, ordered by id; `after` has new values"
    ]
    breakdown: Annotated[
        dict[str, dict[str, int]],
        "all matched jobs by queue, kind, state and priority; at most 100 values of each",
    ]
    moves: Annotated[list[Move], "for jobs that change their queue: how the queues differ"]
    times: Annotated[Times, "when the jobs are due or have ended, before and after the change"]
    ineligible: Annotated[
        dict[str, int] | None,
        "jobs that match but can't be changed, by state. With `uncounted_states`, it is partial, "
        "and null instead of empty",
    ]
    uncounted_states: Annotated[
        list[str], "the states that `ineligible` lacks, because counting them would be slow"
    ]
    unmatched: NotRequired[
        Annotated[Unmatched, "with a list of values or ids: those that select no job, by reason"]
    ]
    estimate: Annotated[Estimate, "how long the operation takes"]
    warnings: Annotated[
        list[str], "what to know before submitting, such as changes that can't be undone"
    ]
    consequences: Annotated[list[Consequence], "the warnings about jobs with ties, with counts"]
    plan_token: Annotated[str | None, "for submit; null where the database role may not submit"]
    plan_expires_at: Annotated[datetime | None, "when the token expires"]


class Preview(PreviewSummary):
    """The jobs that a bulk operation would change if it ran now.

    It has the keys of a `BulkPreview`, except `summary`.
    """

    op_kind: str
    filter: _Object
    spec: _Object
    cost: str
    costs: list[FilterCost]
    requires_allow_all: bool
    undo_of: NotRequired[UUID]
    continues: NotRequired[UUID]
    databases: NotRequired[_Object]
    unreachable: NotRequired[dict[str, str]]


class BulkPreview(Preview):
    """The jobs that a method of `client.bulk` would change. Pass it to `client.bulk.submit`.

    Attributes:
        summary: The preview as plain text. Its first line says what would happen.
        total_matched: The number of jobs that match the filter and are in a suitable state.
        noop: How many of them already have the requested values.
        skipped: How many of them will be skipped. `consequences` has the reasons.
        sample: The first matching jobs by ID, with their new values in `after`.
        breakdown: The job counts by "queue", "kind", "state" and "priority".
        warnings: What to know before submitting, such as that the change can't be undone.
        plan_token: Submit with this token to leave out jobs that arrive later. It is None if your
            database role may not submit operations.
        plan_expires_at: When the token expires.
        estimate: The expected duration, in `duration_s`.
        ineligible: The number of matching jobs that can't be changed, by state, or by reason for an
            undo. With `uncounted_states`, it is partial, and None instead of empty.
        uncounted_states: The states that `ineligible` lacks, because counting them would be slow.
        unchecked: The number of jobs left out because the filter can't evaluate their arguments.
        prefetched: How many more jobs can change at most. Workers have claimed them, and the hold
            takes back those that haven't started.
        reselected: How many already cancelled jobs a cancellation selects too, so that earlier
            undos skip them. For an undo, how many of these decisions it reverses.
        unmatched: For a list of values or IDs, the entries that select no job.
        consequences: The effects on jobs with ties (constraints such as a hold or a key).
        descendants: For an erasure, or under an approval policy: how many other jobs change with
            their workflows. An erasure adds them to its `total_matched` while it runs.
        moves: How the settings of the jobs' old and new queues differ.
        times: When the jobs are due or have ended, before and after the change.
        op_kind: The kind of operation.
        filter: The validated filter.
        spec: The validated parameters of the kind.
        cost: How expensive the filter is for the database.
        costs: The cost of each field of the filter.
        requires_allow_all: Whether submitting needs `allow_all`, because the filter is empty.
        undo_of: For an undo, the ID of the original operation.
        continues: For a continuation, the ID of the earlier operation.
        databases: In a fleet, each database's own preview.
        unreachable: In a fleet, the error of each database that was left out.
    """

    summary: str
