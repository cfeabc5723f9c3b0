"""Render templates, with the security headers of all pages.

Values are escaped, and a missing variable is an error. Pages call `render`. Before it, this module
defines what all templates can use: the notice about the last form, the icons, and the `FILTERS`.
"""

import json
from collections.abc import Callable, Mapping
from datetime import UTC, datetime, timedelta
from functools import cache, partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, unquote

from fastapi import Request, Response
from fastapi.responses import HTMLResponse
from jinja2 import (
    ChoiceLoader,
    Environment,
    FileSystemLoader,
    PrefixLoader,
    StrictUndefined,
    pass_context,
)
from jinja2.runtime import Context
from markupsafe import Markup, escape

from awa.core.django_calls import is_beside_arguments
from awa.core.engine.observing import statistics
from awa.core.query.finding import variants
from awa.core.units import estimates, formatting
from awa.toolkit.console.context import database_url, page_context
from awa.toolkit.console.sorting import sorted_by
from awa.toolkit.hints import for_console, offers_command
from awa.toolkit.http.context import shown_to

# A notice about the last form. It is sent in a cookie and shown once.
COOKIE: Final = "awa_notice"
KEPT_S: Final = 60
# Browsers drop a cookie above 4 kB, and nginx allows as much for all headers of a response.
COOKIE_MAX_BYTES: Final = 3_000


def set_notice(request: Request, response: Response, text: str) -> None:
    """Set the notice for the next page: a confirmation, which may be empty, and warning lines."""
    set_cookie(request, response, COOKIE, _cookie_value(text), KEPT_S)


def set_cookie(request: Request, response: Response, name: str, value: str, kept_s: int) -> None:
    """Set a cookie for all pages of the console, which scripts can't read."""
    response.set_cookie(
        name,
        value,
        max_age=kept_s,
        path=database_url(request, None, "/"),
        secure=request.url.scheme == "https",
        httponly=True,
        samesite="lax",
    )


def _cookie_value(text: str) -> str:
    """Encode a notice. If it is too long, it ends after a whole word, with an ellipsis."""
    value = quote(text)
    if len(value) <= COOKIE_MAX_BYTES:
        return value
    ellipsis = quote(" …")
    start = value[: COOKIE_MAX_BYTES - len(ellipsis)]
    return start[: max(0, start.rfind(quote(" ")), start.rfind(quote("\n")))] + ellipsis


