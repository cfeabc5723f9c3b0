"""The kinds and tags that make up the backlog and the arrivals of a queue."""

from typing import Final, TypedDict

from awa.core.db import run
from awa.core.db.reading import bounded
from awa.core.db.run import Connection
from awa.core.query.redaction import copies

SAMPLE_JOBS: Final = 2_000
ARRIVALS_WINDOW_S: Final = 300.0
SHOWN_MAX_NAMES: Final = 5


class NameShare(TypedDict):
    """A kind or a tag, and the share of the sampled jobs that have it."""

    name: str
    share: float


class TagShare(TypedDict):
    """A tag, and the share of the backlog that has it."""

    tag: str
    share: float


async def composition(conn: Connection, queue: str) -> dict[str, dict[str, list[NameShare]]]:
    """Return the most common names with their `share`, by "backlog" or "arrivals" and by "kind" or
    "tag". Raises TooSlow.
    """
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
    for row in tags:
        row["name"] = secrets.hide(row["job_id"], row["name"])
    return {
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


async def dominating_tag(conn: Connection, queue: str, share: float) -> TagShare | None:
    """Return the `tag` with at least this `share` of the backlog, if other tenants have jobs."""
    params = {"queue": queue, "sample": SAMPLE_JOBS, "share": share}
    row = await run.row(conn, "queues/dominating_tag", params)
    if row is None:
        return None
    secrets = await copies.secrets_of(conn, [row["job_id"]])
    return {"tag": secrets.hide(row["job_id"], row["tag"]), "share": row["share"]}
