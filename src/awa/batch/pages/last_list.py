"""Keep the sentence about an uploaded list in a cookie, so that the preview can repeat it."""

from hashlib import sha256
from typing import Final
from urllib.parse import quote, unquote

from fastapi import Request, Response

from awa.batch.pages.form import OperationForm
from awa.toolkit.console.render import set_cookie

COOKIE: Final = "awa_list"
KEPT_S: Final = 3_600
COOKIE_MAX_CHARS: Final = 3_000


def remember(request: Request, response: Response, term: str, sentence: str) -> None:
    """Store what was read for a term of a search. The sentence has no values."""
    value = f"{_digest(term)}.{quote(sentence, safe='')}"[:COOKIE_MAX_CHARS]
    set_cookie(request, response, COOKIE, value, KEPT_S)


def sentence(request: Request, operation: OperationForm) -> str:
    """Return what was read for the list of a search, if this browser has uploaded it last."""
    digest, _, text = request.cookies.get(COOKIE, "").partition(".")
    chips = operation.search.chips if operation.search else ()
    return unquote(text) if any(_digest(chip.text) == digest for chip in chips) else ""


def _digest(term: str) -> str:
    return sha256(term.encode(errors="replace")).hexdigest()[:16]
