"""Queues: their jobs, rates, limits and pauses."""

from typing import TYPE_CHECKING

from awa.core import lazy

__all__ = [
    "STOPPING",
    "Backlog",
    "Outlook",
    "Place",
    "QueueStatus",
    "about_obstacle",
    "backlog_query",
    "floods",
    "in_line",
    "needs_slots",
    "outlooks",
    "status",
    "summary",
    "whole_backlog",
]

if TYPE_CHECKING:
    from awa.queues.backlog import Backlog, backlog_query, whole_backlog
    from awa.queues.composition import floods
    from awa.queues.outlook import STOPPING, Outlook, Place, in_line, needs_slots, outlooks
    from awa.queues.outlook_words import about_obstacle, summary
    from awa.queues.read import QueueStatus, status
else:
    __getattr__, __dir__ = lazy.exports(
        globals(),
        {
            "awa.queues.backlog": ["Backlog", "backlog_query", "whole_backlog"],
            "awa.queues.composition": ["floods"],
            "awa.queues.outlook": [
                "STOPPING",
                "Outlook",
                "Place",
                "in_line",
                "needs_slots",
                "outlooks",
            ],
            "awa.queues.outlook_words": ["about_obstacle", "summary"],
            "awa.queues.read": ["QueueStatus", "status"],
        },
    )
