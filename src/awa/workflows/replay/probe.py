"""Find out whether recorded calls still lie ahead of new ones, or on a path that the code has left.

The probe is a dry run: the replay continues without starting anything, and is then discarded. It
only skips calls whose result the code ignores, so the code never sees a made-up result.
"""

import re
from contextlib import suppress
from typing import Final

from awa.workflows.errors import Continuing, Stopped, WorkflowChanged
from awa.workflows.journal import MARKERS
from awa.workflows.replay.branches import Branch, waits_in_line
from awa.workflows.replay.state import Replay
from awa.workflows.replay.unreached import Unreached, name_of

PROBE_MAX_CALLS: Final = 1_000  # more than the journal has
PATCH_NAME_MAX_CHARS: Final = 60

_CALLS: Final = ("step", "children", "sleep", "receive")


async def probe(replay: Replay) -> None:
    """Stop before new calls start, unless the function has made all recorded calls."""
    unreached = replay.unreached
    replay.is_rerun = False
    if (refusal := refusal_of_new_calls(replay)) is not None:
        replay.stop(refusal)
    if replay.is_probed or not _may_lack(unreached):
        return
    replay.is_dry_run = True
    # If later calls have overtaken one that the code no longer names, no more code has to run.
    error = unreached.error([key for key in unreached.overtaken() if not replay.names_call(key)])
    if error is None:
        with suppress(Stopped):
            await _run_ahead(replay)
        end = replay.branches.root.error
        if unreached.is_shuffled:
            raise Stopped
        if replay.outcome is None and (end is None or isinstance(end, Continuing)):
            error = unreached.error(unreached.suspects())
        else:
            error = evident_error(replay)
    replay.outcome = "probed" if error is None else "stopped"
    replay.error = error
    raise Stopped


def new_calls(replay: Replay) -> list[str]:
    """Return the keys of the calls that are about to start."""
    new = [*replay.new.values(), *(step.new_entry() for step in replay.steps)]
    return [entry.key for entry in new if entry.type in _CALLS and entry.function not in MARKERS]


def refusal_of_new_calls(replay: Replay) -> WorkflowChanged | None:
    """Return the error for a call that `new_calls="stop"` keeps from starting.

    Calls behind a new `awa.patched` need no exception: with recorded calls ahead, it is false.
    """
    if replay.workflow.new_calls == "run" or not replay.unreached.entries:
        return None
    new = new_calls(replay)
    # A branch without a new call waits for its turn, such as behind a retried step.
    paths = {branch.path for branch in replay.branches.open}
    waiting = tuple(path for path in paths if not any(key.startswith(path) for key in new))
    ahead = [key for key in replay.unreached.at_risk() if not key.startswith(waiting)]
    if not (new and ahead):
        return None
    old = replay.unreached.first_at_risk(ahead)
    return evident_error(replay) or WorkflowChanged.at(
        new[0],
        f'is new and may replace the recorded step {old}, so new_calls="stop" refuses it',
        hint=f"{patch_hint(new[0])}; if the recorded call was removed, pass "
        f"removed=[{name_of(old)!r}] to @client.workflow",
    )


def patch_hint(key: str) -> str:
    """Return the advice that keeps open workflows away from a new call."""
    call = key.rpartition("/")[2].removesuffix("#1")
    name = re.sub(r"\W+", "-", f"add-{call}", flags=re.ASCII)[:PATCH_NAME_MAX_CHARS].strip("-")
    return (
        f'put the change under `if await awa.patched("{name}"):`, and keep the code that it '
        "replaces under `else:`"
    )


def evident_error(replay: Replay) -> WorkflowChanged | None:
    """Return the error for a recorded call that the function misses, whatever it does next."""
    unreached = replay.unreached
    branches = replay.branches.open
    # These branches haven't had their turn.
    waiting = (
        *(branch.path for branch in branches if waits_in_line(branch)),
        *replay.events.held_paths(),
    )
    replaced = {key for key in unreached.replaced() if not key.startswith(waiting)}
    queued = tuple(branch.path for branch in branches if _is_queued(branch))
    keys = [key for key in unreached.suspects() if not key.startswith(queued)]
    return unreached.error([key for key in keys if key in replaced or not replay.names_call(key)])


def _is_queued(branch: Branch) -> bool:
    """Return whether a coroutine is beyond the limit of its gather."""
    group = branch.group
    if group is None or not group.queued:
        return False
    return not branch.has_begun and branch.path != group.parent.path


async def _run_ahead(replay: Replay) -> None:
    root = replay.branches.root
    budget = len(replay.journal.entries) + PROBE_MAX_CALLS
    events = replay.events
    unstarted = replay.steps
    while budget > 0 and not (root.has_ended or replay.outcome) and _may_lack(replay.unreached):
        if not await events.deliver_recorded(iter(unstarted)):
            is_due = not unstarted and await events.deliver_due(replay.clock())
            budget -= 1 if is_due else events.skip([*(unstarted or events.parked)]) or budget
            unstarted.clear()
        await replay.branches.run()


def _may_lack(unreached: Unreached) -> bool:
    """Return whether a recorded call has yet to be made."""
    return bool(unreached.displacing or unreached.suspects())
