"""Workflows: durable functions whose steps are ordinary jobs."""

from typing import TYPE_CHECKING

from awa.core import lazy

if TYPE_CHECKING:
    from awa.workflows.definition import AWAITS_KEY, PARENT_KEY, Workflow
    from awa.workflows.journal import load_journals
    from awa.workflows.metrics import health_query, set_gauges
    from awa.workflows.read import add_waits, of_job, parent_of, send_as_operator, waits
    from awa.workflows.replay import Replay
    from awa.workflows.service import send_signal
else:
    __getattr__, __dir__ = lazy.exports(
        globals(),
        {
            "awa.workflows.definition": ["AWAITS_KEY", "PARENT_KEY", "Workflow"],
            "awa.workflows.journal": ["load_journals"],
            "awa.workflows.metrics": ["health_query", "set_gauges"],
            "awa.workflows.read": ["add_waits", "of_job", "parent_of", "send_as_operator", "waits"],
            "awa.workflows.replay": ["Replay"],
            "awa.workflows.service": ["send_signal"],
        },
    )

__all__ = [
    "AWAITS_KEY",
    "PARENT_KEY",
    "Replay",
    "Workflow",
    "add_waits",
    "health_query",
    "load_journals",
    "of_job",
    "parent_of",
    "send_as_operator",
    "send_signal",
    "set_gauges",
    "waits",
]