# Icons are hidden from screen readers. Each has a text next to it, or in a label.
# States have different shapes, for people who can't distinguish the colours.
_ICON_STROKES: Final = {
    # states
    "scheduled": '<circle cx="8" cy="8" r="5.5"/><path d="M8 5v3.2l2 1.3"/>',
    "available": '<circle cx="8" cy="8" r="5.5"/>',
    "running": '<circle cx="8" cy="8" r="5.5"/><path d="M6.7 5.8 10.2 8l-3.5 2.2z" '
               'fill="currentColor"/>',
    "completed": '<circle cx="8" cy="8" r="5.5"/><path d="m5.6 8.2 1.7 1.7 3.2-3.6"/>',
    "retryable": '<path d="M12.8 6.2A5.2 5.2 0 1 0 13.2 9"/><path d="M13.2 3v3.4H9.8"/>',
    "failed": '<circle cx="8" cy="8" r="5.5"/><path d="m6.2 6.2 3.6 3.6m0-3.6-3.6 3.6"/>',
    "cancelled": '<circle cx="8" cy="8" r="5.5"/><path d="M5.4 8h5.2"/>',
    "waiting_external": '<path d="M5 2.8h6M5 13.2h6M5.6 2.8c0 3 4.8 3.6 4.8 5.2s-4.8 2.2-4.8 '
                        '5.2m4.8 0c0-3-4.8-3.6-4.8-5.2s4.8-2.2 4.8-5.2"/>',
    "pending": '<circle cx="8" cy="8" r="5.5" stroke-dasharray="2.3 2.3"/>',
    "scanning": '<circle cx="7" cy="7" r="4.2"/><path d="m10.2 10.2 3 3"/>',
    "cancelling": '<circle cx="8" cy="8" r="5.5" stroke-dasharray="2.3 2.3"/><path d="M5.4 '
                  '8h5.2"/>',
    "paused": '<path d="M6 4.2v7.6M10 4.2v7.6" stroke-width="2"/>',
    # levels
    "ok": '<circle cx="8" cy="8" r="6"/><path d="m5.3 8.2 1.9 1.9 3.5-4"/>',
    "info": '<circle cx="8" cy="8" r="6"/><path d="M8 7.3v3.6M8 5v.4"/>',
    "warn": '<path d="M8 2.3 14 13H2z"/><path d="M8 6.4v3.1m0 1.7v.3"/>',
    "bad": '<path d="M5.4 2h5.2L14 5.4v5.2L10.6 14H5.4L2 10.6V5.4z"/><path d="M8 4.9v3.7m0 2v.4"/>',
    # actions and objects
    "search": '<circle cx="7" cy="7" r="4.2"/><path d="m10.2 10.2 3.2 3.2"/>',
    "close": '<path d="m4.5 4.5 7 7m0-7-7 7"/>',
    "copy": '<rect x="5.5" y="5.5" width="7.5" height="7.5" rx="1.5"/><path d="M10.5 3.5v-.2A1.3 '
            '1.3 0 0 0 9.2 2H3.8A1.3 1.3 0 0 0 2.5 3.3v5.4A1.3 1.3 0 0 0 3.8 10H4"/>',
    "check": '<path d="m3.5 8.5 3 3 6-7"/>',
    "chevron": '<path d="m6 3.5 4.5 4.5L6 12.5"/>',
    "down": '<path d="m3.5 6 4.5 4.5L12.5 6"/>',
    "play": '<path d="M5 3.2 12.5 8 5 12.8z"/>',
    "pause": '<path d="M5.5 3.5v9m5-9v9" stroke-width="2"/>',
    "stop": '<rect x="4" y="4" width="8" height="8" rx="1"/>',
    "clock": '<circle cx="8" cy="8" r="5.8"/><path d="M8 4.8V8l2.2 1.6"/>',
    "retry": '<path d="M12.8 6.2A5.2 5.2 0 1 0 13.2 9"/><path d="M13.2 3v3.4H9.8"/>',
    "rerun": '<path d="M2.5 3.5 7.5 8l-5 4.5zm6.5 0L14 8l-5 4.5z"/>',
    "move": '<path d="M2.5 5h8m-3-3 3 3-3 3M13.5 11h-8m3-3-3 3 3 3"/>',
    "priority": '<path d="M3 13V9m5 4V6m5 7V3"/>',
    "plus": '<path d="M8 3v10M3 8h10"/>',
    "user": '<circle cx="8" cy="5.5" r="2.6"/><path d="M3 13.5c.5-2.7 2.5-4 5-4s4.5 1.3 5 4"/>',
    "lock": '<rect x="3.5" y="7" width="9" height="6.5" rx="1.3"/><path d="M5.5 7V5a2.5 2.5 0 0 1 '
            '5 0v2"/>',
    "system": '<rect x="2" y="3" width="12" height="8" rx="1.2"/><path d="M6 14h4m-2-3v3"/>',
    "light": '<circle cx="8" cy="8" r="2.8"/><path d="M8 1.6v1.6m0 9.6v1.6M1.6 8h1.6m9.6 '
             '0h1.6M3.5 3.5l1.1 1.1m6.8 6.8 1.1 1.1m0-9-1.1 1.1m-6.8 6.8-1.1 1.1"/>',
    "dark": '<path d="M13.3 9.6A5.8 5.8 0 1 1 6.4 2.7a4.6 4.6 0 0 0 6.9 6.9z"/>',
    "star": '<path d="m8 2.2 1.8 3.7 4 .6-2.9 2.8.7 4L8 11.4l-3.6 1.9.7-4L2.2 6.5l4-.6z"/>',
    "inbox": '<path d="M2.5 9.5 4.3 3h7.4l1.8 6.5V13h-11z"/><path d="M2.5 9.5h3.2l.8 '
             '1.6h3l.8-1.6h3.2"/>',
    "server": '<rect x="2.5" y="2.5" width="11" height="4.5" rx="1"/><rect x="2.5" y="9" '
              'width="11" height="4.5" rx="1"/><path d="M5 4.8h.2M5 11.3h.2"/>',
    "download": '<path d="M8 2.5v8m-3.2-3L8 10.7l3.2-3.2M3 13.5h10"/>',
    "undo": '<path d="M3 6.5h6.5a3.5 3.5 0 0 1 0 7H6"/><path d="M6 3.5l-3 3 3 3"/>',
}  # fmt: skip


