"""Links, navigation and permissions for all console pages.

Links begin with the path at which the console is mounted. Names of queues and kinds are
percent-encoded. Those that a browser or proxy would change in a path (slashes, or only dots) are
sent in the query.
"""

import re
from collections.abc import Callable
from functools import partial
from typing import Any, Final
from urllib.parse import quote, urlencode, urlsplit

from fastapi import Request
from markupsafe import Markup

from awa.core.query.searching import search_words
from awa.core.settings import VERSION
from awa.toolkit.console.assets import assets
from awa.toolkit.console.sorting import sort_of
from awa.toolkit.http.access import ANONYMOUS, Caller
from awa.toolkit.http.context import served, site
from awa.toolkit.http.fleet import unreachable
from awa.toolkit.http.paths import MEMBER_PATH, route_path, safe_next, site_path
from awa.toolkit.http.tokens import Actor, Role

_PLAIN_NAME: Final = re.compile(r"[A-Za-z0-9_-][A-Za-z0-9_.~@+-]*")


def url_for(request: Request, path: str, *parts: object, **query: object) -> str:
    """Return a link to `path`, with its `{}` replaced by parts. None and "" in the query are left
    out.

    `from_=…` becomes `from`, because that is a Python keyword. The link stays in the request's
    database, unless `database=…` names one.
    """
    database = query.pop("database", None) or served(request).name
    filled = path.format(*(quote(str(part), safe="") for part in parts))
    pairs = [(name.rstrip("_"), str(value)) for name, value in query.items() if _is_given(value)]
    link = filled + (f"?{urlencode(pairs)}" if pairs else "")
    return database_url(request, database, link)


def database_url(request: Request, name: object, path: str) -> str:
    """Return the link to a page of a fleet's database, or of the whole console without a name."""
    return quote(site_path(request) + (f"{MEMBER_PATH}{name}" if name else "")) + path


def queue_url(request: Request, queue: str, **query: object) -> str:
    """Return the link to a queue."""
    if _PLAIN_NAME.fullmatch(queue):
        return url_for(request, "/queues/{}", queue, **query)
    return url_for(request, "/queue", name=queue, **query)


def switch_url(request: Request, name: str | None) -> str:
    """Return the link to this page in another database, or to its list if it shows one object."""
    path = route_path(request.scope)
    lists = [page for _, page, _ in PAGES]
    if request.method == "GET" and path in (*lists, "/operations/new", "/rules/new"):
        query = {k: v for k, v in request.query_params.items() if k not in ("cursor", "part")}
        return database_url(request, name, path + (f"?{urlencode(query)}" if query else ""))
    above = max(
        (page for page in lists if path.startswith(page.removesuffix("s"))), key=len, default="/"
    )
    return database_url(request, name, above)


def form_page_url(request: Request) -> str | None:
    """Return the link to the page from which a form was posted, if the browser has named it.

    A page that answers a form can name a link that loads it again, in `request.state.address`.
    """
    if address := getattr(request.state, "address", None):
        return str(address)
    if request.method != "POST" or "referer" not in request.headers:
        return None
    try:
        page = urlsplit(request.headers["referer"])
    except ValueError:
        return None
    return safe_next(request, page.path + (f"?{page.query}" if page.query else ""))


def page_url(request: Request) -> str | None:
    """Return the link to the page that is shown, with its search, order and position."""
    if request.method == "POST":
        return form_page_url(request)
    return view_url(request, cursor=request.query_params.get("cursor"))


def sort_url(request: Request, sort: str) -> str:
    """Return the link to the first page of the current list in another order."""
    return view_url(request, sort=sort)


def view_url(request: Request, **changes: str | None) -> str:
    """Return the link to this page with other parameters. None removes a parameter."""
    query = {**request.query_params, "cursor": None, "part": None, **changes}
    given = urlencode({name: value for name, value in query.items() if value is not None})
    return quote(request.scope["path"]) + (f"?{given}" if given else "")


def job_url(request: Request, job_id: int, **query: object) -> str:
    """Return the link to a job."""
    return url_for(request, "/jobs/{}", job_id, **query)


def jobs_url(request: Request, text: str = "", **words: object) -> str:
    """Return the link to the jobs of a search, or of terms such as `queue="email",
    state="failed"`.
    """
    database = words.pop("database", None)
    return url_for(request, "/jobs", q=f"{_text(words)} {text}".strip(), database=database)


def operation_url(request: Request, operation_id: object, **query: object) -> str:
    """Return the link to a batch operation."""
    return url_for(request, "/operations/{}", operation_id, **query)


