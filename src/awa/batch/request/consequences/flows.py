"""The rows of the table for jobs that are part of a larger piece of work."""

from dataclasses import replace
from typing import Final

from awa.batch.kinds.effects import DELETES, EDITS, MERGES, MOVES, RERUNS, RESTORES, STOPS, TIMES
from awa.batch.request.consequences.cases import (
    CARRIES,
    COMPLETED,
    MOVED,
    WAITING,
    Case,
    Cell,
    Row,
    irreplaceable,
)
from awa.core.query.searching.filter_arguments import bulk_command
from awa.core.query.ties import CANVAS, HAS_OPAQUE_BODY, TIES
from awa.core.units.formatting import exact_span

NAMED_MAX_WORKFLOWS: Final = 50
CUT_REFUSAL: Final = "(SELECT c.refusal FROM awa.cut_journal(j.id, %(from_step)s::text) c)"

_OPAQUE: Final = f"({HAS_OPAQUE_BODY}) IS TRUE"
_HAS_RUN_ERRBACKS: Final = f"""j.state = 'failed' AND strpos({CANVAS}, '"errbacks":') > 0"""
_UNREADABLE: Final = "Awa can't read the Celery messages of {jobs}. If they are part of chains, "
_CHAIN_ENDS: Final[Cell] = (
    Case(
        "This ends the Celery chains of {jobs}, so their later tasks and callbacks won't run.",
        f"{WAITING} AND NOT {_OPAQUE}",
    ),
    Case(_UNREADABLE + "their later tasks won't run.", f"{WAITING} AND {_OPAQUE}"),
)

_CHILDREN: Final = "This includes {jobs} that a workflow has started. "
_JOURNALS: Final = "This includes {jobs} with a journal. "
_CHILD_REFUSED: Final[Cell] = tuple(
    Case(
        f"This skips {{jobs}} whose workflow {why}.",
        f"$tie AND j.state IN ('failed', 'cancelled') AND awa.closed_step_of(j.id) = '{reason}'",
        skips=reason,
        is_checked_by_kind=True,
        hint=TIES["child"].sql,
        without_field="from_step",
    )
    for reason, why in (
        ("workflow_continued", "has gone on after the failure or cancellation"),
        ("workflow_gone", "was deleted"),
    )
)
_COMPENSATED: Final = Case(
    "This skips {jobs} whose awa.on_cancel jobs have been enqueued.",
    "$tie AND j.state = 'cancelled' AND awa.compensated(ARRAY[j.id]) <> '{}'",
    skips="workflow_compensated",
    is_checked_by_kind=True,
    noun="workflow",
)
_CHILDREN_STAY: Final = Case(
    "The children of {jobs} run again in their own queues and with their own priorities, unless "
    "the search selects them too.",
    f"$tie AND j.state IN ('failed', 'cancelled') AND {MOVED}"
    " AND EXISTS (SELECT FROM awa.open_steps(ARRAY[j.id]) s JOIN awa.finished_jobs f"
    " ON f.parent_step = s.step_id AND f.state <> 'completed')",
    noun="workflow",
    hint="j.metadata ? '_awa_workflow'",
    if_sets=("queue", "priority"),
    without_field="from_step",
)


def _retry_of_failed(lines: str) -> str:
    """Return the command that retries workflows by their ids. No other term selects only them."""
    ids = sorted(set(map(int, lines.splitlines())))
    command = bulk_command("retry", {"state": "failed", "ids": ids[:NAMED_MAX_WORKFLOWS]})
    if ids[NAMED_MAX_WORKFLOWS:]:
        return f"For the first {NAMED_MAX_WORKFLOWS} of these workflows: {command}"
    return f"For these workflows: {command}"