_ICON_FRAME: Final = (
    '<svg class="icon" viewBox="0 0 16 16" width="16" height="16" fill="none" stroke="currentColor"'
    ' stroke-width="1.5" stroke-linecap="round" stroke-linejoin="round" aria-hidden="true" '
    'focusable="false">{}</svg>'
)
_ICONS: Final = {
    name: Markup(_ICON_FRAME.format(strokes)) for name, strokes in _ICON_STROKES.items()
}


def exact_instant(at: datetime) -> str:
    """Format a time with its zone: "2026-11-30 10:50:17.123 UTC"."""
    utc = at.astimezone(UTC)
    return f"{utc:%Y-%m-%d %H:%M:%S}.{utc.microsecond // 1000:03d} UTC"


def ago(at: datetime | None, now: datetime, *, style: str = "relative") -> Markup | str:
    """Return a time element, relative to now, with the exact time on hover.

    `style="clock"` shows the time of day, `style="date"` the day and the time, both in UTC.
    """
    if at is None:
        return formatting.DASH
    utc = at.astimezone(UTC)
    if style == "relative":
        text = relative(at, now)
        attribute = ' data-relative=""'
    else:
        text = f"{utc:%H:%M:%S} UTC" if style == "clock" else f"{utc:%Y-%m-%d %H:%M} UTC"
        attribute = ""
    return Markup('<time datetime="{}" title="{}"{}>{}</time>').format(
        utc.isoformat(), exact_instant(at), Markup(attribute), text
    )


def time_of_day(in_s: float) -> Markup | str:
    """Return the time after some seconds: "14:32 UTC", with the date if it isn't today."""
    if in_s > 365 * 86_400:
        return "more than a year from now"
    now = datetime.now(UTC)
    at = (now + timedelta(seconds=in_s + 59)).replace(second=0, microsecond=0)  # rounded up
    text = formatting.with_zone(at, "%H:%M" if at.date() == now.date() else "%Y-%m-%d %H:%M")
    return Markup('<time datetime="{}">{}</time>').format(at.isoformat(), text)


def relative(at: datetime, now: datetime) -> str:
    """Format a time relative to now: "3 min ago", "in 2 h". Older times become a date."""
    seconds = (now - at).total_seconds()
    if abs(seconds) < 1:
        return "now"
    if abs(seconds) >= 60 * 86_400:
        return f"{at.astimezone(UTC):%Y-%m-%d}"
    text = formatting.age(seconds)
    return f"{text} ago" if seconds > 0 else f"in {text}"


def broken(text: str) -> Markup:
    """Allow line breaks in a long name after `/`, `_` and `.`, without changing copied text."""
    html = str(escape(text))
    for seam in "/_.":
        html = html.replace(seam, f"{seam}<wbr>")
    return Markup(html)


def sentence(text: str) -> str:
    """Return a message as a sentence, with a capital letter and a full stop."""
    text = text.strip()
    # A full stop after a command would be copied with it.
    has_end = text.endswith((".", "?", "!", ":")) or offers_command(text)
    first = text[:1] if text.startswith("awa ") else text[:1].upper()
    return for_console(f"{first}{text[1:]}") + ("" if has_end else ".")


