"""Queues: their jobs, rates, limits and pauses."""

from typing import TYPE_CHECKING

from awa.core import lazy

__all__ = [
    "FLOOD_MIN_JOBS",
    "Backlog",
    "Flow",
    "QueueStatus",
    "backlog_query",
    "floods",
    "flow",
    "status",
    "whole_backlog",
]

if TYPE_CHECKING:
    from awa.queues.composition import FLOOD_MIN_JOBS, floods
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
            "awa.queues.composition": ["FLOOD_MIN_JOBS", "floods"],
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
