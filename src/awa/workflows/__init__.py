"""Workflows: durable functions whose steps are ordinary jobs."""

from typing import TYPE_CHECKING

from awa.core import lazy

if TYPE_CHECKING:
    from awa.workflows.definition import AWAITS_KEY
    from awa.workflows.metrics import health_query, set_gauges
    from awa.workflows.read import add_waits, of_job, parent_of, send_as_operator, waits
else:
    __getattr__, __dir__ = lazy.exports(
        globals(),
        {
            "awa.workflows.definition": ["AWAITS_KEY"],
            "awa.workflows.metrics": ["health_query", "set_gauges"],
            "awa.workflows.read": ["add_waits", "of_job", "parent_of", "send_as_operator", "waits"],
        },
    )

__all__ = [
    "AWAITS_KEY",
    "add_waits",
    "health_query",
    "of_job",
    "parent_of",
    "send_as_operator",
    "set_gauges",
    "waits",
]
