"""What each effect of a change means for each tie of a job: it carries, warns or skips.

A *tie* relates a job to another feature, such as a rule that holds it (`core/query/ties.py`). An
*effect* is what a change does to its jobs (`batch/kinds/effects.py`). `TABLE` has a row for each
tie, whose keys are effects, joined with `|` if they share a cell. A cell lists the cases to warn
about or to skip. `CARRIES` is the empty cell.

A `Case` is a sentence and an SQL condition, and `cases.py` describes its options. In the SQL:

- `j` is the job now, and `n` has its values after the change.
- `k` is the job that a dedupe keeps in place of `j`.
- `$tie` is true if `j` has the row's tie. This is the default condition.
- `$operation` is the ID in the search's term `operation:`, or null.
- `b` and `a` are the rules that match the job before and after the change. `b.holds` is true
  for a hold, and for any other rule that has parked the job.

A case's `hint` and `detail` are SQL too. `hint` is a cheap precondition. `detail` fills `{detail}`
in the sentence, and the case doesn't apply where it is null.

Previews, chunks, rules, changes of a single job and the reference all read this table. Skip only
where a change would be a wrong result, and warn otherwise. After a change, run `make schema
wording`.
"""

from dataclasses import replace
from typing import Final

from awa.batch.kinds.effects import DELETES, EDITS, MERGES, MOVES, RERUNS, RESTORES, STOPS, TIMES
from awa.batch.request.consequences.cases import (
    CARRIES,
    ENDED,
    MOVED,
    WILL_WAIT,
    Case,
    Cell,
    Row,
    Stop,
    irreplaceable,
)
from awa.batch.request.consequences.flows import CUT_REFUSAL, FLOWS
from awa.batch.request.consequences.sequential import OVERTAKEN, SEQUENTIAL
from awa.core.query.ties import TIES, columns_of

_RULES_BEFORE: Final = f"awa.rules_of_job({columns_of('j')})"
_RULES_AFTER: Final = f"awa.rules_of_job({columns_of('n')})"


_RELEASES: Final = "This releases {jobs} that a rule holds"


def _escapes_rule(
    which: str, *, in_rules: bool, has_search: bool = False, text: str = _RELEASES
) -> Case:
    """Return the case of jobs that a rule `b` stops applying to, unless a hold matches afterwards.

    `which` is a condition on `b`. `in_rules` is true if a rule makes the change, not an operation.
    """
    still_applies = "a.rule_id = b.rule_id AND a.value IS NOT DISTINCT FROM b.value"
    return Case(
        text + ": awa rule show {detail}",
        WILL_WAIT,
        detail=f"(SELECT min(b.rule_id::text) FROM {_RULES_BEFORE} b WHERE {which} AND NOT EXISTS"
        f" (SELECT FROM {_RULES_AFTER} a WHERE a.action = 'hold' OR {still_applies}))",
        in_rules=in_rules,
        has_search=has_search,
    )


def _meets_rule(action: str, stops: Stop | None = None) -> Case:
    """Return the case of jobs that a rule with this action begins to apply to."""
    return Case(
        f"After this change, a {action} rule will {action} {{jobs}}: awa rule show {{detail}}",
        WILL_WAIT,
        detail=f"(SELECT min(a.rule_id::text) FROM {_RULES_AFTER} a WHERE a.action = '{action}'"
        f" AND ({ENDED} OR a.rule_id NOT IN (SELECT b.rule_id FROM {_RULES_BEFORE} b)))",
        has_search=False,
        stops=stops,
    )


