"""The trial of an operation: its option, its verdict, and its description.

`awa.batch_operations.trial` holds `jobs`, `min_success` and a `state`:

- `sampling`: the runner changes jobs from across the selection, whose ids become the `sample`.
- `watching`: it counts them as `succeeded`, `failed`, `waiting` or `ignored`, and stores `why`
  they wait.
- `passed`: it changes the rest, and counts the results of `recent` jobs.
- `failed`: the operation is paused. `errors` are the errors of the last count, until an erasure.
- `overridden`: somebody has resumed it, and results no longer matter.

Each part of a fleet's operation has a share of the jobs, and the verdict uses their totals.
"""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple, cast

from psycopg.types.json import Jsonb

from awa.batch.kinds.traits import kinds_with
from awa.batch.operation import BatchOperation, operation_from_row
from awa.batch.rows import Operation, Trial, TrialProgress
from awa.core.checks import check_whole_number
from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import invalid_field
from awa.core.query.finding import variants
from awa.core.units.formatting import Count, quantity
from awa.toolkit.merge import values

JOBS_DEFAULT: Final = 50
SAMPLE_MAX_JOBS: Final = 1_000
MIN_SUCCESS_DEFAULT: Final = 0.9
RECENT_MIN_JOBS: Final = 10
# The failure rate is checked again and again, so chance alone would soon exceed a plain threshold.
MARGIN_DEVIATIONS: Final = 3
KINDS_WITHOUT_RUNS: Final = kinds_with("without_runs")
RESULTS: Final[tuple[Literal["succeeded", "failed", "waiting", "ignored"], ...]] = (
    "succeeded",
    "failed",
    "waiting",
    "ignored",
)


def new_trial(op_kind: str, option: object) -> Trial | None:
    """Check the option `trial`, and return its document. Raises `ValidationError`."""
    if option is None:
        return None
    if not isinstance(option, Mapping) or option.keys() - {"jobs", "min_success"}:
        example = '{"jobs": 50, "min_success": 0.9}'
        raise invalid_field("trial", f"expected an object like {example}, got {option!r:.100}")
    jobs = check_whole_number(option.get("jobs", JOBS_DEFAULT), "trial.jobs", 1, SAMPLE_MAX_JOBS)
    share = option.get("min_success", MIN_SUCCESS_DEFAULT)
    if isinstance(share, bool) or not isinstance(share, int | float) or not 0 <= share <= 1:
        message = f"expected a number from 0 to 1, such as 0.9, got {share!r:.100}"
        raise invalid_field("trial.min_success", message)
    if op_kind in KINDS_WITHOUT_RUNS:
        raise invalid_field(
            "trial",
            f"no job runs after {op_kind}, so a trial has no result",
            hint="to change only a few jobs, set max_jobs (--max-jobs)",
        )
    return {"jobs": jobs, "min_success": share, "state": "sampling"}


def read_trial(jobs: int, min_success: str | None) -> dict[str, float]:
    """Return the option `trial` for a share that was typed as 0.9 or 90%."""
    text = (min_success or str(MIN_SUCCESS_DEFAULT)).strip()
    try:
        share = float(text.removesuffix("%")) / (100 if text.endswith("%") else 1)
    except ValueError:
        share = math.nan
    if not 0 <= share <= 1:
        message = f"expected a share such as 0.9 or 90%, got {text[:40]!r}"
        raise invalid_field("trial.min_success", message)
    return {"jobs": jobs, "min_success": share}


class Verdict(NamedTuple):
    """The next state of a trial, with the action and the reason of its event."""

    state: str
    action: str
    reason: str


OVERRIDDEN: Final = Verdict("overridden", "trial_overridden", "resumed despite the failures")


def verdict_of(parts: Sequence[Trial]) -> Verdict | None:
    """Return the verdict on the parts of one trial, or None if there is none yet."""
    trial = combined(parts)
    match trial["state"]:
        case "overridden":
            return OVERRIDDEN
        case "failed":
            return Verdict("failed", trial["action"], trial["verdict"])
        case "watching":
            return _on_sample(trial)
        case "passed":
            return _on_recent(trial)
    return None