_WORKFLOW_STAYS_FAILED: Final = Case(
    "This includes {jobs} whose workflow has failed, and stays failed unless it is retried too. "
    "Retrying a workflow also retries its children. {detail}",
    "$tie AND j.state IN ('failed', 'cancelled') AND awa.closed_step_of(j.id) IS NULL",
    detail="(SELECT w.id::text FROM awa.failed_workflow_of(j.id) w"
    " WHERE NOT EXISTS (SELECT FROM awa.copies_of(w.id))"
    " AND NOT w.id <@ (SELECT ids FROM selected))",
    lists_details=True,
    detail_in_words=_retry_of_failed,
    hint=TIES["child"].sql,
    without_field="from_step",
)
_WORKFLOW_HAS_COPY: Final = Case(
    "This includes {jobs} whose failed workflow a rerun has copied. The copy has its own children, "
    "so their work can run twice.",
    f"{_WORKFLOW_STAYS_FAILED.when}"
    " AND EXISTS (SELECT FROM awa.failed_workflow_of(j.id) w, awa.copies_of(w.id))",
    hint=TIES["child"].sql,
    without_field="from_step",
    unless_excludes="copied",
)
# Whoever leaves out an original doesn't want to repeat its work through its children either.
_SKIPS_CHILDREN_OF_COPIED: Final = replace(
    _WORKFLOW_HAS_COPY,
    text="Because of -is:copied, this skips {jobs} whose failed workflow a rerun has copied.",
    skips="workflow_copied",
    hint=None,  # so that previews count these skips exactly; only children are looked up
    if_excludes="copied",
    unless_excludes=None,
)
_FAILED_WORKFLOW: Final = "j.state = 'failed' AND j.metadata ? '_awa_workflow'"
_ORIGINAL_STAYS_FAILED: Final = Case(
    "This copies {jobs}. The originals stay failed. Don't retry them as well, or their remaining "
    "steps run twice.",
    f"{_FAILED_WORKFLOW} AND {CUT_REFUSAL} IS NULL",
    noun="failed workflow",
    hint=_FAILED_WORKFLOW,
    with_field="from_step",
    has_search=False,
)
_SIGNALS_STAY: Final = replace(
    _ORIGINAL_STAYS_FAILED,
    text="The unreceived signals of {jobs} aren't copied. A copy that needs one waits for it.",
    when=f"EXISTS (SELECT FROM awa.kept_signals(j.id)) AND {_ORIGINAL_STAYS_FAILED.when}",
)


def _below_failed(*, is_retried: bool) -> str:
    """Return the condition for the children whose failed workflows an undo retries, or doesn't."""
    children = f"(SELECT awa.children_of_failed(%(undo_of)s, {str(is_retried).lower()}))"
    return f"$tie AND j.id <@ {children} AND awa.closed_step_of(j.id) IS NULL"


def _not_cut(reason: str, text: str, noun: str = "workflow") -> Case:
    return Case(
        text,
        f"{CUT_REFUSAL} = '{reason}'",
        skips=reason,
        is_checked_by_kind=True,
        noun=noun,
        hint="true",
        with_field="from_step",
        has_search=False,
    )


_CALLBACK_ENDS: Final = Case(
    "For {jobs}, an outside system has been asked to do work and to call back. That work isn't "
    "stopped, and its response has no effect unless the cancellation is undone.",
    WAITING,
)
_HAS_KEPT_RESPONSE: Final = (
    "j.state = 'cancelled' AND EXISTS (SELECT FROM awa.callbacks c WHERE c.job_id = j.id"
    " AND c.attempt = j.attempt AND c.resolution <> 'abandoned' AND c.applied_at IS NULL OFFSET 0)"
)
_ASKS_AGAIN: Final = Case(
    "An outside system has responded to the callback of {jobs} since the cancellation. A new "
    "attempt doesn't get that response, and asks again. An undo of the cancellation applies it.",
    _HAS_KEPT_RESPONSE,
    hint=_HAS_KEPT_RESPONSE,
    has_search=False,
)
_COMPENSATION_ENDS: Final = Case(
    "This includes {jobs} of awa.on_cancel, such as refunds. What the cancelled workflows have "
    "done will not be compensated.",
    needs_consent=True,
)
# Celery's tasks all have this hook, which only reports the failure.
_HAS_ON_FAILED: Final = (
    "j.state = 'failed' AND j.kind IN (SELECT pg_catalog.unnest(r.on_failed) FROM awa.runtimes r)"
    " AND NOT j.metadata ? 'celery'"
)
_FAILURE_HANDLED: Final = Case(
    "The `on_failed` hook of {jobs} may have reacted to the failure already, for example with a "
    "refund.",
    _HAS_ON_FAILED,
    hint=_HAS_ON_FAILED,
    has_search=False,
)

