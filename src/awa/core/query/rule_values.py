"""The values by which a rule splits its jobs: how `per` is written, and how a value is shown."""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final
from uuid import UUID

from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.errors import invalid_field
from awa.core.query.paths import FIELD_OF_SOURCE, INTERNAL_REFUSAL, is_internal
from awa.core.query.redaction import copies
from awa.core.query.redaction.hidden_paths import (
    can_read_hidden_key,
    is_hidden_path,
    may_be_hidden_path,
)
from awa.core.query.redaction.masking import DEFAULT_MASK, MASKED, Mask, hidden_in_output
from awa.core.query.redaction.url_secrets import without_open_password
from awa.core.units.formatting import quantity

PER_MAX_CHARS: Final = 200
SHOWN_MAX_CHARS: Final = 80
# As in awa.open_value.
STORED_MAX_CHARS: Final = 200
RECENT_MAX_JOBS: Final = 1_000
PER_EXAMPLES: Final = "kind, tag:tenant, arg:customer.id, context:tenant or meta:import.id"
COST_EXAMPLES: Final = "arg:tokens, context:size, meta:usage.bytes or tag:recipients"
# The default mask hides every name with the word "token". As in `awa.names_secret`.
_TOKEN_COUNT: Final = re.compile(r"token(s|[_-]?(count|cost|estimate|total|usage))(?![a-z])", re.I)
# As `awa.is_spec_value`.
_PER: Final = re.compile(
    r"kind|tag:[^*]*[^*:\s]|(arg|context|meta):(?!\$\.)[^].=[*]+(\.[^].=[*]+)*"
)

# What a change of a value's state means for its jobs, and the wording for a rule that observes.
_EFFECTS: Final = {
    "rule.opened": ("attempts fail for {}, so the jobs are held", "it would hold {}"),
    "rule.recovering": ("a probe succeeded for {}, so jobs start in waves", "it would release {}"),
    "rule.reopened": ("a wave failed for {}, so the jobs are held", "it would hold {} again"),
    "rule.overdue": (
        "the outage continues for {}, so one job per second runs and uses up attempts",
        "it would give up on {}",
    ),
    "rule.flood_began": (
        "other jobs start before the jobs of {}",
        "other jobs would start before the jobs of {}",
    ),
    "beside_flood": (
        "the jobs of {} take turns with a flood",
        "the jobs of {} would take turns with a flood",
    ),
    "rule.limit_exceeded": ("", "it would hold jobs of {}"),
}
_LOSSES: Final = ("expired", "cancelled", "deleted")


def is_per(text: str) -> bool:
    """Return whether a text has the form of a `per`."""
    return len(text) <= PER_MAX_CHARS and text.isprintable() and bool(_PER.fullmatch(text))


def check_per(
    per: object, *, field: str = "per", examples: str = PER_EXAMPLES, hint: str | None = None
) -> str:
    """Check the value by which jobs are split. Raises ValidationError."""
    if not (isinstance(per, str) and is_per(per)):
        raise invalid_field(field, f"expected {examples}, got {str(per)[:100]!r}", hint=hint)
    source, _, path = per.partition(":")
    if is_internal(source, path):
        raise invalid_field(field, INTERNAL_REFUSAL)
    return per


def check_cost(cost: object) -> str:
    """Check the value that says what a job costs. Raises ValidationError."""
    if cost == "kind":
        raise invalid_field("cost", f"expected {COST_EXAMPLES}, got 'kind', which is no number")
    return check_per(cost, field="cost", examples=COST_EXAMPLES)


def is_hidden_cost(cost: str, mask: Mask) -> bool:
    """Return whether `cost` names a hidden value. A number of tokens is no secret."""
    return is_hidden(_TOKEN_COUNT.sub("_", cost), mask)


def may_be_hidden_cost(cost: str, mask: Mask) -> bool:
    """As `may_be_hidden`, for a `cost`."""
    return may_be_hidden(_TOKEN_COUNT.sub("_", cost), mask)


def is_hidden(per: object, mask: Mask) -> bool:
    """Return whether `per` names a hidden value."""
    source, _, path = str(per).partition(":")
    return source in FIELD_OF_SOURCE and is_hidden_path(mask, source, path)


def may_name_hidden_key(per: object, mask: Mask) -> bool:
    """Return whether `per` names a hidden value in a job whose key has the dots of its path."""
    source, _, path = str(per).partition(":")
    return can_read_hidden_key(mask, source, path)


def may_be_hidden(per: object, mask: Mask) -> bool:
    """Return whether `per` can name a hidden value, or one that may be positional."""
    source, _, path = str(per).partition(":")
    return source in FIELD_OF_SOURCE and may_be_hidden_path(mask, source, path)


def is_job_data(per: str) -> bool:
    """Return whether the values of `per` come from the application, and so can repeat a secret."""
    return per.startswith("tag") or per.partition(":")[0] in FIELD_OF_SOURCE