_STOPPED_BY_RULE: Final = Stop(
    "a rule would cancel jobs after this change",
    f"(SELECT EXISTS (SELECT FROM awa.active_rules r WHERE r.action = 'cancel')) AND NOT {ENDED}",
)
# Looking up the rules of each job is slow, and a move only escapes a hold that reads these fields.
_HOLDS_BY_ROUTE: Final = (
    "FROM awa.active_rules r WHERE r.action = 'hold' AND r.guards_up_to IS NULL"
    " AND r.filter ?| '{queue,queues,priority,text,exclude}'"
)
_MAY_LEAVE_HOLD: Final = (
    f"EXISTS (SELECT {_HOLDS_BY_ROUTE})"
    f" AND EXISTS (SELECT FROM unnest(ARRAY(SELECT r.filter {_HOLDS_BY_ROUTE})) hold"
    " WHERE (coalesce(hold -> 'queue', hold -> 'queues') ? j.queue) IS NOT FALSE"
    " AND (hold ->> 'kind' = j.kind) IS NOT FALSE"
    " AND (hold ->> 'tag' IS NULL OR hold ->> 'tag' = ANY (j.tags)) OFFSET 0)"
)
_STAYS_HELD: Final = Case(
    "This skips {jobs} that it would release from a hold: awa rule show {detail}",
    f"{MOVED} AND EXISTS (SELECT FROM {_RULES_BEFORE} b WHERE b.action = 'hold')"
    f" AND NOT EXISTS (SELECT FROM {_RULES_AFTER} a WHERE a.action = 'hold')",
    skips="held",
    detail=f"(SELECT min(b.rule_id::text) FROM {_RULES_BEFORE} b WHERE b.action = 'hold')",
    hint=_MAY_LEAVE_HOLD,
    if_sets=("queue", "priority"),
    if_named=False,
    in_rules=False,
)
_RULE_CASES: Final[Cell] = (
    _escapes_rule("b.holds", in_rules=False, has_search=True),
    _escapes_rule(
        "b.action = 'limit' AND NOT b.holds",
        in_rules=False,
        text="This takes {jobs} out of a limit that would have applied when they start",
    ),
    # A hold takes precedence over all rules except `cancel`, so no rule can release its jobs.
    _escapes_rule("b.holds AND b.action <> 'hold'", in_rules=True),
    _meets_rule("cancel", _STOPPED_BY_RULE),
    _meets_rule("hold"),
)

# Equal calls with a delay or a relative expiry get times that differ by moments.
_TIME_TOLERANCE: Final = "interval '1 minute'"
_EXPIRY: Final = "awa.expiry_time(j.metadata, j.created_at)"
_NEW_EXPIRY: Final = "awa.expiry_time(j.metadata, n.created_at)"
_EXPIRES_FIRST: Final = f"$tie AND {_NEW_EXPIRY} <= greatest(now(), n.run_at)"
# A spread delays each job by up to `spread_s` seconds after its new time.
_EXPIRES_IN_SPREAD: Final = (
    f"n.spread_s > 0 AND $tie AND {_NEW_EXPIRY} > greatest(now(), n.run_at)"
    f" AND {_NEW_EXPIRY} <= greatest(now(), n.run_at) + make_interval(secs => n.spread_s)"
)
_LOSES_EXPIRY: Final = (
    "$tie AND awa.expiry_of_retry(j.metadata, n.created_at, greatest(now(), n.run_at)"
    " + make_interval(secs => coalesce(n.spread_s, 0))) IS NOT NULL"
)
_STOPPED_BY_EXPIRY: Final = Stop(
    "jobs can expire before their new time",
    f"{TIES['expiring'].sql} AND NOT {ENDED} AND {_EXPIRY} > greatest(now(), j.run_at)",
)
# The worker that cancels an expired job replaces its limit with null.
_HAS_EXPIRED: Final = "j.state = 'cancelled' AND j.metadata -> '_awa_expires' = 'null'"
# Awa's option `expires`, as opposed to Celery's.
_HAS_OWN_EXPIRY: Final = "j.metadata ? '_awa_expires'"

