"""The kinds and tags of a queue's backlog and arrivals, and the tenant that floods it."""

import re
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

# One request can enqueue a whole flood, and a region can contain it. Then only its name tells the
# request's id or the region from the tenant.
_REQUEST: Final = re.compile(
    r"(?i)[:._-](request|req|trace|span|correlation)([._-]?(uu)?id|parent|state)?$|[:.]baggage$"
)
_TENANT: Final = re.compile(r"(?i)tenant|customer|account|workspace|[:._-]org")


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
    """Return the tag and the context value that dominate a backlog, if other tenants have jobs.

    A tenant that both identify is returned once, and not at all if other jobs pass its jobs.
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
    rows = [row for row in rows if _can_name_tenant(row["per"])]
    rows.sort(key=lambda row: not _TENANT.search(row["per"]))
    secrets = await copies.secrets_of(conn, (row["job_id"] for row in rows))
    shown = [row for row in rows if secrets.hide(row["job_id"], row["per"]) == row["per"]]
    tag, context = (
        next((row for row in shown if row["per"].startswith(source)), None)
        for source in ("tag:", "context:")
    )
    if tag and context and tag["value"] == context["value"]:
        context = None
    return [_flood(row, secrets) for row in (tag, context) if row]


def _can_name_tenant(per: str) -> bool:
    """Return whether a fair rule accepts this `per`, and its values can stand for tenants."""
    mask = hidden_in_output.get()
    if not mask.names:  # a rule can't use a hidden value, even if its creator sees it
        mask = Mask.of(Settings.from_env().masked_keys)
    is_request = per.startswith("context:") and _REQUEST.search(per)
    return is_per(per) and not may_be_hidden(per, mask) and not is_request


def _flood(row: Row, secrets: copies.Secrets) -> Flood:
    per = row["per"]
    source, _, name = per.partition(":")
    value = hide_with_prefix(per, row["value"], partial(secrets.hide, row["job_id"]))
    if source == "tag":
        subject = f"tag {name}:{one_line(value)}"
    else:
        subject = f"context value {name}={value_label(per, value)}"
    return {"per": per, "subject": subject, "share": row["share"]}
