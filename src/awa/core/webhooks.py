"""Post signed requests, read the list of receivers, and keep users' text inert in a chat."""

import hmac
import re
from typing import Final, NamedTuple

TIMEOUT_S: Final = 10.0
RANKS: Final = ("note", "warning", "problem")

_START: Final = rf"(?:({'|'.join(RANKS)})=)?([a-zA-Z][a-zA-Z0-9]{{0,19}})://"
# A comma can also be a part of a URL, such as the URL of an e-mail with two recipients.
_SEPARATOR: Final = re.compile(r"[\s,]*\s[\s,]*|,+(?=(?:\w+=)?[a-zA-Z0-9]+://)")
_LOOKALIKES: Final = {ord(char): ord(char) + 0xFEE0 for char in "<>@#&*`~|[]\\"}
# An underscore between two letters or digits isn't markup.
_EMPHASIS: Final = re.compile(r"(?<![^\W_])_|_(?![^\W_])")


class Address(NamedTuple):
    """An entry of AWA_NOTIFY_URLS. `least` is the lowest rank that it gets."""

    scheme: str
    url: str
    least: str


def addresses(text: str | None) -> list[Address]:
    """Read AWA_NOTIFY_URLS. Raises ValueError, whose message never contains a URL."""
    receivers = []
    for number, entry in enumerate(filter(None, _SEPARATOR.split((text or "").strip(", "))), 1):
        if (start := re.match(_START, entry)) is None:
            raise ValueError(f"entry {number} isn't a URL such as slack://… or problem=slack://…")
        address = Address(start[2].lower(), entry[start.start(2) :], start[1] or RANKS[0])
        if address.scheme in ("http", "https") and not is_http_url(address.url):
            raise ValueError(f"entry {number} must be an http or https URL without a user name")
        receivers.append(address)
    return receivers


def is_http_url(url: str) -> bool:
    """Return whether `post` accepts a URL."""
    return re.fullmatch(r"https?://[^\s/@]+(/\S*)?", url) is not None


def inert(text: str) -> str:
    """Return a text that mentions nobody and has no markup in any chat, on one line.

    Each service escapes in its own way, and some can't. So special characters are replaced by their
    full-width forms.
    """
    line = "".join(char if char.isprintable() else " " for char in text)
    return _EMPHASIS.sub("\N{FULLWIDTH LOW LINE}", line.translate(_LOOKALIKES))


def post(url: str, secret: str | None, body: bytes, *, agent: str) -> str | None:
    """Return why the request failed, or None. The text never contains the URL, a secret."""
    from http.client import HTTPException
    from urllib.error import HTTPError
    from urllib.request import HTTPRedirectHandler, Request, build_opener

    class NoRedirects(HTTPRedirectHandler):
        """Turns redirects into errors, because urllib would follow them without the body."""

        def redirect_request(self, *_args: object, **_options: object) -> None:
            return None

    headers = {"Content-Type": "application/json", "User-Agent": agent}
    if secret:
        headers["X-Awa-Signature"] = hmac.digest(secret.encode(), body, "sha256").hex()
    try:
        build_opener(NoRedirects).open(Request(url, body, headers), timeout=TIMEOUT_S).close()
    except HTTPError as response:
        response.close()
        return f"status {response.code}"
    except OSError as problem:
        return str(getattr(problem, "reason", problem))
    except (HTTPException, ValueError) as problem:
        return type(problem).__name__
    return None
