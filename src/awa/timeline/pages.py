"""The console page of the timeline."""

from typing import Final

from fastapi import APIRouter, Request, Response

from awa.core.errors import ValidationError
from awa.timeline import runs
from awa.timeline.service import EventFilter
from awa.timeline.wording import TYPES, actor_words
from awa.toolkit.console.pages import PageRoute
from awa.toolkit.console.render import render
from awa.toolkit.console.sorting import page_rows
from awa.toolkit.http.access import Right, needs
from awa.toolkit.http.fleet import target_of

FIELDS: Final = ("since", "until", "actor", "queue", "action", "subject")

router = APIRouter(route_class=PageRoute, include_in_schema=False)


@router.get("/timeline")
@needs(Right.READ)
async def timeline(request: Request, cursor: str | None = None) -> Response:
    """Show the events that match the form."""
    texts = {name: request.query_params.get(name, "").strip() for name in FIELDS}
    filled = {name: text for name, text in texts.items() if text}
    listing = runs.Listing()
    conditions = EventFilter()
    problems = {}
    try:
        conditions = EventFilter.parse(**filled)  # type: ignore[arg-type]
    except ValidationError as error:
        problems = {
            problem.field: "; ".join(filter(None, (problem.message, error.hint)))
            for problem in error.fields
        }
    else:
        listing = await runs.page(
            target_of(request), conditions, limit=page_rows(request), cursor=cursor
        )
    return render(
        request,
        "timeline/timeline.html",
        status=422 if problems else 200,
        texts=texts,
        filled=filled,
        conditions=conditions,
        problems=problems,
        actions={name: name or "anything" for name in ("", *TYPES, texts["action"])},
        lines=listing.lines,
        jobs_omitted_before=listing.jobs_omitted_before,
        actor_words=actor_words,
        cursor=cursor,
        next_cursor=listing.next_cursor,
    )
