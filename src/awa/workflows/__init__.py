"""Workflows: durable functions whose steps are ordinary jobs."""

from typing import TYPE_CHECKING

from awa.core import lazy

if TYPE_CHECKING:
    from awa.workflows.definition import AWAITS_KEY, PARENT_KEY, Workflow
    from awa.workflows.journal import load_journals
    from awa.workflows.replay import Replay
    from awa.workflows.service import send_signal
else:
    __getattr__, __dir__ = lazy.exports(
        globals(),
        {
            "awa.workflows.definition": ["AWAITS_KEY", "PARENT_KEY", "Workflow"],
            "awa.workflows.journal": ["load_journals"],
            "awa.workflows.replay": ["Replay"],
            "awa.workflows.service": ["send_signal"],
        },
    )

__all__ = [
    "AWAITS_KEY",
    "PARENT_KEY",
    "Replay",
    "Workflow",
    "load_journals",
    "send_signal",
]
