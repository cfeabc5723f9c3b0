"""Hold a replay before it continues without children that have lost a race or timed out.

It only continues when their handlers have ended, so no refund comes before its charge. It usually
stops, which frees its slot. While a step of another branch runs, it waits in place.
"""

import asyncio
from math import inf
from typing import Any, Final, Protocol

from awa.core.job import Job
from awa.core.logs import Log
from awa.core.support.waiting import Backoff
from awa.workflows.journal import Entry
from awa.workflows.replay.branches import Branch
from awa.workflows.replay.events import Events
from awa.workflows.replay.protocols import Host, ReplayState

POLL_FIRST_S: Final = 0.05
POLL_MAX_S: Final = 1.0
LONG_WAIT_S: Final = 5.0

log = Log("awa.worker")


class CancellingReplay(ReplayState, Protocol):
    """A replay that can give up its children."""

    events: Events[Any]
    running: dict[asyncio.Task[None], Any]
    given_up: list[Entry]
    up_to_losers: list[str]
    has_enqueued: bool
    is_probed: bool

    @property
    def branch(self) -> Branch: ...

    def add_round(self) -> None: ...

    async def record_entries(self, host: Host, entries: list[Entry]) -> None: ...


def new_losers(replay: CancellingReplay, *, is_call: bool) -> list[Entry]:
    """Return the entries for the children that the current branch is about to leave behind. A call
    in a `finally` block does so before the race or the timeout around it has ended.
    """
    branch = replay.branch
    entries = list(replay.branch.unhandled)
    if is_call:
        entries += replay.given_up
        while branch.group is not None:
            branch = branch.group.parent
            entries += branch.unhandled
    recorded = replay.journal.entries
    if any(entry.waits_for_children and entry.key in recorded for entry in entries):
        replay.events.note_losers(
            max(recorded[entry.key].id for entry in entries if entry.key in recorded)
        )
    return [entry for entry in entries if entry.waits_for_children and entry.key not in recorded]


def stop_for_losers(replay: CancellingReplay, losers: list[Entry]) -> None:
    """Add the entries that cancel children, and restart the replay if it has effects."""
    if replay.host is None or replay.is_dry_run or replay.has_enqueued:
        return
    # A replay can't stop before its steps end, and one that races this branch may never do so.
    if any(not (step.done() or step.cancelling()) for step in replay.running):
        # With suspects, a probe comes before the next effect, and the next replay gets here again.
        if not replay.host.verifies and (replay.is_probed or not replay.unreached.suspects()):
            for entry in losers:
                replay.add(entry)
            replay.add_round()
            replay.up_to_losers = list(replay.new)
        return
    for entry in losers:
        replay.add(entry)
    if replay.unreached.entries:  # new children may repeat these, and no probe has checked that
        replay.new = {key: new for key, new in replay.new.items() if new.is_kept or not new.jobs}
    replay.stop(None)


async def wait_for_losers(replay: CancellingReplay) -> None:
    """Record the entries that cancel children but no later ones, and wait for these children."""
    host = replay.host
    assert host is not None
    keys = replay.up_to_losers
    await replay.record_entries(host, [replay.new[key] for key in keys if key in replay.new])
    pause = Backoff(POLL_FIRST_S, POLL_MAX_S)
    warn_at_s = replay.clock() + LONG_WAIT_S
    while (await host.load()).stopping_steps:
        if replay.clock() > warn_at_s:
            warn_at_s = inf
            warn_of_long_wait(replay.job)
        await asyncio.sleep(pause.advance())
    if replay.up_to_losers is keys:  # otherwise, more children have lost meanwhile
        replay.up_to_losers = []


def warn_of_long_wait(job: Job[Any]) -> None:
    """Log that a workflow still waits for the children that it has given up."""
    message = (
        "job %d (%s) waits for the handlers of children that it has cancelled; to continue while "
        "they run, use awa.first with wait=False"
    )
    log.warning(message, job.id, job.kind)
