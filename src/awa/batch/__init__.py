"""Batch operations: durable changes to many jobs that can be paused, resumed and undone."""

from typing import TYPE_CHECKING

from awa.core import lazy

if TYPE_CHECKING:
    from awa.batch.cli.bulk_options import read_repeated
    from awa.batch.cli.preview import outline_lines
    from awa.batch.direct import Bulk, Result
    from awa.batch.kinds import KINDS, Kind
    from awa.batch.kinds.effects import Effect
    from awa.batch.operation import throttle_in_words
    from awa.batch.preview.advice.running_jobs import THREAD_GOES_ON
    from awa.batch.preview.advice.taken_jobs import from_queue as jobs_taken_from_queue
    from awa.batch.preview.advice.taken_jobs import from_rule as jobs_taken_from_rule
    from awa.batch.preview.advice.unpreviewed import of_job as consequences_of_job
    from awa.batch.preview.advice.unpreviewed import of_rule as consequences_of_rule
    from awa.batch.preview.outline import outline as preview_outline
    from awa.batch.preview.preview import preview_jobs as preview_operation
    from awa.batch.request.approval import in_words as approval_in_words
    from awa.batch.request.consequences.change import skipped_by_rules
    from awa.batch.request.plan import ParsedOperation
    from awa.batch.request.queue_limits import check as check_queue_limits
    from awa.batch.request.records.short_ids import complete as complete_id
    from awa.batch.request.trial import in_words as trial_in_words
    from awa.batch.request.wording import headline, reason_in_words, result
    from awa.batch.rows import Consequence, Move, Times
    from awa.batch.run.trial import FLEET
    from awa.batch.service import get as get_operation
    from awa.batch.submit.control import update_gauges
    from awa.batch.submit.drift import PlanDrifted
    from awa.batch.submit.undo import why_not_undoable
else:
    __getattr__, __dir__ = lazy.exports(
        globals(),
        {
            "awa.batch.cli.bulk_options": ["read_repeated"],
            "awa.batch.cli.preview": ["outline_lines"],
            "awa.batch.request.consequences.change": ["skipped_by_rules"],
            "awa.batch.submit.control": ["update_gauges"],
            "awa.batch.direct": ["Bulk", "Result"],
            "awa.batch.request.approval": ["in_words as approval_in_words"],
            "awa.batch.request.trial": ["in_words as trial_in_words"],
            "awa.batch.kinds": ["KINDS", "Kind"],
            "awa.batch.kinds.effects": ["Effect"],
            "awa.batch.operation": ["throttle_in_words"],
            "awa.batch.preview.outline": ["outline as preview_outline"],
            "awa.batch.preview.preview": ["preview_jobs as preview_operation"],
            "awa.batch.preview.advice.running_jobs": ["THREAD_GOES_ON"],
            "awa.batch.preview.advice.taken_jobs": [
                "from_queue as jobs_taken_from_queue",
                "from_rule as jobs_taken_from_rule",
            ],
            "awa.batch.preview.advice.unpreviewed": [
                "of_job as consequences_of_job",
                "of_rule as consequences_of_rule",
            ],
            "awa.batch.request.records.short_ids": ["complete as complete_id"],
            "awa.batch.rows": ["Consequence", "Move", "Times"],
            "awa.batch.run.trial": ["FLEET"],
            "awa.batch.request.plan": ["ParsedOperation"],
            "awa.batch.request.queue_limits": ["check as check_queue_limits"],
            "awa.batch.submit.drift": ["PlanDrifted"],
            "awa.batch.submit.undo": ["why_not_undoable"],
            "awa.batch.service": ["get as get_operation"],
            "awa.batch.request.wording": ["headline", "reason_in_words", "result"],
        },
    )

__all__ = [
    "FLEET",
    "KINDS",
    "THREAD_GOES_ON",
    "Bulk",
    "Consequence",
    "Effect",
    "Kind",
    "Move",
    "ParsedOperation",
    "PlanDrifted",
    "Result",
    "Times",
    "approval_in_words",
    "check_queue_limits",
    "complete_id",
    "consequences_of_job",
    "consequences_of_rule",
    "get_operation",
    "headline",
    "jobs_taken_from_queue",
    "jobs_taken_from_rule",
    "outline_lines",
    "preview_operation",
    "preview_outline",
    "read_repeated",
    "reason_in_words",
    "result",
    "skipped_by_rules",
    "throttle_in_words",
    "trial_in_words",
    "update_gauges",
    "why_not_undoable",
]
