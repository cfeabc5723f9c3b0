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
    unreached = replay.unreached
    if replay.is_probed or not (unreached.entries or unreached.displacing) or not _may_lack(replay):
        return
    blocked = [branch.path for branch in replay.branches.open if waits_in_line(branch)]
    held = replay.events.held_paths()
    steps = [step.new_entry() for step in replay.steps]
    replay.before_probe = unreached.missed(), [*replay.new.values(), *steps]
    root, left = replay.branches.root, len(replay.journal.entries) + PROBE_MAX_CALLS
    events, unstarted = replay.events, replay.steps
    try:
        while left > 0 and not root.has_ended:
            if not await events.deliver_recorded(iter(unstarted)):
                is_due = not unstarted and await events.deliver_due(replay.clock())
                left -= 1 if is_due else events.guess([*(unstarted or events.parked)]) or left
                unstarted.clear()
            await replay.branches.run()
            if replay.outcome is not None or not _may_lack(replay):
                break
    except Stopped:
        pass
    is_certain = replay.outcome is None and (
        root.error is None or isinstance(root.error, Continuing)
    )
    if not unreached.is_shuffled and replay.stand_in is None:
        replay.error = unreached.error(is_certain=is_certain, blocked=blocked)
        replay.error = replay.error or unreached.patch_error([*blocked, *held])
        replay.is_doubtful = replay.error is not None
    replay.outcome = "probed" if replay.error is None else "stopped"
    raise Stopped


def _may_lack(replay: Replay) -> bool:
    """Return whether a recorded call has yet to be made."""
    unreached = replay.unreached
    if replay.stand_in is not None:
        return bool(unreached.missed())
    return bool(unreached.displacing or unreached.suspects())
