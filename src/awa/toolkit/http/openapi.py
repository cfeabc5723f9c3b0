"""Complete the OpenAPI description: errors, authentication and examples."""

from collections.abc import Collection, Iterator
from typing import (
    Annotated,
    Any,
    Literal,
    NotRequired,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)

from fastapi import Body, FastAPI
from fastapi.openapi.utils import get_openapi
from fastapi.routing import APIRoute
from pydantic import BaseModel, ConfigDict, Field, StrictStr, create_model

from awa.core.rows import Result
from awa.toolkit.http.errors import all_routes
from awa.toolkit.http.sessions import COOKIE


def shown(*examples: dict[str, Any], extra: Literal["allow", "forbid"] = "forbid") -> ConfigDict:
    """Return the configuration of a model with these examples."""
    return ConfigDict(extra=extra, json_schema_extra={"examples": list(examples)})


def fields_of(
    row: Any, without: Collection[str] = (), *, optional: Collection[str] = (), **types: Any
) -> type[BaseModel]:
    """Return a base class with the fields of a row type.

    Rows inside it become objects, unless `types` names a model. `optional` fields may be null or
    missing.
    """
    fields: dict[str, Any] = {}
    for name, hint in get_type_hints(row, include_extras=True).items():
        if name in without or name in Result.__optional_keys__ & row.__optional_keys__:
            continue
        inner = get_args(hint)[0] if get_origin(hint) is NotRequired else hint
        plain, text = get_args(inner) if get_origin(inner) is Annotated else (inner, None)
        plain = types.get(name) or _as_objects(plain)
        if name in optional:
            fields[name] = (plain | None, Field(None, description=text))
        else:
            fields[name] = (plain, Field(description=text))
    return create_model(row.__name__, **fields)


def _as_objects(hint: Any) -> Any:
    if (origin := get_origin(hint)) in (list, Union):
        return origin[*map(_as_objects, get_args(hint))]
    return dict[str, Any] if is_typeddict(hint) else hint


JOB: dict[str, Any] = {
    "id": 41007,
    "kind": "send_email",
    "queue": "email",
    "state": "available",
    "priority": 2,
    "attempt": 0,
    "max_attempts": 25,
    "args": {"to": "ada@example.com", "api_key": "•••"},
    "tags": ["customer:acme"],
    "metadata": {},
    "errors": [],
    "run_at": "2026-06-01T09:30:00Z",
    "created_at": "2026-06-01T09:30:00Z",
    "ready_at": "2026-06-01T09:30:00Z",
    "attempted_at": None,
    "finalized_at": None,
    "deadline_at": None,
    "runtime_id": None,
    "enqueue_shard": 0,
    "progress": None,
}
COUNT: dict[str, Any] = {"jobs": 47000, "exact": True, "bound": "exact"}


class ReasonBody(BaseModel):
    """The reason of an action."""

    model_config = shown({"reason": "the customer has left"}, {})

    reason: StrictStr | None = None


Reason = Annotated[ReasonBody, Body()]
NO_REASON = ReasonBody()


def page_of(name: str, row: dict[str, Any], description: str) -> type[BaseModel]:
    """Return the model of a page whose rows look like an example."""
    page: type[BaseModel] = create_model(
        name,
        __config__=shown({"items": [row], "next_cursor": None}),
        __doc__=description,
        __module__=__name__,
        items=(list[dict[str, Any]], ...),
        next_cursor=(str | None, ...),
    )
    return page


_MEANING = {
    401: "the API token or session is missing or invalid",
    403: "the server or the role is read-only, or the request came from another site",
    404: "not found",
    409: "the current state doesn't allow this",
    412: "the object has changed since the version in If-Match",
    413: "the body is too long",
    414: "path and query are too long",
    415: "the body is not JSON",
    422: "invalid input; see `fields`",
    429: "too many requests; see the header Retry-After",
    503: "the database is not available, or its schema is not up to date",
}


class FieldError(BaseModel):
    """An invalid field."""

    field: str
    message: str


