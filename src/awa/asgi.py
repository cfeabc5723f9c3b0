"""The HTTP API and the console as one ASGI application. See docs/reference/http.md."""

from awa.apps.server.app import create_app

__all__ = ["create_app"]
