"""The description of the API, as an OpenAPI document and as a page."""

from typing import Any

from fastapi import APIRouter, Request, Response

from awa.toolkit.console.pages import PageRoute
from awa.toolkit.console.render import render
from awa.toolkit.http.access import Right, needs, right_of, role_for
from awa.toolkit.http.context import with_etag
from awa.toolkit.http.errors import all_routes
from awa.toolkit.http.route import GuardedRoute

router = APIRouter(route_class=GuardedRoute, include_in_schema=False)
page_router = APIRouter(route_class=PageRoute, include_in_schema=False)


@router.get("/api/openapi.json")
@needs(Right.READ)
async def document(request: Request) -> Response:
    """Return the OpenAPI document."""
    return with_etag(request, request.app.openapi())


@page_router.get("/api/docs")
@needs(Right.READ)
async def page(request: Request) -> Response:
    """Show all endpoints by topic, with their parameters and examples."""
    described = request.app.openapi()
    topics: dict[str, list[dict[str, Any]]] = {}
    for route in all_routes(request.app):
        for method in sorted(route.methods or ()) if route.include_in_schema else ():
            endpoint = described["paths"][route.path_format][method.lower()]
            role = role_for(right_of(route.endpoint))
            entry = {**endpoint, "method": method, "path": route.path_format, "role": role}
            topics.setdefault(endpoint["tags"][0], []).append(entry)

    def resolved(schema: dict[str, Any]) -> Any:
        name = schema.get("$ref", "").rpartition("/")[2]
        return described["components"]["schemas"].get(name, schema)

    def type_of(schema: dict[str, Any]) -> str:
        schema = resolved(schema)
        choices = schema.get("enum") or map(type_of, schema.get("anyOf", ()))
        names = dict.fromkeys(str(choice) for choice in choices if choice != "null")
        return " | ".join(names) or str(schema.get("format") or schema.get("type", "any"))

    return render(request, "api.html", topics=topics, resolved=resolved, type_of=type_of)