FLOWS: Final[dict[str, Row]] = {
    "chained": {
        STOPS | DELETES: _CHAIN_ENDS,
        MERGES: (irreplaceable("tasks of Celery chains", f"$tie AND NOT {_OPAQUE}"),),
        RERUNS: (
            Case(
                "This also repeats the later tasks and callbacks of the Celery chains of {jobs}.",
                f"{COMPLETED} AND NOT {_OPAQUE}",
                needs_consent=True,
            ),
            Case(
                "The Celery errbacks of {jobs} may have reacted to the failure already, for "
                "example with a refund.",
                _HAS_RUN_ERRBACKS,
                hint=_HAS_RUN_ERRBACKS,
                has_search=False,
            ),
            Case(_UNREADABLE + "their later tasks run again.", f"{COMPLETED} AND {_OPAQUE}"),
        ),
        RESTORES | EDITS | MOVES | TIMES: CARRIES,
    },
    "grouped": {
        STOPS: (Case("Celery groups or chords wait for {jobs}, and won't complete without them."),),
        MERGES: (irreplaceable("members of Celery groups"),),
        DELETES: (
            Case(
                "Celery groups or chords wait for {jobs}, and can never complete without them.",
                "$tie AND j.state <> 'completed'",
            ),
        ),
        RERUNS: (
            Case(
                "This includes {jobs} of Celery groups or chords, which have counted the first "
                "result and don't wait for another.",
                COMPLETED,
            ),
        ),
        RESTORES | EDITS | MOVES | TIMES: CARRIES,
    },
    "child": {
        STOPS: (
            Case(
                _CHILDREN + "A cancelled child fails its step at once, or when its handler ends.",
                "$tie AND n.state = 'cancelled' AND awa.workflow_undo_s() = 0",
            ),
            Case(
                _CHILDREN + "A cancelled child counts as waiting for {detail}, so that you can "
                "undo this. After that, its step fails.",
                "$tie AND n.state = 'cancelled'",
                detail="(SELECT nullif(awa.workflow_undo_s(), 0)::text)",
                detail_in_words=lambda seconds: exact_span(float(seconds)),
            ),
            Case(
                _CHILDREN + "A child that goes back to failed fails its step at once.",
                "$tie AND n.state = 'failed'",
            ),
        ),
        MERGES: (irreplaceable("children of workflows"),),
        DELETES: (
            Case(
                _CHILDREN + "Their failures become final, and reach the workflows at once.",
                "$tie AND j.state <> 'completed'",
            ),
            Case(_CHILDREN + "A workflow fails if it still needs an erased result.", COMPLETED),
        ),
        RERUNS: (
            *_CHILD_REFUSED,
            Case(
                _CHILDREN
                + "A child of a cancelled workflow is skipped, unless that is retried too.",
                "$tie AND j.state <> 'completed'"
                " AND awa.closed_step_of(j.id) = 'workflow_cancelled'",
                hint=TIES["child"].sql,
                without_field="from_step",
            ),
            _WORKFLOW_STAYS_FAILED,
            _WORKFLOW_HAS_COPY,
            _SKIPS_CHILDREN_OF_COPIED,
            Case(
                _CHILDREN + "Their copies belong to no workflow.",
                COMPLETED,
                without_field="from_step",
            ),
            _not_cut(
                "workflow_child",
                "This skips {jobs} that a workflow has started. Rerun that workflow instead.",
            ),
        ),
        RESTORES: (
            *_CHILD_REFUSED,
            Case(
                "This skips {jobs} whose workflow stays cancelled.",
                "$tie AND j.state = 'cancelled' AND awa.closed_step_of(j.id) = 'workflow_cancelled'"
                " AND awa.workflow_stays_cancelled(j.id, %(undo_of)s, %(among)s::int8multirange)",
                skips="workflow_cancelled",
                is_checked_by_kind=True,
                hint=TIES["child"].sql,
            ),
            Case(
                "This skips {jobs} whose workflow has failed for another reason too. Retrying a "
                "workflow also retries its children.",
                _below_failed(is_retried=False),
                skips="workflow_failed",
                is_checked_by_kind=True,
                hint=TIES["child"].sql,
            ),
            Case(
                "This also retries the workflows that the cancellation of {jobs} has failed. Their "
                "`on_failed` hooks may have run already.",
                _below_failed(is_retried=True),
                hint=TIES["child"].sql,
            ),
        ),
        EDITS: (
            Case(
                _CHILDREN + "A workflow knows its steps by their old kind, so keep that in the "
                "task's `aliases`.",
                "$tie AND n.kind <> j.kind",
            ),
        ),
        MOVES | TIMES: CARRIES,
    },
    "started": {
        STOPS: (Case(_JOURNALS + "The remaining steps won't run.", noun="workflow"),),
        MERGES: (irreplaceable("workflows that have begun their work"),),
        DELETES: (Case(_JOURNALS + "The journals are deleted, too.", noun="workflow"),),
        RERUNS: (
            _COMPENSATED,
            _CHILDREN_STAY,
            Case(
                _JOURNALS + "Each copy has a new journal, and runs all steps again.",
                COMPLETED,
                noun="workflow",
                without_field="from_step",
            ),
            _not_cut("step_not_found", "This skips {jobs} without that step.", noun="job"),
            _not_cut("children_open", "This skips {jobs} whose children haven't all ended."),
            _not_cut(
                "step_overlaps",
                "This skips {jobs} whose journal doesn't say whether a timeout or another branch "
                "had ended before that step.",
            ),
            _not_cut(
                "failure_caught",
                "This skips {jobs} that caught a failure and went on. A copy could keep a step, "
                "such as a charge, that the original has compensated.",
                noun="failed workflow",
            ),
            _ORIGINAL_STAYS_FAILED,
            _SIGNALS_STAY,
        ),
        RESTORES: (_COMPENSATED,),
        EDITS: (
            Case(
                "This skips {jobs} not known as a workflow. A workflow that was enqueued without "
                "its Python task is known after its first attempt.",
                instead_of_tie="(j.metadata ? '_awa_workflow') IS NOT TRUE",
                skips="not_a_workflow",
                with_field="signal",
                has_search=False,
                in_rules=False,
            ),
            Case(
                "This skips {jobs} with a journal.",
                "$tie AND n.has_new_args AND NOT n.keeps_journal",
                skips="workflow_started",
                is_checked_by_kind=True,
                noun="workflow",
            ),
            Case(
                _JOURNALS + "The new kind continues from that journal, so it must be the same "
                "workflow.",
                "$tie AND n.kind <> j.kind",
                noun="workflow",
            ),
        ),
        TIMES: (
            Case(
                "This skips {jobs} waiting for a step, a signal or a timer.",
                "j.state = 'scheduled' AND jsonb_typeof(j.metadata -> '_awa_awaits') = 'object'",
                skips="workflow_waiting",
                is_checked_by_kind=True,
                noun="workflow",
                in_rules=False,
            ),
        ),
        MOVES: CARRIES,
    },
    "callback": {
        STOPS | DELETES: (_CALLBACK_ENDS,),
        MERGES: (
            irreplaceable(
                "those that continue after a callback", "$tie AND j.state <> 'waiting_external'"
            ),
        ),
        RERUNS: (_ASKS_AGAIN,),
        RESTORES | EDITS | MOVES | TIMES: CARRIES,
    },
    "compensation": {
        STOPS: (
            replace(_COMPENSATION_ENDS, in_rules=False, if_named=False),
            replace(_COMPENSATION_ENDS, if_named=True, needs_consent=False),
            # A rule also meets the jobs that its own cancellations enqueue, after its preview.
            Case(
                "The rule spares {jobs} of awa.on_cancel, such as refunds, and all later ones.",
                skips="compensation",
                in_rules=True,
                if_named=False,
            ),
        ),
        MERGES: (irreplaceable("jobs of awa.on_cancel"),),
        DELETES: (replace(_COMPENSATION_ENDS, when="$tie AND j.state <> 'completed'"),),
        RERUNS: (_FAILURE_HANDLED,),
        RESTORES | EDITS | MOVES | TIMES: CARRIES,
    },
}
