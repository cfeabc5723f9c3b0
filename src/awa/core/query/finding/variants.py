"""The variants of a cause: errors with one fingerprint that may need different treatment.

A fingerprint ignores all numbers and quoted values, so `HTTP 503` and `HTTP 404` share one.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from itertools import takewhile
from typing import Any, Final, TypedDict, cast

from awa.core.query.finding.wordings import CODE_MAX_VALUES, ID, Wording, wordings
from awa.core.units.formatting import Count, counted

VARIANTS_MAX_COUNT: Final = 8
UNLISTED: Final = "other variants, too many to list"
PHRASE_MIN_WORDS: Final = 3
DIFFERENCES_MAX_CHARS: Final = 30
_PHRASE_END: Final = re.compile(rf"""{ID}|"|\B'|'\B""")  # but no apostrophe in a word


class Variant(TypedDict):
    """A message without its ids. `contains` is a part of it that no other variant has, or None."""

    error: str
    contains: str | None
    jobs: Count


class CauseVariant(Variant):
    """A variant with the fingerprint of its cause."""

    fingerprint: str


def variants(messages: Iterable[tuple[str | None, float]], total: Count) -> list[Variant]:
    """Group messages, each with its weight, the largest group first. Empty if all are alike.

    If there are too many groups, the last variant counts the jobs of all that aren't listed.
    """
    sample = [(message or "", jobs) for message, jobs in messages]
    form_of = _forms(wordings(Counter(message for message, _ in sample)))
    jobs_of: dict[str, float] = defaultdict(float)
    for message, jobs in sample:
        jobs_of[form_of[message]] += jobs
    if len(jobs_of) < 2:
        return []

    def count(forms: Iterable[str]) -> Count:
        share = sum(jobs_of[form] for form in forms) / sum(jobs_of.values())
        return Count(round(total.jobs * share), total.bound)

    forms = sorted(jobs_of, key=lambda form: -jobs_of[form])
    room = len(forms) if len(forms) <= VARIANTS_MAX_COUNT else VARIANTS_MAX_COUNT - 1
    listed: list[Variant] = [
        {"error": form, "contains": _own_part(form, form_of), "jobs": count([form])}
        for form in forms[:room]
    ]
    if forms[room:]:
        listed.append({"error": UNLISTED, "contains": None, "jobs": count(forms[room:])})
    return listed


def of_counted(
    messages: Sequence[tuple[str, float, int]], jobs: int, *, is_exact: bool
) -> list[Variant]:
    """As `variants`, for distinct messages, each with its weight and how often it was read."""
    sample = []
    for message, weight, rows in messages:
        repeats = min(rows, CODE_MAX_VALUES)
        sample += [(message, weight / repeats)] * repeats
    is_whole = is_exact and round(sum(weight for _, weight, _ in messages)) == jobs
    return variants(sample, Count(jobs, "exact" if is_whole else "about"))


def label(cause: Mapping[str, Any]) -> str | None:
    """Return a message that is true of all variants of a cause: "HTTP 404 or 503 from the bank"."""
    forms = [variant["error"] for variant in cause["variants"]]
    if not forms:
        return cast("str | None", cause["error"])
    messages = [form.split() for form in sorted(forms) if form != UNLISTED]
    start = _common_start(messages)
    end = _common_start([words[len(start) :][::-1] for words in messages])[::-1]
    differences = [" ".join(words[len(start) : len(words) - len(end)]) for words in messages]
    middle = " or ".join(differences)
    if UNLISTED in forms or not all(differences) or len(middle) > DIFFERENCES_MAX_CHARS:
        middle = "…"
    return " ".join([*start, middle, *end])


def _common_start(messages: list[list[str]]) -> list[str]:
    columns = zip(*messages, strict=False)
    return [words[0] for words in takewhile(lambda words: len(set(words)) == 1, columns)]


def errors_of(causes: Iterable[Mapping[str, Any]]) -> list[CauseVariant]:
    """Return the variants of each cause, or the cause itself if it has none, the largest first.

    A cause has a `fingerprint`, a Count of `jobs`, and `messages`: a sample, with their weights.
    """
    errors: list[CauseVariant] = []
    for cause in causes:
        messages = cause["messages"]
        jobs = cause["jobs"]
        is_sample = round(sum(weight for _, weight in messages)) < jobs.jobs
        first_message, _ = messages[0]
        only_variant: Variant = {"error": first_message or "", "contains": None, "jobs": jobs}
        of_cause = variants(messages, Count(jobs.jobs, "about") if is_sample else jobs)
        errors += [
            {"fingerprint": cause["fingerprint"], **variant}
            for variant in of_cause or [only_variant]
        ]
    return sorted(errors, key=lambda variant: -variant["jobs"].jobs)


def errors_in(jobs: Iterable[Mapping[str, Any]], total: int | None = None) -> list[CauseVariant]:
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


def most_frequent[J: Mapping[str, Any]](jobs: Sequence[J]) -> tuple[str, list[J]]:
    """Return the most frequent variant and its jobs. Each has a `fingerprint` and an `error`."""
    causes = defaultdict(list)
    for job in jobs:
        causes[job["fingerprint"]].append(job)
    jobs_of = defaultdict(list)
    for of_cause in causes.values():
        form_of = _forms(wordings(Counter(job["error"] for job in of_cause)))
        for job in of_cause:
            jobs_of[form_of[job["error"]]].append(job)
    return max(jobs_of.items(), key=lambda item: len(item[1]))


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


def _forms(groups: list[Wording]) -> dict[str, str]:
    """Return each message without its ids.

    While there are too many forms, the codes with the most values count as ids too, so that the
    numbers of one wording can't crowd out another. The last difference is always kept.
    """
    form_of = dict(pair for wording in groups for pair in wording.forms())
    sizes = {size for wording in groups for size in wording.codes.values()}
    for most in sorted(sizes, reverse=True):
        if len(set(form_of.values())) <= VARIANTS_MAX_COUNT:
            break
        fewer = form_of.copy()
        for wording in groups:
            if most in wording.codes.values():
                wording.codes = {at: size for at, size in wording.codes.items() if size < most}
                fewer.update(wording.forms())
        if len(set(fewer.values())) > 1:
            form_of = fewer
    return form_of


def _own_part(form: str, form_of: Mapping[str, str]) -> str | None:
    """Return a text that only the messages of this form have.

    A phrase without quotation marks is preferred, because it stays readable in a shell command.
    """
    others = "\0".join(message for message, other in form_of.items() if other != form)
    pieces = _PHRASE_END.split(form)
    phrases = [piece for piece in pieces if len(re.findall(r"\w+", piece)) >= PHRASE_MIN_WORDS]
    for parts in (phrases, form.split(ID)):
        if unique := [part for part in parts if part.strip() and part not in others]:
            return max(unique, key=len)
    return None
