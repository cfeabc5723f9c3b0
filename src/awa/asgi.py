"""The HTTP API and the console as one ASGI application. See docs/reference/http.md."""

from awa.apps.server import app as _app
from awa.core import deprecated as _deprecated

create_app = _deprecated.with_ignored_arguments(_app.create_app)

__all__ = ["create_app"]
