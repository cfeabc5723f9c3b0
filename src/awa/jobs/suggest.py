"""Suggest another search if a tag or a bare value matches no job."""

from typing import Final

from awa.core.db.run import Connection
from awa.core.query.advising.history import wider_search
from awa.core.query.redaction.masking import MASKED, hidden_in_output
from awa.core.query.searching.search import Search
from awa.core.query.searching.search_text import write
from awa.jobs.read import list_jobs

SUGGESTIONS_MAX_COUNT: Final = 3


async def similar_searches(conn: Connection, search: Search) -> list[str]:
    """Return searches for `customer:acme` and the like instead of `acme`. Raises TooSlow."""
    job_filter = search.filter
    if job_filter.tag is None:
        return [wider] if (wider := wider_search(job_filter)) else []
    ending = f":{job_filter.tag.lower()}"
    by_text = job_filter.model_copy(
        update={"tag": None, "text": f"{job_filter.text or ''} {ending}"}
    )
    jobs = (await list_jobs(conn, by_text, mask=hidden_in_output.get())).rows
    tags = sorted({tag for job in jobs for tag in job["tags"] if ending in tag.lower()})
    tags = [tag for tag in tags if MASKED not in tag]
    return [write(job_filter.given() | {"tag": tag}) for tag in tags[:SUGGESTIONS_MAX_COUNT]]
