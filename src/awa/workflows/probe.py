"""Find out whether recorded calls still lie ahead of new ones, or on a path that the code has left.

The replay goes on without starting anything, with placeholders for the results of calls that
haven't ended, and is then thrown away.
"""

from typing import Final

from awa.workflows.branches import waits_in_line
from awa.workflows.errors import Continuing, Stopped
from awa.workflows.replay import Replay

PROBE_MAX_CALLS: Final = 1_000  # more than the journal has


async def probe(replay: Replay) -> None:
    """Stop, unless the function has used all recorded calls that have to precede new ones."""
    if replay.is_probed or not replay.unreached.entries or not replay.unreached.suspects():
        return
    blocked = [branch.path for branch in replay.branches.open if waits_in_line(branch)]
    steps = [step.new_entry() for step in replay.steps]
    replay.before_probe = replay.unreached.remaining(), [*replay.new.values(), *steps]
    root, left = replay.branches.root, len(replay.journal.entries) + PROBE_MAX_CALLS
    events, unstarted = replay.events, replay.steps
    try:
        while left > 0 and replay.unreached.entries and not root.has_ended:
            if not await events.deliver_recorded(iter(unstarted)):
                is_due = not unstarted and events.deliver_due(replay.clock())
                left -= 1 if is_due else events.guess([*(unstarted or events.parked)]) or left
                unstarted.clear()
            await replay.branches.run()
            if replay.outcome is not None or not replay.unreached.suspects():
                break
    except Stopped:
        pass
    is_certain = replay.outcome is None and (
        root.error is None or isinstance(root.error, Continuing)
    )
    replay.error = replay.unreached.error(is_certain=is_certain, blocked=blocked)
    replay.outcome = "probed" if replay.error is None else "stopped"
    raise Stopped
