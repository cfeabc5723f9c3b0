"""Read the values for which rules are in force, and describe their states."""

from collections.abc import Mapping
from typing import Any, Final, cast
from uuid import UUID

from awa.core.db import run
from awa.core.db.reading import Query, run_query
from awa.core.db.run import Connection, Row
from awa.core.fleet.gather import is_fleet
from awa.core.query.rule_values import effect_words, hide_values, subject_of, value_event_words
from awa.core.units.formatting import with_zone
from awa.toolkit import merge

SHOWN_MAX_VALUES: Final = 100
SHOWN_MAX_EVENTS: Final = 50
COUNTED_MAX_JOBS: Final = 100_000

# The event with which a value enters each state.
_EVENTS: Final = {
    "open": "rule.opened",
    "recovering": "rule.recovering",
    "overdue": "rule.overdue",
    "noisy": "rule.flood_began",
    "limited": "rule.limit_exceeded",
}


def states_query(rule_id: UUID | None = None, key: int | None = None) -> Query[list[Row]]:
    """Return the query for the values that active rules are in force for, oldest first.

    Pass its rows to `described_states` before showing them.
    """
    params = {"id": rule_id, "key": key, "limit": SHOWN_MAX_VALUES, "counted_max": COUNTED_MAX_JOBS}
    return Query("rules/states", params, list)


async def described_states(conn: Connection, rows: list[Row]) -> list[Row]:
    """Return the rows of `states_query` without secrets.

    Each has the `subject` by which its jobs are known, and `words`, a sentence about its state.
    """
    await hide_values(conn, ((row["rule_id"], row) for row in rows))
    return [_described(row) for row in rows]


def _described(row: Row) -> Row:
    spec = row.pop("spec")
    filter = row.pop("filter")
    subject = subject_of(spec, filter, row["value"])
    effect = "beside_flood" if row["is_beside_flood"] else _EVENTS[row["state"]]
    words = effect_words(effect, spec, subject)
    error = row["error_kind"] and f" Last error: {row['error_kind']} in job {row['failed_job_id']}."
    return row | {"subject": subject, "words": f"{words[0].upper()}{words[1:]}.{error or ''}"}


async def of_rule(conn: Connection, rule_id: UUID) -> Row:
    """Return the `values` of a rule, and its `events` with the latest ones of its values."""
    events = await run.rows(conn, "rules/events", {"id": rule_id, "limit": SHOWN_MAX_EVENTS})
    await hide_values(conn, ((rule_id, event["details"]) for event in events if event["details"]))
    for event in events:
        if details := event.pop("details"):
            event["words"] = value_event_words(f"rule.{event['event']}", details)
    states = await described_states(conn, await run_query(conn, states_query(rule_id)))
    # JSON can't carry a key exactly, and it means nothing outside of the database.
    shown = [{name: value for name, value in row.items() if name != "value_key"} for row in states]
    return {"values": shown, "events": events}


def of_fleet[R: Mapping[str, Any]](rule: R, parts: Mapping[str, list[Row]]) -> R:
    """Return a rule with the values of all databases, and with their events."""
    if not is_fleet(parts):
        return rule
    by_database = {name: rows[0] for name, rows in parts.items() if rows}
    states = merge.labelled({name: part["values"] for name, part in by_database.items()})
    events = merge.labelled({name: part["events"] for name, part in by_database.items()})
    # Only the events of values have `words`. The rule's own events are taken from one database.
    rule_events = [event for event in rule["events"] if "words" not in event]
    value_events = [event for event in events if "words" in event]
    history = sorted(rule_events + value_events, key=lambda event: event["at"])
    return cast("R", {**rule, "values": states, "events": history})


async def why(conn: Connection, rule: Row) -> str | None:
    """Return why a rule holds the jobs of one value, for a row of `rules/of_job`."""
    key = rule.pop("value_key")
    if key is None or not rule["is_active"]:
        return None
    for state in await described_states(conn, await run_query(conn, states_query(rule["id"], key))):
        probe = state["state"] == "open" and f" The next probe is due at {_time(state)}."
        return f"{state['words']}{probe or ''}"
    if rule["action"] == "limit" and rule["is_held"]:
        return f"The jobs with its value of {rule['spec']['per']} have reached the limit."
    return None


def _time(state: Row) -> str:
    return with_zone(state["due_at"], "%H:%M:%S")
