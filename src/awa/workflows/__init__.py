"""Workflows: durable functions whose steps are ordinary jobs."""

from typing import TYPE_CHECKING

from awa.core import lazy

if TYPE_CHECKING:
    from awa.workflows.blockers import AwaitedSignal, awaited_signal, blocker
    from awa.workflows.definition import AWAITS_KEY
    from awa.workflows.hidden import hidden_steps
    from awa.workflows.metrics import health_query, set_gauges
    from awa.workflows.read import (
        PAGE_STEPS,
        Step,
        WorkflowDetail,
        add_waits,
        get,
        of_job,
        parent_of,
        waits,
    )
    from awa.workflows.retries import DEAD_LETTERS_MAX_JOBS, dead_letters_of, why_no_retry
    from awa.workflows.signals import (
        latest_step,
        refuse_second_answer,
        remove_signal,
        send_as_operator,
    )
else:
    __getattr__, __dir__ = lazy.exports(
        globals(),
        {
            "awa.workflows.blockers": ["AwaitedSignal", "awaited_signal", "blocker"],
            "awa.workflows.definition": ["AWAITS_KEY"],
            "awa.workflows.hidden": ["hidden_steps"],
            "awa.workflows.metrics": ["health_query", "set_gauges"],
            "awa.workflows.read": [
                "PAGE_STEPS",
                "Step",
                "WorkflowDetail",
                "add_waits",
                "get",
                "of_job",
                "parent_of",
                "waits",
            ],
            "awa.workflows.retries": ["DEAD_LETTERS_MAX_JOBS", "dead_letters_of", "why_no_retry"],
            "awa.workflows.signals": [
                "latest_step",
                "refuse_second_answer",
                "remove_signal",
                "send_as_operator",
            ],
        },
    )

__all__ = [
    "AWAITS_KEY",
    "DEAD_LETTERS_MAX_JOBS",
    "PAGE_STEPS",
    "AwaitedSignal",
    "Step",
    "WorkflowDetail",
    "add_waits",
    "awaited_signal",
    "blocker",
    "dead_letters_of",
    "get",
    "health_query",
    "hidden_steps",
    "latest_step",
    "of_job",
    "parent_of",
    "refuse_second_answer",
    "remove_signal",
    "send_as_operator",
    "set_gauges",
    "waits",
    "why_no_retry",
]
