"""The rows of the table about the order of a concurrency key's jobs."""

from dataclasses import replace
from typing import Final

from awa.batch.kinds.effects import DELETES, EDITS, MERGES, MOVES, RERUNS, RESTORES, STOPS, TIMES
from awa.batch.request.consequences.cases import CARRIES, ENDED, Case, Row
from awa.core.query.ties import ALL_JOBS, FAILED_WITH_LIMIT_ONE, TIES

_HINT: Final = TIES["sequential"].sql
# Most jobs of a long line are deferred, and the subquery is faster than the function.
_KEY: Final = (
    "coalesce((SELECT d.concurrency_key FROM awa.deferred_jobs d WHERE d.job_id = j.id),"
    " (awa.stored_keys(j.id)).concurrency_key)"
)
_OF_KEY: Final = f"OVER (PARTITION BY {_KEY})"
_WILL_HALT: Final = "n.state = 'failed' AND j.metadata -> '_awa_sequential' = 'true'"
_LEAVES: Final = f"n.state IN ('failed', 'cancelled', 'gone') AND NOT ({_WILL_HALT})"

_OTHER_KEY: Final = (
    "CASE WHEN n.has_new_args"
    f" THEN nullif(awa.edited_key({_KEY}, j.kind, j.args, n.args), {_KEY}) END"
)
_EXPIRES: Final = (
    "j.metadata ? '_awa_expires'"
    " AND awa.expiry_time(j.metadata, n.created_at) <= greatest(now(), n.run_at)"
)


def _gap(leaves: str, does: str, *, in_rules: bool | None = None) -> Case:
    """Return the case of jobs that leave their line. One job of each key counts those behind."""
    leaving = f"FILTER (WHERE {_HINT} AND {leaves}) {_OF_KEY}"
    return Case(
        f"This {does}, so {{jobs}} with the same key will run without them.",
        f"j.id = min(j.id) {leaving}",
        detail=f"awa.released_by({_KEY}, array_agg(j.id) {leaving})::text",
        counts_others=True,
        noun="later job",
        hint=_HINT,
        has_search=False,
        in_rules=in_rules,
    )


_REMOVES: Final = _gap(_LEAVES, "removes sequential jobs")
# Completed successors may have been deleted, so only a key that hasn't passed the job is safe.
_OUT_OF_ORDER: Final = Case(
    "This can run {jobs} out of order: after the later jobs of the same key that have started, or "
    "are next.",
    f"{ENDED} AND $tie"
    f" AND (j.state <> 'completed' AND awa.current_of_key({_KEY}) <= j.id) IS NOT TRUE",
    noun="sequential job",
    hint=_HINT,
)
_OVERTAKEN: Final = TIES["overtaken"]
_HAS_OVERTAKEN_WORKFLOW: Final = (
    f"({TIES['child'].sql} AND j.id <@ (SELECT awa.overtaken_descendants({ALL_JOBS})))"
)
_BEFORE_HORIZON: Final = (
    "CASE WHEN j.state = 'failed'"
    " THEN least((j.errors -> 0 ->> 'at')::timestamptz, j.finalized_at)"
    " <= (SELECT h.deleted_upto FROM awa.retention_horizon h) END"
)

SEQUENTIAL: Final[Row] = {
    STOPS: (
        _REMOVES,
        Case(
            "This fails {jobs}, which halts the later jobs with the same key.",
            _WILL_HALT,
            noun="sequential job",
        ),
    ),
    DELETES: (_REMOVES,),
    MERGES: (
        Case(
            "This cancels {jobs}. The job that is kept has another place in the order.",
            noun="sequential job",
        ),
    ),
    RERUNS: (
        replace(_OUT_OF_ORDER, when=f"j.state <> 'failed' AND {_OUT_OF_ORDER.when}"),
        Case(
            "This runs {jobs} out of order: after a later job of the same key that is next.",
            f"j.state = 'failed' AND $tie AND awa.current_of_key({_KEY}) > j.id"
            f" AND NOT {_OVERTAKEN.sql}",
            noun="sequential job",
            hint=_HINT,
        ),
    ),
    RESTORES: (_OUT_OF_ORDER,),
    EDITS: (
        _gap(f"{_OTHER_KEY} IS NOT NULL", "gives sequential jobs another key"),
        Case(
            "This moves {jobs} to a key that has other jobs. There the id decides the place, so a "
            "moved job can run before failed or waiting jobs.",
            f"$tie AND awa.current_of_key({_OTHER_KEY}) IS NOT NULL",
            noun="sequential job",
            hint=_HINT,
        ),
        Case(
            "This includes {jobs}. Such jobs run one at a time with any limit. If they lose their "
            "key, later jobs run without them, in no order.",
            "n.has_new_limit AND $tie",
            noun="sequential job",
        ),
    ),
    TIMES: (
        _gap(_EXPIRES, "lets sequential jobs expire", in_rules=False),
        Case(
            "This postpones {jobs}, and so all later jobs with the same key.",
            "(n.run_at > greatest(now(), j.run_at) OR n.spread_s > 0) AND $tie",
            noun="sequential job",
            in_rules=False,
        ),
    ),
    MOVES: CARRIES,
}

OVERTAKEN: Final[Row] = {
    RERUNS: (
        Case(
            "This skips {jobs} that a later job of the same kind and key has overtaken.",
            f"{_HINT} AND $tie",
            skips="overtaken",
            noun="sequential job",
            hint=f"({_HINT} AND {_OVERTAKEN.hint})",
            if_named=False,
        ),
        Case(
            "This skips {jobs} of sequential workflows that a later one has overtaken.",
            _HAS_OVERTAKEN_WORKFLOW,
            skips="overtaken",
            noun="descendant",
            hint=_HAS_OVERTAKEN_WORKFLOW,
            has_search=False,
            if_named=False,
            without_field="from_step",
        ),
        Case(
            "This includes {jobs} that a later job of the same kind and concurrency key has "
            "overtaken. If their order matters, older work will replace newer work."
        ),
        Case(
            "It is unknown whether a later job has overtaken {jobs} with a concurrency key, "
            "because retention has deleted jobs that completed after the failure.",
            f"{_BEFORE_HORIZON} AND {FAILED_WITH_LIMIT_ONE}"
            f" AND {TIES['halting'].sql} IS NOT TRUE AND NOT $tie",
            hint=_BEFORE_HORIZON,
            has_search=False,
        ),
    ),
    STOPS | MERGES | DELETES | RESTORES | EDITS | MOVES | TIMES: CARRIES,
}
