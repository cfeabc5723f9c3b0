"""Lead back to a form whose input was refused: its page is loaded again, and the form refilled."""

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Final
from urllib.parse import quote, unquote

from fastapi import Request, Response
from fastapi.responses import HTMLResponse
from starlette.requests import ClientDisconnect
from starlette.types import Message

from awa.core.errors import AwaError, FieldProblem, ValidationError, shortened
from awa.toolkit.console.context import form_page_url
from awa.toolkit.console.refill import PAGE_FIELD, PageForm
from awa.toolkit.console.render import PAGE_HEADERS, sentence
from awa.toolkit.hints import for_database
from awa.toolkit.http.context import served
from awa.toolkit.http.errors import STATUS_OF_CODE
from awa.toolkit.http.forms import Form
from awa.toolkit.http.paths import safe_next, site_path

MESSAGE_MAX_CHARS: Final = 400
_HEADERS_OF_BODY: Final = frozenset({b"content-length", b"content-type", b"transfer-encoding"})


async def back_to_form(request: Request, error: AwaError) -> Response | None:
    """Return the page of a posted form with its input and the error, or None if there is none.

    A mistake is shown beside its field. Any other refusal is shown above the page's present state.
    """
    sent = getattr(request.state, "form", None)
    if not isinstance(sent, Form):
        return None
    answer = partial(HTMLResponse, status_code=STATUS_OF_CODE[error.code], headers=PAGE_HEADERS)
    action = request.scope["path"]
    above = (quote(action.rsplit("/", levels)[0]) for levels in (1, 2))
    links = filter(None, [*sent.many(PAGE_FIELD)[:1], form_page_url(request), *above])
    addresses = dict.fromkeys(safe_next(request, link, root=site_path(request)) for link in links)
    for address in addresses if isinstance(error, ValidationError) else ():
        if form := PageForm.find(await _load(request, address), action, sent):
            return answer(form.refilled(sent, _messages(form, error), {PAGE_FIELD: address}))
    hint = for_database(error.hint, served(request).name) if error.hint else ""
    refusal = [text and _shown(text) for text in (error.message, hint)]
    for address in addresses:
        if page := await _load(request, address, refusal):
            form = PageForm.find(page, action, sent)
            return answer(form.with_edits(sent) if form else page)
    return None


def without_field_names(error: ValidationError) -> str:
    """Return the message and the hint of an error, for a place beside its field."""
    messages = [problem.message for problem in error.fields] or [error.message]
    return "; ".join(filter(None, [*messages, error.hint]))


def _shown(text: str) -> str:
    return sentence(shortened(text, MESSAGE_MAX_CHARS))


def _messages(form: PageForm, error: AwaError) -> dict[str, str]:
    texts: dict[str, list[str]] = {}
    for problem in error.fields or [FieldProblem("", error.message)]:
        name = form.field_for(problem.field)
        texts[name] = [*texts.get(name, []), problem.message] if name else [error.message]
    if error.hint:
        next(iter(texts.values())).append(error.hint)
    return {name: " ".join(map(_shown, lines)) for name, lines in texts.items()}


async def _load(request: Request, address: str, refusal: Sequence[str] = ()) -> str:
    """Return the page that the caller gets at an address, or "" if it is anything else."""
    path, _, query = address.partition("?")
    scope = {
        **request.scope,
        "method": "GET",
        "root_path": site_path(request),
        "path": unquote(path),
        "raw_path": path.encode(),
        "path_params": {},
        "query_string": query.encode(),
        "headers": [pair for pair in request.headers.raw if pair[0] not in _HEADERS_OF_BODY],
        "state": {**request.scope["state"], "address": address, "refusal": refusal},
    }
    body = bytearray()
    received: asyncio.Queue[Message] = asyncio.Queue()
    received.put_nowait({"type": "http.request"})

    async def send(message: Message) -> None:
        if message["type"] == "http.response.start":
            is_page = dict(message["headers"]).get(b"content-type", b"").startswith(b"text/html")
            if message["status"] != 200 or not is_page:
                raise ClientDisconnect  # ends a download or a stream
        body.extend(message.get("body", b""))

    await request.app(scope, received.get, send)
    return body.decode()
