"""Helpers for the tests of `context:` and `meta:`."""

from datetime import UTC, datetime

from awa.core.query.filter import JobFilter
from awa.core.query.redaction.masking import DEFAULT_MASK
from awa.core.query.searching.search import parse
from awa.jobs.causes.groups import count_by


def where(search):
    return parse(search, now=datetime.now(UTC)).filter.to_json()


async def ids_of(client, search):
    return sorted(job.id for job in await client.list_jobs(search))


async def counts(conn, by):
    groups = await count_by(conn, JobFilter(), by, mask=DEFAULT_MASK)
    return {group["value"]: group["jobs"] for group in groups["items"]}