_RUNS_TWICE: Final = Case(
    "This brings back {jobs} whose work was left to another job, so that work may be done twice."
)
# The term `operation:` doesn't name the jobs that somebody else has cancelled since that operation.
_NAMED_UNTIL: Final = (
    "(SELECT max(CASE WHEN awa.kind_is(o.op_kind, 'cancels') THEN 'infinity'"
    " WHEN o.undo_of IS NOT NULL THEN coalesce(o.finalized_at, 'infinity')"
    " ELSE o.submitted_at END) FROM awa.batch_operations o"
    " WHERE $operation IS NOT NULL AND o.id = ANY (awa.operation_chain($operation)))"
)
_IS_KEPT: Final = "j.id <@ (SELECT awa.jobs_kept_by_dedupes())"
_KEPT_ENDS: Final = Case(
    "A dedupe has kept {jobs} to do the work of cancelled duplicates, so that work is lost too.",
    f"NOT {ENDED} AND NOT n.is_replaced AND {_IS_KEPT}",
    hint=_IS_KEPT,
    has_search=False,
)
_IF_STALE: Final = (
    "If a later call has run since, the older arguments will run after the newer ones."
)
_STALE_CALL: Final = Case(
    "This includes {jobs} of debounced calls. " + _IF_STALE, f"{ENDED} AND $tie"
)
_STALE_UNIQUE_CALL: Final = Case(
    "This includes {jobs} whose unique key doesn't cover all arguments. " + _IF_STALE,
    # The flag 2 stands for a key of all arguments, and 32 for a debounce.
    f"{ENDED} AND get_byte((awa.stored_keys(j.id)).unique_key, 1) & (2 | 32) = 0",
)
_KEY_AFTER: Final = (
    "awa.wanted_key(j.id, j.state, j.queue, j.kind, j.args, n.state, n.queue, n.kind, n.args)"
)
# The key goes to a job of this change with a lower id, or another job already holds it.
_CONFLICT: Final = Case(
    "This can't change {jobs} whose unique key another job holds, or will take first. The report "
    "counts each as an error.",
    f"({_KEY_AFTER} IS NOT NULL"
    f" AND (row_number() OVER (PARTITION BY {_KEY_AFTER} ORDER BY j.id) > 1"
    f" OR (SELECT u.job_id FROM awa.unique_keys u WHERE u.key = {_KEY_AFTER}) <> j.id))",
    skips="unique_conflict",
    is_checked_by_kind=True,
    in_rules=False,
    without_field="from_step",
)
# A job that can't be rerun from the step is skipped before its key matters.
_CONFLICT_FROM_STEP: Final = replace(
    _CONFLICT,
    when=f"{_CONFLICT.when} AND {CUT_REFUSAL} IS NULL",
    with_field="from_step",
    without_field=None,
)
_RESHARDED: Final = Case(
    "The new queue has a different number of shards, so newer jobs with the same ordering key may "
    "run before {jobs}.",
    "n.queue <> j.queue AND awa.splits_keys(j.queue, n.queue) AND $tie",
)
_BLOCKS_KEY: Final = Case(
    "Afterwards, {jobs} with a concurrency key can't run, because the queue is paused or has no "
    "worker for the kind. That also blocks other jobs with the same key, in every queue.",
    f"(n.queue <> j.queue OR n.kind <> j.kind) AND {WILL_WAIT} AND $tie"
    " AND NOT awa.queue_can_run(n.queue, n.kind)",
    hint=f"({ENDED} OR {TIES['limited'].hint})",
    if_sets=("queue", "kind"),
)
_EARLIER: Final = Case(
    "This brings forward {jobs} that would otherwise run later than the new time.",
    "$tie AND j.run_at > greatest(now(), n.run_at)",
    if_named=False,
    in_rules=False,
)


def _differs(key: str, name: str) -> Case:
    text = f"The {name} of {{jobs}} differs from that of the job that is kept."
    return Case(
        text, f"(awa.stored_keys(j.id)).{key} IS DISTINCT FROM (awa.stored_keys(k.id)).{key}"
    )


