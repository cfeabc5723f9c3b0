"""The row of the table for sequential jobs."""

from typing import Final

from awa.batch.kinds.effects import DELETES, EDITS, MERGES, MOVES, RERUNS, RESTORES, STOPS, TIMES
from awa.batch.request.consequences.cases import CARRIES, ENDED, Case, Row
from awa.core.query.ties import TIES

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
    # Completed successors may have been deleted, so only a key that hasn't passed the job is safe.
    RERUNS | RESTORES: (
        Case(
            "This can run {jobs} out of order: after the later jobs of the same key that have "
            "started, or are next.",
            f"{ENDED} AND $tie"
            f" AND (j.state <> 'completed' AND awa.current_of_key({_KEY}) <= j.id) IS NOT TRUE",
            noun="sequential job",
            hint=_HINT,
        ),
    ),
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