@pass_context
def in_database(page: Context, text: str) -> str:
    """Limit the commands in a text to the fleet's database that the page shows."""
    return for_console(text, page["database"])


@pass_context  # which keeps Jinja from filtering a literal once, when it compiles the template
def pasteable(_page: Context, text: str) -> str:
    """Spell the commands in a text as the user of `awa dev` has to type them."""
    return for_console(text)


FILTERS: Final[dict[str, Callable[..., Any]]] = {
    "ago": lambda at, style="relative": ago(at, datetime.now(UTC), style=style),
    "pretty": partial(json.dumps, indent=2, ensure_ascii=False, default=str),
    "limit_words": formatting.limit_words,
    "sentence": sentence,
    "in_database": in_database,
    "pasteable": pasteable,
    "num": formatting.number,
    "age": formatting.age,
    "span": formatting.span,
    "roughly": estimates.roughly,
    "duration": formatting.duration,
    "ms": statistics.percentile_words,
    "cause_label": variants.label,
    "bytes": formatting.size,
    "rate": formatting.rate,
    "pct": formatting.share,
    "plural": formatting.plural,
    "quantity": formatting.quantity,
    "attempts": formatting.attempts,
    "with_zone": formatting.with_zone,
    "with_login": formatting.with_login,
    "counted": formatting.counted,
    "bounded": formatting.bounded,
    "is_beside_arguments": is_beside_arguments,
    "brief": formatting.brief,
    "broken": broken,
    "sorted_by": sorted_by,
    "time_of_day": time_of_day,
}

_PACKAGE: Final = Path(__file__).parents[2]
# Only our own scripts, styles and images, nothing inline, no frames, and forms only to this server.
CONTENT_SECURITY_POLICY: Final = "; ".join(
    (
        "default-src 'none'",
        "script-src 'self'",
        "style-src 'self'",
        "img-src 'self' data:",
        "font-src 'self'",
        "connect-src 'self'",
        "form-action 'self'",
        "base-uri 'none'",
        "frame-ancestors 'none'",
    )
)
PAGE_HEADERS: Final = {
    "content-security-policy": CONTENT_SECURITY_POLICY,
    "x-frame-options": "DENY",
    # With "no-referrer", browsers would send our own forms with the origin "null".
    "referrer-policy": "same-origin",
    "permissions-policy": "camera=(), geolocation=(), microphone=()",
    "cross-origin-opener-policy": "same-origin",
}


def render(
    request: Request,
    template: str,
    *,
    status: int = 200,
    headers: Mapping[str, str] | None = None,
    **variables: Any,
) -> HTMLResponse:
    """Return the page of a template with its variables.

    A request with `part` in the query updates an open page. It doesn't show the notice, which is
    kept for the next complete page.
    """
    cookie = "" if "part" in request.query_params else request.cookies.get(COOKIE, "")
    notice = unquote(cookie[:COOKIE_MAX_BYTES]) or None
    body = fragment(request, template, done=notice, **variables)
    response = HTMLResponse(body, status, headers={**PAGE_HEADERS, **(headers or {})})
    if notice:
        response.delete_cookie(COOKIE, path=database_url(request, None, "/"))
    return response


def fragment(request: Request, template: str, **variables: Any) -> str:
    """Render a template to text. Secrets in dicts and lists are masked for the caller."""
    variables = {
        name: shown_to(request, value) if isinstance(value, dict | list) else value
        for name, value in variables.items()
    }
    return environment().get_template(template).render({**page_context(request), **variables})


@cache
def environment() -> Environment:
    """Load shared templates by their path, and a feature's templates as `feature/name.html`."""
    features = {path.parent.name: FileSystemLoader(path) for path in _PACKAGE.glob("*/templates")}
    shared = FileSystemLoader(Path(__file__).with_name("templates"))
    jinja = Environment(
        loader=ChoiceLoader([shared, PrefixLoader(features)]),
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        auto_reload=False,
    )
    jinja.filters.update(FILTERS)
    jinja.globals["icon"] = _ICONS.__getitem__
    return jinja
