"""The outlook of a queue as sentences for the terminal."""

from collections.abc import Iterator
from typing import Final

from awa.core.units.estimates import roughly
from awa.core.units.formatting import counted, quantity
from awa.queues.outlook import Obstacle, Outlook, Reason

NAMES_MAX: Final = 3

_OBSTACLES: Final[dict[Obstacle | Reason | None, str]] = {
    "paused": "is paused",
    "no_worker": "won't get shorter until a worker serves it",
    "paused_release": "has only workers whose release is paused",
    "max_running": "has reached its limit of running jobs",
    "rate": "has reached its rate limit",
    "shared_slots": "waits for slots that it shares with other queues",
    "busy": "has no free slot, and no recent ends of jobs are recorded",
    "held": "has jobs that start when a rule lets them",
    "unknown_kind": "has jobs of kinds that none of its workers knows",
    "blocked": "has jobs waiting behind failed sequential jobs or hanging handlers",
    "leaving": "has jobs that a rule will cancel or move",
}
_TRENDS: Final = {
    "empty": "has no jobs that could start",
    "failing": "is not shrinking, because most attempts fail",
    "unknown": "has no known rate, because only a maintenance leader measures rates",
}
_REASONS: Final[dict[Reason, str]] = {
    "held": "held by a rule or an operation",
    "unknown_kind": "of kinds that none of its workers knows",
    "blocked": "behind failed sequential jobs or hanging handlers",
    "leaving": "that a rule will cancel or move",
    "fair": "of a flood that a fair rule lets others pass",
    "concurrency_key": "waiting for a concurrency key",
}


def summary(queue: Outlook) -> str:
    """Describe where a queue's backlog is heading: "will be empty in about 4 min"."""
    staying = queue["not_runnable"]
    apart = f", apart from {counted(staying, 'job')} held back" if staying.jobs else ""
    if queue["empty_in_s"]:
        return f"will be empty in {roughly(queue['empty_in_s'])}{apart}"
    if queue["worked_off_in_s"]:
        length = roughly(queue["worked_off_in_s"])
        return f"is {queue['trend']}; without new jobs, it would be empty in {length}{apart}"
    obstacle = queue["obstacle"]
    if obstacle != "paused" and not queue["runnable"].jobs and not staying.jobs:
        return _TRENDS["failing" if queue["trend"] == "failing" else "empty"]
    no_starts = "has no estimate, because no recent starts are recorded yet"
    return _OBSTACLES.get(obstacle) or _TRENDS.get(queue["trend"], no_starts)


def about_obstacle(name: str, queue: Outlook) -> str | None:
    """Return what holds back all jobs of a queue, if anything does."""
    match queue["obstacle"]:
        case None:
            return None
        case "no_worker":
            return f"No worker serves the queue {name}."
        case "shared_slots":
            return f"The queue {name} {_OBSTACLES['shared_slots']}. {_sharing(queue)}"
        case obstacle:
            return f"The queue {name} {_OBSTACLES[obstacle]}."


def details(queue: Outlook) -> Iterator[str]:
    """Describe the slots of a queue, the jobs that others pass, and the wait of a new job."""
    slots = f"It has {quantity(queue['slots'], 'slot')} on {quantity(queue['workers'], 'worker')}"
    if not queue["workers"]:
        yield "No worker serves it."
    elif queue["shared_slots"]:
        shared = f"{queue['shared_slots']:,} shared with other queues, {queue['free_slots']:,} free"
        yield f"{slots} ({shared}). {_sharing(queue)}".rstrip()
    else:
        yield f"{slots}."
    if passed := [f"{jobs.words()} {_REASONS[why]}" for why, jobs in queue["passed"].items()]:
        yield f"Jobs that others pass: {', '.join(passed)}."
    if kinds := [row["kind"] for row in queue["passed_kinds"]]:
        yield f"Unknown kinds: {_some(kinds)}."
    if queue["starts_in_s"]:
        yield (
            f"A new job with the default priority has {counted(queue['ahead'], 'job')} ahead, and "
            f"starts in {roughly(queue['starts_in_s'])}."
        )


def _sharing(queue: Outlook) -> str:
    users = [f"{name} ({slots:,})" for name, slots in queue["shared_with"].items()]
    return f"Shared slots are in use by {_some(users)}." if users else ""


def _some(names: list[str]) -> str:
    return ", ".join(names[:NAMES_MAX]) + (" and others" if names[NAMES_MAX:] else "")
