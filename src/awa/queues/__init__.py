"""Queues: their jobs, rates, limits and pauses."""

from typing import TYPE_CHECKING

from awa.core import lazy

__all__ = [
    "Backlog",
    "Flow",
    "QueueStatus",
    "backlog_query",
    "dominating_tag",
    "flow",
    "status",
    "whole_backlog",
]

if TYPE_CHECKING:
    from awa.queues.composition import dominating_tag
    from awa.queues.read import (
        Backlog,
        Flow,
        QueueStatus,
        backlog_query,
        flow,
        status,
        whole_backlog,
    )
else:
    __getattr__, __dir__ = lazy.exports(
        globals(),
        {
            "awa.queues.composition": ["dominating_tag"],
            "awa.queues.read": [
                "Backlog",
                "Flow",
                "QueueStatus",
                "backlog_query",
                "flow",
                "status",
                "whole_backlog",
            ],
        },
    )