def new_operation_url(
    request: Request,
    text: str = "",
    *,
    op_kind: str | None = None,
    suggested: bool = False,
    **words: object,
) -> str:
    """Return the link to the form for a batch operation on these jobs.

    A retry needs no input, so its link opens the preview. A `suggested` retry leaves out the jobs
    that a rerun has copied.
    """
    check = 1 if op_kind in ("retry", "retry_from_dlq") else None
    database = words.pop("database", None)
    search = f"{_text(words)} {text}".strip()
    return url_for(
        request,
        "/operations/new",
        q=search,
        op_kind=op_kind,
        check=check,
        suggested=1 if suggested else None,
        database=database,
    )


def new_rule_url(request: Request, text: str = "", *, action: str, **words: object) -> str:
    """Return the link to the form for a rule about these jobs."""
    database = words.pop("database", None)
    search = f"{_text(words)} {text}".strip()
    return url_for(request, "/rules/new", q=search, action=action, database=database)


def _text(words: dict[str, object]) -> str:
    return " ".join(
        search_words.word(name, value) for name, value in words.items() if _is_given(value)
    )


def _is_given(value: object) -> bool:
    return value is not None and value != ""


THEME_COOKIE: Final = "awa_theme"
THEMES: Final = ("system", "light", "dark")
# The navigation: the page's key, its path and its label.
PAGES: Final = (
    ("overview", "/", "Overview"),
    ("jobs", "/jobs", "Jobs"),
    ("queues", "/queues", "Queues"),
    ("kinds", "/kinds", "Kinds"),
    ("operations", "/operations", "Bulk operations"),
    ("rules", "/rules", "Rules"),
    ("timeline", "/timeline", "Timeline"),
    ("dead-letters", "/dead-letters", "Dead letters"),
    ("cron", "/cron", "Schedules"),
    ("runtimes", "/runtimes", "Workers"),
)


def page_context(request: Request) -> dict[str, Any]:
    """Return the variables of all templates."""
    caller: Caller | None = getattr(request.state, "caller", None)
    actor = caller.actor if caller else None
    why_not = why_no_changes(request, actor)
    label = (site(request).settings.console_label or "").strip()
    return {
        "request": request,
        "console_label": label,
        "title_prefix": f"[{label}] " if label else "",  # a narrow tab shows only the beginning
        "actor": actor,
        "can_change": actor is not None and why_not is None,
        "cannot_change": why_not,
        "can_log_out": bool(caller and caller.session_ends_at),
        "csrf_token": caller.csrf_token if caller else "",
        "form_page": form_page_url(request),
        "page_url": page_url(request),
        "theme": theme_of(request),
        "version": VERSION,
        "pages": PAGES,
        "databases": site(request).members if caller not in (None, ANONYMOUS) else {},
        "database": served(request).name,
        "is_fleet": bool(served(request).members),
        "unreachable": unreachable(request),
        "sort": sort_of(request),
        **_links(request),
    }


def why_no_changes(request: Request, actor: Actor | None) -> str | None:
    """Explain in a sentence why the actor can't change anything.

    Returns None if changes are allowed, or if there is no actor.
    """
    access = served(request).access
    if actor is None:
        return None
    if access.read_only:
        return "This console is read-only: it was started with --read-only."
    if actor.role < Role.OPERATOR:
        return f"Your role is {actor.role.label}, which is read-only."
    return None


def theme_of(request: Request) -> str:
    """Return the colour theme of this browser: light, dark or system."""
    chosen = request.cookies.get(THEME_COOKIE, "")
    return chosen if chosen in THEMES else "system"


def _links(request: Request) -> dict[str, Callable[..., Any]]:
    base = database_url(request, None, f"/static/{assets().digest}/")

    def static(name: str) -> str:
        if name not in assets().files:
            raise LookupError(f"there is no static file {name!r}")
        return base + name

    def module(name: str) -> Markup:
        return Markup('<script type="module" src="{}"></script>').format(static(name))

    return {
        "static": static,
        "module": module,
        "url": partial(url_for, request),
        "database_url": partial(database_url, request),
        "switch_url": partial(switch_url, request),
        "queue_url": partial(queue_url, request),
        "sort_url": partial(sort_url, request),
        "view_url": partial(view_url, request),
        "job_url": partial(job_url, request),
        "jobs_url": partial(jobs_url, request),
        "operation_url": partial(operation_url, request),
        "new_rule_url": partial(new_rule_url, request),
        "new_operation_url": partial(new_operation_url, request),
    }