TABLE: Final[dict[str, Row]] = {
    "held": {
        MERGES: (
            Case(
                "For {jobs}, a rule holds the job that is kept, so the work waits for that rule.",
                "NOT $tie AND EXISTS (SELECT FROM awa.waiting_places x,"
                f" awa.rules_of_job({columns_of('x')}) r WHERE x.id = k.id AND r.holds)",
            ),
        ),
        RERUNS | MOVES: (_STAYS_HELD, *_RULE_CASES),
        RESTORES | EDITS | TIMES: _RULE_CASES,
        STOPS | DELETES: CARRIES,
    },
    "later": {
        MERGES: (
            Case(
                "For {jobs}, the job that is kept is due earlier, so nothing will run at the later "
                "time.",
                f"$tie AND j.run_at > k.run_at + {_TIME_TOLERANCE}",
            ),
        ),
        RERUNS: (
            Case(
                "This runs {jobs} early, before the planned time.",
                "$tie AND n.run_at < j.run_at",
            ),
        ),
        TIMES: (
            _EARLIER,
            replace(
                _EARLIER,
                text="This brings forward the next attempt of {jobs}, which is due after the new "
                "time.",
                instead_of_tie="j.state = 'retryable'",
                without="-state:retryable",
            ),
        ),
        STOPS | DELETES | RESTORES | EDITS | MOVES: CARRIES,
    },
    "expiring": {
        MERGES: (
            irreplaceable(
                "those that will expire before they run",
                f"$tie AND {_EXPIRY} <= greatest(now(), j.run_at)",
            ),
            Case(
                "For {jobs}, the job that is kept expires earlier. If it hasn't started by then, "
                "the work is lost.",
                f"awa.expiry_time(k.metadata, k.created_at) + {_TIME_TOLERANCE}"
                f" < coalesce({_EXPIRY}, 'infinity')",
            ),
        ),
        RERUNS: (
            Case(
                "The time in `expires` has passed for {jobs}. Running them again removes that "
                "limit.",
                f"{_EXPIRES_FIRST} AND {_HAS_OWN_EXPIRY} OR $tie AND {_HAS_EXPIRED}",
            ),
            Case(
                "Celery will revoke {jobs} instead of running them, because the time in `expires` "
                "has passed.",
                f"{_EXPIRES_FIRST} AND NOT {_HAS_OWN_EXPIRY}",
            ),
            Case(
                "Because of the spread, {jobs} can be due after the time in `expires`. That "
                "removes the limit.",
                f"{_EXPIRES_IN_SPREAD} AND {_HAS_OWN_EXPIRY}",
            ),
            Case(
                "Because of the spread, {jobs} can be due after the time in `expires`. Celery then "
                "revokes them.",
                f"{_EXPIRES_IN_SPREAD} AND NOT {_HAS_OWN_EXPIRY}",
            ),
            Case(
                "This includes {jobs} that a shutdown has stopped at a checkpoint. If they are due "
                "after the time in `expires`, running them again removes that limit.",
                _LOSES_EXPIRY,
                instead_of_tie=f"{_HAS_OWN_EXPIRY} AND awa.continues_after_shutdown(j.metadata)",
                has_search=False,
            ),
        ),
        RESTORES: (Case("{jobs} will have expired, and won't run.", _EXPIRES_FIRST),),
        TIMES: (
            Case(
                "{jobs} will expire before the new time, and won't run.",
                _EXPIRES_FIRST,
                in_rules=False,
                stops=_STOPPED_BY_EXPIRY,
            ),
            Case(
                "Because of the spread, {jobs} can expire before the new time, and then won't run.",
                _EXPIRES_IN_SPREAD,
                in_rules=False,
                stops=_STOPPED_BY_EXPIRY,
            ),
            Case("{jobs} can expire while held, and then won't run.", in_rules=True),
        ),
        STOPS | DELETES | EDITS | MOVES: CARRIES,
    },
    "labelled": {
        MERGES: (
            Case(
                "This skips {jobs} whose tags, context or metadata differ from those of the job "
                "that is kept, so the work may be another tenant's.",
                "j.has_other_labels",
                skips="labelled",
                is_compared=True,
                if_named=False,
            ),
            Case(
                "The tags, context or metadata of {jobs} differ from those of the job that is "
                "kept, so this may merge the work of different tenants.",
                "j.has_other_labels",
                has_search=False,
                if_named=True,
            ),
        ),
        STOPS | DELETES | RERUNS | RESTORES | EDITS | MOVES | TIMES: CARRIES,
    },
    "checkpointed": {
        EDITS: (
            Case(
                "An earlier attempt has saved a checkpoint in the metadata of {jobs}. It stays, so "
                "the work before the checkpoint isn't repeated with the new values.",
                "(n.has_new_args OR n.kind <> j.kind) AND $tie",
            ),
        ),
        STOPS | MERGES | DELETES | RERUNS | RESTORES | MOVES | TIMES: CARRIES,
    },
    "interrupted": {
        EDITS: (
            Case(
                "A shutdown has interrupted {jobs}, so some work may already be done with the old "
                "values.",
                f"(n.has_new_args OR n.kind <> j.kind) AND NOT {ENDED} AND $tie",
            ),
        ),
        STOPS | MERGES | DELETES | RERUNS | RESTORES | MOVES | TIMES: CARRIES,
    },
    "tick": {
        MERGES: (
            Case(
                "For {jobs}, the job that is kept isn't for the same tick of a schedule. If each "
                "tick has its own work, as in a backfill, that work is lost.",
                "j.metadata -> '_awa_cron' IS DISTINCT FROM k.metadata -> '_awa_cron'",
            ),
        ),
        STOPS | DELETES | RERUNS | RESTORES | EDITS | MOVES | TIMES: CARRIES,
    },
    "debounced": {
        MERGES: (
            Case(
                "This cancels {jobs} of later debounced calls, so older arguments will run last.",
                "j.id > k.id AND $tie",
            ),
        ),
        RERUNS | RESTORES: (_STALE_CALL,),
        EDITS: (
            Case(
                "This includes {jobs} of debounced calls. Their concurrency key keeps a later call "
                "from running beside them or before them.",
                "n.has_new_limit AND $tie",
            ),
            Case(
                "This edits {jobs} of debounced calls. A later call with the same key as before "
                "the edit can replace the edited arguments.",
                f"n.has_new_args AND NOT {ENDED} AND $tie",
            ),
        ),
        TIMES: (
            Case(
                "This postpones {jobs} of debounced calls. A later call with the same key replaces "
                "the new time with its own.",
                "(n.run_at > greatest(now(), j.run_at) OR n.spread_s > 0) AND $tie",
                in_rules=False,
            ),
        ),
        STOPS | DELETES | MOVES: CARRIES,
    },
    # A skipped job counts for its first reason, and chunks test these two before the kind's own.
    "duplicate": {
        RERUNS: (
            Case(
                "This skips {jobs} whose work was left to another job by a dedupe, a later call or "
                "the undo of a rerun.",
                skips="duplicate",
                if_named=False,
            ),
            replace(_RUNS_TWICE, if_named=True),
        ),
        RESTORES: (_RUNS_TWICE,),
        STOPS | DELETES: (_KEPT_ENDS,),
        MERGES | EDITS | MOVES | TIMES: CARRIES,
    },
    "cancelled": {
        RERUNS: (
            Case(
                "This skips {jobs}, which somebody may have stopped on purpose.",
                f"$tie AND (j.finalized_at <= {_NAMED_UNTIL}) IS NOT TRUE",
                skips="was_cancelled",
                noun="cancelled job",
                only="state:cancelled",
                if_named=False,
            ),
        ),
        STOPS | MERGES | DELETES | RESTORES | EDITS | MOVES | TIMES: CARRIES,
    },
    **FLOWS,
    "copy": {
        RERUNS: (
            Case(
                "This includes {jobs} that an earlier rerun has made. If the search also selects "
                "the original of such a copy, the same work runs twice.",
                "$tie AND n.created_at <> j.created_at",  # a retry makes no new job
                if_named=False,
            ),
        ),
        STOPS | MERGES | DELETES | RESTORES | EDITS | MOVES | TIMES: CARRIES,
    },
    # A rerun counts the jobs that it copies again in its own findings.
    "copied": {
        RERUNS: (
            Case(
                "This includes {jobs} that a rerun has copied. Unless the copy was cancelled, the "
                "remaining steps run twice.",
                "j.state <> 'completed' AND $tie",
                noun="workflow",
                hint="j.state <> 'completed' AND j.metadata ? '_awa_workflow'"
                " AND (SELECT awa.has_rerun_from_step())",
                without_field="from_step",
            ),
        ),
        STOPS | MERGES | DELETES | RESTORES | EDITS | MOVES | TIMES: CARRIES,
    },
    "unique": {
        MERGES: (_differs("unique_key", "unique key"),),
        RERUNS | RESTORES: (_CONFLICT, _CONFLICT_FROM_STEP, _STALE_UNIQUE_CALL),
        EDITS | MOVES: (_CONFLICT, _CONFLICT_FROM_STEP),
        STOPS | DELETES | TIMES: CARRIES,
    },
    "limited": {
        MERGES: (_differs("concurrency_key", "concurrency key"),),
        RERUNS | EDITS | MOVES: (_BLOCKS_KEY,),
        STOPS | DELETES | RESTORES | TIMES: CARRIES,
    },
    "sequential": SEQUENTIAL,
    # These jobs are sequential too, and that row has their cases.
    "halting": {STOPS | MERGES | DELETES | RERUNS | RESTORES | EDITS | MOVES | TIMES: CARRIES},
    "overtaken": OVERTAKEN,
    "ordered": {
        RERUNS | MOVES: (_RESHARDED,),
        MERGES: (
            Case(
                "This cancels {jobs} with an ordering key. If other jobs with that key lie between "
                "a duplicate and the job that is kept, their work is done in another order.",
                hint="j.id <@ (SELECT awa.jobs_with_ordering_key())",
            ),
        ),
        STOPS | DELETES | RESTORES | EDITS | TIMES: CARRIES,
    },
}
