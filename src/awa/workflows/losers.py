"""Stop a replay before it goes on without children that have lost a race or timed out.

The next replay only begins when their handlers have ended, so no refund comes before its charge.
"""

from __future__ import annotations

from typing import Any, TypeAlias

from awa.workflows.journal import Entry

Replay: TypeAlias = Any  # which is built on this module


def new_losers(replay: Replay, *, is_call: bool) -> list[Entry]:
    """Return the entries for the children that the current branch is about to leave behind. A call
    in a `finally` block does so before the race or the timeout around it has ended.
    """
    branch, entries = replay.branch, list(replay.branch.unhandled)
    if is_call:
        entries += replay.given_up
        while branch.group is not None:
            branch = branch.group.parent
            entries += branch.unhandled
    known = replay.journal.entries
    return [entry for entry in entries if entry.cancels_children and entry.key not in known]


def stop_for_losers(replay: Replay, losers: list[Entry]) -> None:
    """Add the entries that cancel children, and restart the replay if it has effects."""
    if replay.host is None or replay.before_probe is not None or replay.has_enqueued:
        return
    # A replay can't stop before its steps end, and one that races this branch may never do so.
    if any(not (step.done() or step.cancelling()) for step in replay.running):
        return
    for entry in losers:
        replay.add(entry)
    if replay.unreached.entries:  # new children may repeat these, and no probe has checked that
        replay.new = {key: new for key, new in replay.new.items() if new.is_kept or not new.jobs}
    replay.stop(None)
