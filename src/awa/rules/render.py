"""Rules as text for the terminal."""

from typing import Any, Final

from awa.core.command import Command
from awa.core.db.run import Row
from awa.core.query.rule_changes import rule_change_words
from awa.core.units.formatting import exact_time, quantity, with_login
from awa.rules.defining.actions import holds_jobs
from awa.rules.reading.read import StoredRule
from awa.toolkit.cli.output import Column, StoredText, short_time
from awa.toolkit.cli.suggestions import typed

COLUMNS: Final = (
    Column("id", "ID", plain=True),
    Column("description", "RULE", wrap=True, elastic=True),
    Column("held", "HELD", right=True),
    Column("until", "UNTIL"),
)
JOB_COLUMNS: Final = (
    Column("job_id", "JOB", right=True, plain=True),
    Column("outcome", "OUTCOME"),
    Column("problem", "PROBLEM"),
    Column("at", "RULE APPLIED"),
)


def listed(row: StoredRule) -> Row:
    """Return a rule as a row of `COLUMNS`."""
    counts = row["value_states"].items()
    states = ", ".join(f"{n} {state}" if "per" in row["spec"] else state for state, n in counts)
    description = f"{row['description']} ({states})" if states else row["description"]
    return {**row, "description": description, "until": until(row)}


def expiry(row: StoredRule) -> str:
    """Return "until 12:30" or "until you end it"."""
    return f"until {until(row)}" if row["expires_at"] else "until you end it"


def until(row: StoredRule) -> str:
    """Return the time at which a rule expires, or its state if it has ended."""
    if row["state"] != "active":
        return row["state"]
    if (moment := row["expires_at"]) is None:
        return "never"
    is_typed_second = moment.second and not moment.microsecond
    return exact_time(moment) if is_typed_second else short_time(moment)


def aftermath(row: StoredRule) -> str:
    """Return what becomes of the jobs of a rule that has ended."""
    if row["released_by"]:
        return f"Releasing {quantity(row['held'])} until {short_time(row['released_by'])}."
    if row["held"]:
        return f"The maintenance leader releases the remaining {quantity(row['held'])}."
    if holds_jobs(row["action"]) or not row["affected"]:
        return f"It affected {quantity(row['affected'])}, and holds none."
    undo = typed(Command.of("bulk", "undo", row["id"]))  # Output doesn't change tables
    return f"It changed {quantity(row['affected'])}. To undo that: {undo}"


def facts(row: StoredRule) -> dict[str, Any]:
    """Return the lines of `awa rule show`."""
    is_active = row["state"] == "active"
    lines = {
        "rule": str(row["id"]),
        "declared as": row["name"],
        "does": row["description"],
        "filter": row["filter"],
        "state": f"active {expiry(row)}" if is_active else f"{row['state']}. {aftermath(row)}",
        "backlog": is_active and ("swept" if row["swept_at"] else "not swept yet"),
        "in force for": StoredText(*map(_value, row["values"])),
        "affected": quantity(row["affected"]),
        "held now": quantity(row["held"]),
        "not evaluated": row["unevaluated"],
        "key conflicts": row["conflicts"],
        "missing in": row.get("missing"),
        "history": StoredText(*map(_event, row["events"])),
    }
    return {name: value for name, value in lines.items() if value}


def _value(value: Row) -> str:
    where = f" in {value['database']}" if "database" in value else ""
    name = "taking turns" if value["is_beside_flood"] else value["state"]
    state = f"{name} since {short_time(value['since'])}"
    error = value["error_kind"] and f"; {value['error_kind']} in job {value['failed_job_id']}"
    return f"{value['subject']}{where}: {state}, {quantity(value['held'])} held{error or ''}"


def _event(event: Row) -> str:
    happened = f"{short_time(event['at'])} {event['event'].replace('_', ' ')}"
    if "words" in event:
        return f"{happened}: {event['words']}"
    reason = f": “{event['reason']}”" if event["reason"] else ""
    if changes := rule_change_words(event["changes"]):
        happened += f" ({changes})"
    return f"{happened} by {with_login(event['actor'], event['login'])}{reason}"