class Error(BaseModel):
    """An error."""

    code: str = Field(examples=["invalid"])
    message: str
    fields: list[FieldError]
    hint: str | None = Field(default=None, description="what to do next")
    details: dict[str, Any] | None = Field(
        default=None, description='additional values for programs, such as {"state": "completed"}'
    )


class Problem(BaseModel):
    """The body of all error responses."""

    error: Error


def problems(*statuses: int) -> dict[int | str, dict[str, Any]]:
    """Return the error responses of a route."""
    return {
        status: {"model": Problem, "description": _MEANING[status]} for status in sorted(statuses)
    }


# The errors of all routes that require authorization. Routes list only their other errors,
# except 413 and 415, which every route with a body gets.
AUTHORIZED = problems(401, 403, 422, 429, 503)


def example(body: Any) -> dict[int | str, dict[str, Any]]:
    """Return an example for the response of a route without a model."""
    return {200: {"content": {"application/json": {"example": body}}}}


def as_text(media_type: str, body: str, description: str) -> dict[int | str, dict[str, Any]]:
    """Return the description of a response that isn't JSON, with an example."""
    content = {media_type: {"schema": {"type": "string"}, "example": body}}
    return {200: {"content": content, "description": description}}


def like(row: dict[str, Any], *statuses: int) -> dict[str, Any]:
    """Return the arguments of a route that returns an object like this, or one of these errors."""
    return {"response_model": dict[str, Any], "responses": problems(*statuses) | example(row)}


def describe(app: FastAPI) -> None:
    """Add authentication and complete examples to the app's OpenAPI description."""

    def page() -> dict[str, Any]:
        if app.openapi_schema is None:
            schema = get_openapi(
                title=app.title,
                version=app.version,
                description="Jobs, queues and durable batch operations. Unknown parameters and "
                "fields are rejected.",
                routes=app.routes,
            )
            _complete(app, schema)
            _allow_further_fields(schema)
            schema["components"]["securitySchemes"] = {
                "token": {"type": "http", "scheme": "bearer"},
                "session": {"type": "apiKey", "in": "cookie", "name": COOKIE},
            }
            schema["security"] = [{"token": []}, {"session": []}]
            app.openapi_schema = schema
        return app.openapi_schema

    app.openapi = page  # type: ignore[method-assign]


def _complete(app: FastAPI, schema: dict[str, Any]) -> None:
    """Restore nulls in examples, which FastAPI removes, and add the errors about bodies."""
    for model in _models(BaseModel):
        extra = model.model_config.get("json_schema_extra")
        model_schema = schema["components"]["schemas"].get(model.__name__)
        if model_schema is not None and isinstance(extra, dict) and "examples" in extra:
            model_schema["examples"] = extra["examples"]
    for route in all_routes(app):
        if isinstance(route, APIRoute) and route.include_in_schema:
            for method in route.methods or ():
                operation = schema["paths"][route.path_format][method.lower()]
                described = operation["responses"]
                _put_examples(described, route.responses)
                for status in (413, 415) if "requestBody" in operation else ():
                    described[str(status)] = described["422"] | {"description": _MEANING[status]}


def _allow_further_fields(schema: dict[str, Any]) -> None:
    """Let every response have fields beyond its model's, such as `warnings` and `unreachable`."""
    references = {
        content.get("schema", {}).get("$ref")
        for methods in schema["paths"].values()
        for operation in methods.values()
        for response in operation["responses"].values()
        for content in response.get("content", {}).values()
    }
    for name, model in schema["components"]["schemas"].items():
        if f"#/components/schemas/{name}" in references:
            model["additionalProperties"] = True


def _put_examples(described: dict[str, Any], declared: dict[int | str, dict[str, Any]]) -> None:
    for status, response in declared.items():
        for media, content in response.get("content", {}).items():
            if "example" in content:
                described[str(status)]["content"][media]["example"] = content["example"]


def _models(base: type[BaseModel]) -> Iterator[type[BaseModel]]:
    """Return all models of the description."""
    for model in base.__subclasses__():
        if model.__module__.startswith("awa."):
            yield model
        yield from _models(model)
