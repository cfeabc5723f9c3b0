"""All that the worker uses of `awa.workflows`. Each name is imported at its first use.

Import the small ones by name. Reach the others through this module where they are needed, so that a
worker without workflows never loads the replay.
"""

from typing import TYPE_CHECKING

from awa.core import lazy

if TYPE_CHECKING:
    from awa.workflows.calls.threads import CURRENT_STEP, watched
    from awa.workflows.definition import AWAITS_KEY, PARENT_KEY
    from awa.workflows.errors import WaitFailed
    from awa.workflows.journal import Entry
    from awa.workflows.running.attempt import run_workflow
    from awa.workflows.running.continuation import Continued, ResultClasses
    from awa.workflows.running.store import DatabaseStore, Owner, RunnableStep, Store
    from awa.workflows.running.worker_store import WorkerStore
    from awa.workflows.service import (
        advance,
        cancel_unwanted,
        cancelled,
        losers,
        note_handlers_ended,
    )
    from awa.workflows.values.job_results import notes_of_change
else:
    __getattr__, __dir__ = lazy.exports(
        globals(),
        {
            "awa.workflows.calls.threads": ["CURRENT_STEP", "watched"],
            "awa.workflows.definition": ["AWAITS_KEY", "PARENT_KEY"],
            "awa.workflows.errors": ["WaitFailed"],
            "awa.workflows.journal": ["Entry"],
            "awa.workflows.running.attempt": ["run_workflow"],
            "awa.workflows.running.continuation": ["Continued", "ResultClasses"],
            "awa.workflows.running.store": ["DatabaseStore", "Owner", "RunnableStep", "Store"],
            "awa.workflows.running.worker_store": ["WorkerStore"],
            "awa.workflows.service": [
                "advance",
                "cancel_unwanted",
                "cancelled",
                "losers",
                "note_handlers_ended",
            ],
            "awa.workflows.values.job_results": ["notes_of_change"],
        },
    )

__all__ = [
    "AWAITS_KEY",
    "CURRENT_STEP",
    "PARENT_KEY",
    "Continued",
    "DatabaseStore",
    "Entry",
    "Owner",
    "ResultClasses",
    "RunnableStep",
    "Store",
    "WaitFailed",
    "WorkerStore",
    "advance",
    "cancel_unwanted",
    "cancelled",
    "losers",
    "note_handlers_ended",
    "notes_of_change",
    "run_workflow",
    "watched",
]
