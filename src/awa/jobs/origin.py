"""Where a job came from: its parents, its release, and its lines in the log system."""

import re
from datetime import UTC, datetime, timedelta
from typing import Annotated, Final, TypedDict
from urllib.parse import quote

from awa.core.db import run
from awa.core.db.run import Connection, Row
from awa.core.job import parent_in
from awa.core.query.advising import reruns
from awa.core.units.formatting import with_zone

PARENTS_MAX_COUNT: Final = 10
# The clocks of workers and the database may differ.
LOG_MARGIN: Final = timedelta(minutes=1)


class Origin(TypedDict):
    """Where a job came from."""

    release: Annotated[str | None, "the release of its last attempt"]
    parents: Annotated[
        list[Row],
        "the job that enqueued it, that job's parent and so on, up to 10; `kind` and `state` are "
        "null for a job that is gone or in another database",
    ]
    copies: Annotated[list[reruns.JobCopy], "the latest 10 copies that reruns have made of it"]
    kept_until: Annotated[datetime | None, "set for a completed job whose task has `keep`"]
    logs_url: Annotated[str | None, "its lines in the log system, if AWA_LOGS_URL is set"]


async def origin_of(conn: Connection, job: Row, logs_url: str | None) -> Origin:
    """Return the origin of a job. `logs_url` is the setting."""
    runtime = await run.row(conn, "jobs/last_runtime", {"id": job["id"]})
    params = {"id": parent_in(job["metadata"]), "max_rows": PARENTS_MAX_COUNT}
    return {
        "release": runtime["release"] if runtime else None,
        "parents": await run.rows(conn, "jobs/parents", params) if params["id"] else [],
        "copies": await reruns.copies_of(conn, job["id"]),
        "kept_until": await run.value(conn, "jobs/kept_until", {"id": job["id"]}),
        "logs_url": _filled(logs_url, job) if logs_url else None,
    }


def _filled(url: str, job: Row) -> str:
    """Replace the placeholders. Other braces stay, because some systems have JSON in the URL."""
    values = {"job_id": job["id"], "kind": job["kind"], "queue": job["queue"]}
    # Whole minutes keep the ETag of a job that hasn't ended from changing with each request.
    last = job["finalized_at"] or datetime.now(UTC).replace(second=0, microsecond=0) + LOG_MARGIN
    for name, at in (("from", job["created_at"] - LOG_MARGIN), ("to", last + LOG_MARGIN)):
        values[name] = f"{at.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
        values[f"{name}_ms"] = int(at.timestamp() * 1000)
    names = "|".join(values)
    return re.sub(rf"\{{({names})\}}", lambda name: quote(str(values[name[1]]), safe=""), url)


def describe(origin: Origin) -> list[str]:
    """Return the origin in sentences."""
    sentences = []
    if release := origin["release"]:
        sentences.append(f"Its last attempt ran on the release {release}.")
    if parents := origin["parents"]:
        chain = (f"job {parent['id']} ({parent['kind'] or 'not found here'})" for parent in parents)
        sentences.append(f"It was enqueued by {', which was enqueued by '.join(chain)}.")
    if copies := origin["copies"]:
        sentences.append(reruns.describe(copies))
    if until := origin["kept_until"]:
        sentences.append(f"It is kept at least until {with_zone(until.astimezone())}.")
    if origin["logs_url"]:
        sentences.append(f"Its log: {origin['logs_url']}")
    return sentences