def _on_sample(trial: Trial) -> Verdict | None:
    """Decide as soon as the remaining jobs can't change the verdict."""
    succeeded = trial["succeeded"]
    failed = trial["failed"]
    waiting = trial["waiting"]
    jobs = succeeded + failed + waiting
    needed = math.ceil(round(jobs * trial["min_success"], 6))
    if not jobs:
        return Verdict("failed", "trial_failed", "no job of the sample can run")
    if succeeded + waiting < needed:
        reason = f"{failed:,} of {quantity(jobs)} failed; {needed:,} had to succeed"
        return Verdict("failed", "trial_failed", reason)
    if succeeded >= needed and (needed or not waiting):
        return Verdict("passed", "trial_passed", f"{succeeded:,} of {quantity(jobs)} succeeded")
    return None


def _on_recent(trial: Trial) -> Verdict | None:
    jobs = trial["recent"]
    failed = trial["recent_failed"]
    share = trial["min_success"]
    allowed = jobs * (1 - share) + MARGIN_DEVIATIONS * math.sqrt(jobs * share * (1 - share))
    if jobs < RECENT_MIN_JOBS or failed <= round(allowed, 6):
        return None
    return Verdict("failed", "failure_rate_rose", f"{failed:,} of {jobs:,} recent jobs failed")


_STATE_ORDER: Final = ("overridden", "failed", "sampling", "watching", "passed")


def combined(parts: Sequence[Trial]) -> Trial:
    """Return a trial with the sums of its parts."""
    first = min(parts, key=lambda part: (_STATE_ORDER.index(part["state"]), not part.get("why")))
    counts = ("jobs", *RESULTS, "recent", "recent_failed")
    sums = cast("TrialProgress", {name: sum(values(parts, name)) for name in counts})
    errors: Counter[str | None] = Counter()
    for entry in (entry for part in parts for entry in part.get("errors", ())):
        errors[entry["error"]] += entry["jobs"]
    return {
        **first,
        **sums,
        "sample": [job for part in parts for job in part.get("sample", ())],
        "errors": [{"error": error, "jobs": jobs} for error, jobs in errors.most_common()],
    }


async def store(
    conn: Connection,
    operation: BatchOperation,
    changes: Mapping[str, Any],
    *,
    cursor: Row | None = None,
    wait_s: float | None = None,
    event: tuple[str, str | None, str | None] | None = None,
) -> BatchOperation:
    """Change the trial of a locked operation. `event` is an action, its actor and its reason."""
    action, actor, reason = event or (None, None, None)
    params = {
        "id": operation.id,
        "changes": Jsonb(changes),
        "cursor": None if cursor is None else Jsonb(cursor),
        "wait_s": wait_s,
        "action": action,
        "actor": actor,
        "reason": reason,
    }
    (row,) = await run.rows(conn, "request/store_trial", params)
    return operation_from_row(row)


async def override(conn: Connection, operation: BatchOperation, actor: str | None) -> None:
    """End the trial of a locked operation that somebody has resumed despite its failure."""
    event = (OVERRIDDEN.action, actor, OVERRIDDEN.reason)
    await store(conn, operation, {"state": OVERRIDDEN.state}, event=event)


def is_undecided(trial: Trial | None) -> bool:
    """Return whether an operation with this `trial` waits for its verdict."""
    return trial is not None and trial["state"] in ("sampling", "watching")


def of_operation(operation: Operation) -> str | None:
    """Describe the trial of an operation, if it has one."""
    if operation["finalized_at"] and is_undecided(operation["trial"]):
        if operation["state"] == "completed":
            return "The sample covered all jobs, so there was nothing to decide."
        return "The operation ended before the trial had a result."
    if not (trial := operation["trial"]):
        return None
    if trial["state"] not in ("failed", "overridden") or not trial.get("errors"):
        return in_words(trial)
    errors = variants.in_words({**error, "jobs": Count(error["jobs"])} for error in trial["errors"])
    return f"{in_words(trial)} The errors at the time of the verdict: {errors}."


def in_words(stored_trial: Trial) -> str:
    """Describe the state of a trial."""
    trial = combined([stored_trial])
    share = f"{100 * trial['min_success']:g} %"
    match trial["state"]:
        case "sampling":
            return f"A sample of {quantity(trial['jobs'])} goes first, and {share} must succeed."
        case "watching":
            counts = ", ".join(f"{trial[name]:,} {name}" for name in RESULTS if trial[name])
            return f"Waiting for the sample, of which {share} must succeed: " + (
                f"{counts or 'no results yet'}. {trial.get('why') or ''}".rstrip()
            )
        case "passed":
            return f"The trial has passed: {trial['verdict']}."
        case "failed":
            return f"The trial has stopped the operation: {trial['verdict']}."
    return "The operation was resumed after a failed trial, and no longer checks results."
