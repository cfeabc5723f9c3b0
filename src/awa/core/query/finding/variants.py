"""The variants of a cause: errors with one fingerprint that may need different treatment.

A fingerprint ignores all numbers and quoted values, so `HTTP 503` and `HTTP 404` share one. A
word with few distinct values among many jobs is a code or a name. A word with many is an id.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from typing_extensions import TypedDict

from awa.core.units.formatting import Count, counted

VARIANTS_MAX_COUNT: Final = 8
ID: Final = "…"
_WORD: Final = re.compile(r"""((?<!\w)'[^']*'|"[^"]*"|\w+://\S+|\w+(?:[.:@+/-]\w+)*)""")


class Variant(TypedDict):
    """A message without its ids. `contains` is a part of it that no other variant has, or None."""

    error: str
    contains: str | None
    jobs: Count


def variants(messages: Iterable[tuple[str | None, float]], total: Count) -> list[Variant]:
    """Group messages, each with its weight, the largest group first. Empty if all are alike."""
    split = [(_WORD.split(message or ""), jobs) for message, jobs in messages]
    values: dict[int, set[str]] = defaultdict(set)
    for parts, _ in split:
        for index, part in enumerate(parts):
            values[index].add(part)
    all_jobs = sum(jobs for _, jobs in split)
    # With a value of its own for each job, a word is an id. Two jobs are too few to tell.
    most = min(VARIANTS_MAX_COUNT, max(2, all_jobs - 1))
    jobs_of: dict[str, float] = defaultdict(float)
    for parts, jobs in split:
        without_ids = (
            ID if len(values[index]) > most else part for index, part in enumerate(parts)
        )
        jobs_of["".join(without_ids)] += jobs
    if len(jobs_of) < 2:
        return []
    return [
        {
            "error": error,
            "contains": _own_part(error, jobs_of),
            "jobs": Count(round(total.jobs * jobs / all_jobs), total.bound),
        }
        for error, jobs in Counter(jobs_of).most_common(VARIANTS_MAX_COUNT)
    ]


def errors_of(causes: Iterable[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Return the variants of each cause, or the cause itself if it has none, the largest first.

    A cause has a `fingerprint`, a Count of `jobs`, and `messages`: a sample, with their weights.
    """
    errors = []
    for cause in causes:
        messages, jobs = cause["messages"], cause["jobs"]
        is_sample = round(sum(weight for _, weight in messages)) < jobs.jobs
        only_variant: Variant = {"error": messages[0][0] or "", "contains": None, "jobs": jobs}
        of_cause = variants(messages, Count(jobs.jobs, "about") if is_sample else jobs)
        errors += [
            {"fingerprint": cause["fingerprint"], **variant}
            for variant in of_cause or [only_variant]
        ]
    return sorted(errors, key=lambda variant: -variant["jobs"].jobs)


def errors_in(jobs: Iterable[Mapping[str, Any]], total: int | None = None) -> list[dict[str, Any]]:
    """Group jobs by `fingerprint` and `error`, as `errors_of` does. They may be part of `total`."""
    messages = defaultdict(list)
    for job in jobs:
        messages[job["fingerprint"]].append((job["error"], 1))
    factor = (total or 0) / max(1, sum(map(len, messages.values())))
    return errors_of(
        {
            "fingerprint": fingerprint,
            "messages": group,
            "jobs": Count(round(len(group) * factor), "about") if factor > 1 else Count(len(group)),
        }
        for fingerprint, group in messages.items()
    )


def in_words(errors: Iterable[Mapping[str, Any]]) -> str:
    """Return errors with their numbers of jobs: “HTTP 503” (42 jobs); “HTTP 404” (8 jobs)."""
    words = [
        f"“{error['error'] or 'no message'}” ({counted(error['jobs'], 'job')})" for error in errors
    ]
    more = len(words) - VARIANTS_MAX_COUNT
    return "; ".join(words[:VARIANTS_MAX_COUNT]) + (f"; and {more:,} more" if more > 0 else "")


def warning(errors: Sequence[Mapping[str, Any]], *, is_one_cause: bool) -> list[str]:
    """Return a warning if a selection has different errors."""
    start = "The jobs with this cause have" if is_one_cause else "These jobs have"
    advice = 'To select one of them, add error:"…" to the search.'
    if len(errors) < 2:
        return []
    return [f"{start} different error messages: {in_words(errors)}. {advice}"]


def _own_part(error: str, errors: Iterable[str]) -> str | None:
    others = [other for other in errors if other != error]
    unique_parts = [part for part in error.split(ID) if not any(part in other for other in others)]
    return max(unique_parts, key=len, default=None)