def hide_with_prefix(per: str, value: str, hide: Callable[[str], str]) -> str:
    """Apply `hide` to a value, or to its whole tag, because `tag:https` cuts a URL in two."""
    prefix = f"{per.removeprefix('tag:')}:" if per.startswith("tag:") else ""
    shown = hide(prefix + value)
    return shown.removeprefix(prefix) if shown.startswith(prefix) else MASKED


async def hide_values(conn: Connection, rows: Iterable[tuple[UUID | str, Row]]) -> None:
    """Hide the secrets in each row's `value`. Takes pairs of a rule id and a row with a `spec`.

    The rule's creator may hide less than the reader does.
    """
    mask = hidden_in_output.get()
    valued = [
        (rule_id, per, row)
        for rule_id, row in rows
        if row.get("value") is not None and is_job_data(per := row.get("spec", {}).get("per", ""))
    ]
    if not (valued and mask.names):
        return
    params = {
        "rules": [str(rule_id) for rule_id, _, _ in valued],
        "pers": [per for _, per, _ in valued],
        "values": [row["value"] for _, _, row in valued],
        "keys": [row.get("value_key") for _, _, row in valued],
        "max_rows": RECENT_MAX_JOBS,
        "max_chars": STORED_MAX_CHARS,
    }
    job_ids = [
        job["job_id"] for job in await run.rows(conn, "redaction/jobs_of_rule_values", params)
    ]
    secrets = await copies.secrets_of(conn, filter(None, job_ids))
    for (_, per, row), job_id in zip(valued, job_ids, strict=True):
        hide = partial(_without_secrets, mask=mask, spellings=secrets.by_job.get(job_id, ()))
        is_secret = may_be_hidden(per, mask)
        row["value"] = MASKED if is_secret else hide_with_prefix(per, row["value"], hide)


def _without_secrets(value: str, mask: Mask, spellings: Sequence[str] = ()) -> str:
    """Hide these texts and the secrets in a value's URLs, also if it was cut off inside of one."""
    is_cut = mask.names and len(value) >= STORED_MAX_CHARS
    start = without_open_password(value) if is_cut else value
    shown = mask.message(start, spellings)
    if is_cut:
        shown = copies.without_beginning(shown, spellings)
    return shown + ("" if start == value else MASKED)


def value_label(per: str, value: str | None) -> str:
    """Return a value as one short line.

    People copy such names into chats and tickets, so no role sees the secrets of a URL in them.
    """
    hide = partial(_without_secrets, mask=DEFAULT_MASK)
    return "(none)" if value is None else one_line(hide_with_prefix(per, value, hide))


def subject_of(spec: Mapping[str, Any], filter: Mapping[str, Any], value: str | None) -> str:
    """Return a short name for the jobs of a value, such as "charge" or "tenant=acme"."""
    if (per := spec.get("per")) is not None:
        name = per.partition(":")[2]
        shown = value_label(per, value)
        return f"{name}={shown}" if name else shown
    kinds = [filter["kind"]] if filter.get("kind") else filter.get("kinds")
    if kinds:
        return ", ".join(kinds)
    return f"the queue {filter['queue']}" if filter.get("queue") else "the matching jobs"


def one_line(value: str, max_chars: int = SHOWN_MAX_CHARS) -> str:
    """Return a value as one short line, with its control characters escaped."""
    text = "".join(char if char.isprintable() else repr(char)[1:-1] for char in value) or '""'
    return text if len(text) <= max_chars else f"{text[: max_chars - 1]}…"


def effect_words(action: str, spec: Mapping[str, Any], subject: str) -> str:
    """Return what an event of a value means for its jobs."""
    enforced, observed = _EFFECTS.get(action, ("{}", "{}"))
    template = observed if spec.get("observe") else enforced
    return template.format(subject) or subject


def value_event_words(action: str, details: Mapping[str, Any]) -> str:
    """Describe an event of a value. If a breaker has closed, summarize the outage."""
    subject = subject_of(details["spec"], details["filter"], details["value"])
    if action != "rule.closed":
        return effect_words(action, details["spec"], subject)
    return outage_words(details, subject)


def outage_words(details: Mapping[str, Any], subject: str) -> str:
    """Describe the state of an outage's jobs when its breaker closed."""
    began, ended = (
        datetime.fromisoformat(details[name]).astimezone(UTC) for name in ("opened_at", "closed_at")
    )
    form = "%H:%M" if began.date() == ended.date() else "%Y-%m-%d %H:%M"
    if f"{began:{form}}" == f"{ended:{form}}":  # within one minute
        form += ":%S"
    period = f"from {began:{form}} UTC to {ended:{form}} UTC"
    failed = f"{details['failed']:,} failed" if details["failed"] else "none failed"
    if details["spec"].get("observe"):
        return f"Would have held {subject} {period}: {failed}"
    lost = [f"{details[name]:,} {name}" for name in _LOSSES if details.get(name)]
    fates = ", ".join([f"{quantity(details['delayed'])} delayed", failed, *lost])
    if waiting := details.get("waiting"):
        fates += (
            f". Of the delayed jobs, {details['completed']:,} had completed and {waiting:,} "
            f"{'was' if waiting == 1 else 'were'} still waiting or running"
        )
    return f"Held {subject} {period}: {fates}"
