"""Paths of an application that is mounted below another path: `/jobs` may be `/ops/awa/jobs` for a
browser.
"""

import re
from collections.abc import Collection
from urllib.parse import urlsplit

from starlette.requests import HTTPConnection
from starlette.types import ASGIApp, Receive, Scope, Send

from awa.core.errors import invalid_field

NEXT_MAX_CHARS = 4_000
MEMBER_PATH = "/db/"
_ROOT_PATH = re.compile(r"(/(?!\.\.?(/|$))[A-Za-z0-9._~-]+)+")


def root_path(request: HTTPConnection) -> str:
    """Return the path at which the application is mounted; "" for the root."""
    return str(request.scope.get("root_path", "")).rstrip("/")


def site_path(request: HTTPConnection) -> str:
    """Return the root path without the name of a fleet's database."""
    return str(request.scope.get("awa_site_path", root_path(request)))


def route_path(scope: Scope) -> str:
    """Return the request's path within the application."""
    path = str(scope["path"])
    root = str(scope.get("root_path", "")).rstrip("/")
    return path[len(root) :] if root and path.startswith(f"{root}/") else path


def local_path(request: HTTPConnection, path: str) -> str:
    """Return a path of this application as browsers need it."""
    return root_path(request) + path


def safe_next(request: HTTPConnection, next_path: str | None, *, root: str | None = None) -> str:
    """Return the page after a login: `next_path` if it is a path of this application, or else "/".

    Rejects backslashes, tabs and line breaks, because browsers interpret them, and everything that
    could be another host. `root` replaces the path of the application.
    """
    fallback = local_path(request, "/")
    if (
        next_path is None
        or len(next_path) > NEXT_MAX_CHARS
        or not next_path.isprintable()
        or "\\" in next_path
    ):
        return fallback
    if next_path.startswith("//"):
        return fallback  # another host, which urlsplit doesn't recognize after three slashes
    root = root_path(request) if root is None else root
    try:
        parts = urlsplit(next_path)
    except ValueError:
        return fallback
    if parts.scheme or parts.netloc or not parts.path.startswith(f"{root}/"):
        return fallback
    return fallback if ".." in parts.path.split("/") else next_path


class BelowPath:
    """Serves an application below the path of a proxy, whether or not the proxy removes that
    path.
    """

    def __init__(self, app: ASGIApp, path: str) -> None:
        self.app = app
        self.path = path

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one request."""
        if scope["type"] == "http":
            full_path = str(scope["path"])
            if full_path != self.path and not full_path.startswith(f"{self.path}/"):
                full_path = self.path + full_path
            scope = {**scope, "root_path": self.path, "path": full_path}
        await self.app(scope, receive, send)


class SelectDatabase:
    """Serves each database of a fleet below `/db/NAME`.

    Only the path selects a database, so a page can't act on the one that another tab has selected.
    """

    def __init__(self, app: ASGIApp, names: Collection[str]) -> None:
        self.app = app
        self.names = names

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one request."""
        if scope["type"] == "http":
            name, _, rest = route_path(scope).removeprefix(MEMBER_PATH).partition("/")
            scope["state"]["awa_database"] = name if name in self.names else None
            if name in self.names:
                site = root_path(HTTPConnection(scope))
                root = site + MEMBER_PATH + name
                scope = {
                    **scope,
                    "awa_site_path": site,
                    "root_path": root,
                    "path": f"{root}/{rest}",
                }
        await self.app(scope, receive, send)


def checked_root_path(path: str) -> str:
    """Return the path of a proxy, such as /ops/awa, without a final slash; "" for the root."""
    plain = path.rstrip("/")
    if plain and not _ROOT_PATH.fullmatch(plain):
        raise invalid_field(
            "root_path",
            f"expected a path such as /ops/awa, of letters, digits and . _ ~ - only, got {path!r}",
        )
    return plain
