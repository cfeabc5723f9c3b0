"""Responses that several features share: pages of lists, and files."""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from inspect import getdoc
from typing import Any, Final

from fastapi import APIRouter, Request, Response
from fastapi.responses import StreamingResponse
from starlette.types import Receive, Scope, Send

from awa.core.formats.tables import CSV, NDJSON, Format
from awa.toolkit.http.context import with_etag
from awa.toolkit.http.fleet import with_gaps
from awa.toolkit.http.openapi import as_text, problems
from awa.toolkit.http.shares import IS_DOWNLOADING

_FORMULAS: Final = " Cells that look like formulas begin with an apostrophe."


def page_response(request: Request, page: tuple[Sequence[Any], str | None]) -> Response:
    """Return rows and the cursor of the next page. A fleet adds its unreachable databases."""
    return with_etag(request, with_gaps(request, {"items": page[0], "next_cursor": page[1]}))


def downloads(
    router: APIRouter, path: str, description: str, examples: Mapping[Format, str], *errors: int
) -> Callable[[Callable[..., Any]], None]:
    """Serve an endpoint at `path` with the suffix of each format. It calls `format_of`."""

    def add(endpoint: Callable[..., Any]) -> None:
        for form, example in examples.items():
            media_type = form.media_type.partition(";")[0]
            router.get(
                f"{path}.{form.suffix}",
                name=f"{endpoint.__name__}_{form.suffix}",
                summary=f"{path.rpartition('/')[2].capitalize()} as {form.suffix.upper()}",
                description=f"{getdoc(endpoint)}{_FORMULAS if form is CSV else ''}",
                response_class=Response,
                responses=problems(*errors) | as_text(media_type, example, description),
            )(endpoint)

    return add


def format_of(request: Request) -> Format:
    """Return the format that a request to an endpoint of `downloads` names."""
    return CSV if request.scope["route"].path.endswith(f".{CSV.suffix}") else NDJSON


def download(name: str, form: Format, blocks: AsyncIterator[bytes]) -> Response:
    """Return a streamed file. `name` has no suffix."""
    headers = {"Content-Disposition": f'attachment; filename="awa-{name}.{form.suffix}"'}
    return _Download(blocks, media_type=form.media_type, headers=headers)


class _Download(StreamingResponse):
    """A response whose later pages wait for their turn at the database."""

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        token = IS_DOWNLOADING.set(True)
        try:
            await super().__call__(scope, receive, send)
        finally:
            IS_DOWNLOADING.reset(token)
