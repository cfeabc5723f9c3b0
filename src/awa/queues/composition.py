"""The kinds and tags of a queue's backlog and arrivals, and the tenant that floods it."""

from functools import partial
from typing import Final, TypedDict

from awa.core.db import run
from awa.core.db.reading import bounded
from awa.core.db.run import Connection, Row
from awa.core.query.redaction import copies
from awa.core.query.redaction.masking import Mask, hidden_in_output
from awa.core.query.rule_values import (
    hide_with_prefix,
    is_per,
    may_be_hidden,
    one_line,
    value_label,
)
from awa.core.settings import Settings
from awa.queues.outlook import Outlook, in_line

SAMPLE_JOBS: Final = 2_000
ARRIVALS_WINDOW_S: Final = 300.0
SHOWN_MAX_NAMES: Final = 5
FLOOD_MIN_JOBS: Final = 100
FLOOD_SHARE: Final = 0.5
CONTEXT_MAX_LEVELS: Final = 3


class NameShare(TypedDict):
    """A kind or a tag, and the share of the sampled jobs that have it."""

    name: str
    share: float


class Flood(TypedDict):
    """A value of a `per`, in words such as "tag tenant:acme", and its share of the backlog."""

    per: str
    subject: str
    share: float


class Composition(TypedDict):
    """The most common names by "backlog" or "arrivals" and by "kind" or "tag", and the floods."""

    parts: dict[str, dict[str, list[NameShare]]]
    floods: list[Flood]


async def composition(conn: Connection, queue: str, outlook: Outlook) -> Composition:
    """Return who fills a queue. Raises TooSlow."""
    params = {
        "queue": queue,
        "sample": SAMPLE_JOBS,
        "window_s": ARRIVALS_WINDOW_S,
        "shown": SHOWN_MAX_NAMES,
    }
    async with bounded(conn, "sampling the jobs of the queue", "try again in a moment"):
        rows = await run.rows(conn, "queues/composition", params)
        tags = [row for row in rows if row["by"] == "tag"]
        secrets = await copies.secrets_of(conn, (row["job_id"] for row in tags))
        flooding = await floods(conn, queue, outlook)
    for row in tags:
        row["name"] = secrets.hide(row["job_id"], row["name"])
    parts = {
        part: {
            by: [
                NameShare(name=row["name"], share=row["share"])
                for row in rows
                if (row["part"], row["by"]) == (part, by)
            ]
            for by in ("kind", "tag")
        }
        for part in ("backlog", "arrivals")
    }
    return {"parts": parts, "floods": flooding}


async def floods(conn: Connection, queue: str, outlook: Outlook) -> list[Flood]:
    """Return the value of the scope that dominates a backlog, or else such a tag.

    There is none if no other tenant has jobs, or if other jobs pass those of the flood.
    """
    if "fair" in outlook["passed"] or in_line(outlook) < FLOOD_MIN_JOBS:
        return []
    params = {
        "queue": queue,
        "sample": SAMPLE_JOBS,
        "share": FLOOD_SHARE,
        "depth": CONTEXT_MAX_LEVELS,
        "in_line": in_line(outlook),
    }
    rows = await run.rows(conn, "queues/dominating_values", params)
    rows = [row for row in rows if _suits_fair_rule(row["per"])]
    rows.sort(key=lambda row: row["per"].startswith("tag:"))
    secrets = await copies.secrets_of(conn, (row["job_id"] for row in rows))
    shown = [row for row in rows if secrets.hide(row["job_id"], row["per"]) == row["per"]]
    return [_flood(row, secrets) for row in shown[:1]]


def _suits_fair_rule(per: str) -> bool:
    """Return whether a fair rule accepts this `per`."""
    mask = hidden_in_output.get()
    if not mask.names:  # a rule can't use a hidden value, even if its creator sees it
        mask = Mask.of(Settings.from_env().masked_keys)
    return is_per(per) and not may_be_hidden(per, mask)


def _flood(row: Row, secrets: copies.Secrets) -> Flood:
    per = row["per"]
    source, _, name = per.partition(":")
    value = hide_with_prefix(per, row["value"], partial(secrets.hide, row["job_id"]))
    if source == "tag":
        subject = f"tag {name}:{one_line(value)}"
    else:
        subject = f"context value {name}={value_label(per, value)}"
    return {"per": per, "subject": subject, "share": row["share"]}
