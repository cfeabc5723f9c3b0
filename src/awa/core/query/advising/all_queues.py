"""Remarks about a queue that no worker names, if some workers serve all queues."""

from collections.abc import Collection
from typing import Final

from awa.core.command import Command

KINDS_SHOWN_COUNT: Final = 3


def served_kinds(of_workers: Collection[str], kinds: Collection[str]) -> set[str] | None:
    """Return the kinds that such workers would run in a queue, from `advising/all_queues_kinds`.

    Returns None if they make no difference: a worker names the queue, or they know none of `kinds`.
    """
    served = set(of_workers)
    return served if served and (not kinds or served.intersection(kinds)) else None


def about_start(queue: str, kinds: Collection[str], served: Collection[str]) -> str:
    """Say that jobs of these kinds will start, and how to park them. Empty `kinds` are unknown."""
    jobs = "the jobs" if kinds else "the jobs of its kinds"
    fact = f"A worker serves all queues, so {jobs} will start in {queue}"
    if unserved := sorted(set(kinds).difference(served)):
        more = " and others" if unserved[KINDS_SHOWN_COUNT:] else ""
        fact += f", except those of {', '.join(unserved[:KINDS_SHOWN_COUNT])}{more}"
    return f"{fact}. To park them, pause the queue: {Command.of('queue', 'pause').plus_name(queue)}"
