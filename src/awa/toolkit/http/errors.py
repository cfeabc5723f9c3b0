"""Turn all errors into the same response: {"error": {"code", "message", "fields", "hint",
"details"}}.

If the database is down, or after an internal error, the reason is only in the log, under the
reference in the response. It may contain hosts, users or statements.
"""

import math
import secrets
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

import orjson
from fastapi import FastAPI, Request, routing
from fastapi.exceptions import RequestValidationError
from fastapi.responses import Response
from psycopg.errors import InsufficientPrivilege
from starlette.exceptions import HTTPException
from starlette.routing import Match, Route
from starlette.types import Scope

from awa.core.db.errors import UNKNOWN_OUTCOME_HINT, Failure, classify
from awa.core.errors import (
    FIELDS_MAX,
    AwaError,
    DatabaseError,
    FieldProblem,
    Forbidden,
    invalid_fields,
    shortened,
)
from awa.core.logs import Log
from awa.core.pydantic_errors import field_problems
from awa.toolkit.hints import for_database

log = Log("awa.api")

RETRY_AFTER_S = 5
TEXT_MAX_CHARS = 1_000

STATUS_OF_CODE: Mapping[str, int] = {
    "invalid": 422,
    "not_confirmed": 422,
    "unknown_job_kind": 422,
    "unauthorized": 401,
    "forbidden": 403,
    "read_only": 403,
    "not_found": 404,
    "conflict": 409,
    "unique_conflict": 409,
    "plan_drifted": 409,
    "plan_expired": 409,
    "key_moved": 409,
    "too_many": 429,
    "too_slow": 503,
    "database": 503,
    "schema_not_migrated": 503,
}
# Failures that are caused by the data or our SQL, so that repeating the request is useless.
_NOT_RETRIABLE = frozenset({Failure.BAD_ROW, Failure.PERMANENT})
_CODE_OF_STATUS = {
    400: "invalid",
    404: "not_found",
    405: "method_not_allowed",
    408: "request_timeout",
    412: "precondition_failed",
    413: "too_large",
    414: "uri_too_long",
    415: "unsupported_media_type",
}


def install(app: FastAPI) -> None:
    """Register the error handlers."""
    for kind in (AwaError, RequestValidationError, HTTPException):
        app.add_exception_handler(kind, _response)


def response_to(request: Request, error: Exception) -> Response:
    """Return the response for any error."""
    match error:
        case AwaError():
            return of_awa_error(error, getattr(request.state, "awa_database", None))
        case RequestValidationError():
            return _of_invalid_request(error)
        case HTTPException():
            return _of_http_error(request, error)
    return of_unexpected(error)


def problem(
    status: int,
    code: str,
    message: str,
    *,
    fields: Sequence[FieldProblem] = (),
    hint: str | None = None,
    details: Mapping[str, Any] | None = None,
    headers: Mapping[str, str] | None = None,
) -> Response:
    """Build an error response."""
    short = partial(shortened, max_chars=TEXT_MAX_CHARS)  # they may repeat what the client has sent
    field_errors = [
        {"field": short(invalid.field), "message": short(invalid.message)}
        for invalid in fields[:FIELDS_MAX]
    ]
    error: dict[str, Any] = {"code": code, "message": short(message), "fields": field_errors}
    if hint:
        error["hint"] = hint
    if details:
        error["details"] = dict(details)
    body = orjson.dumps({"error": error}, default=str)
    return Response(body, status, headers=dict(headers or {}), media_type="application/json")


def of_awa_error(error: AwaError, database: str | None = None) -> Response:
    """Return the response for an AwaError, perhaps about one `database` of a fleet."""
    if isinstance(error, DatabaseError) and isinstance(error.__cause__, InsufficientPrivilege):
        log.warning("%s", error.message)
        error = Forbidden(
            "the server's database role isn't allowed to do this",
            hint="make it an operator with awa.grant_role; the server's log names the privilege",
        )
    status = STATUS_OF_CODE.get(error.code)
    if status is None or (isinstance(error, DatabaseError) and classify(error) in _NOT_RETRIABLE):
        return of_unexpected(error)
    message = error.message
    hint = error.hint and for_database(error.hint, database)
    # A retryable error, such as a deadlock, keeps its message, because the database is up.
    if error.code == "database" and not (error.details or {}).get("retryable"):
        reference = secrets.token_hex(4)
        log.warning("%s [%s]: %s", error.code, reference, error.message)
        message = "the database is not available"
        hint = f"see the server's log, reference {reference}"
        if (error.details or {}).get("outcome_unknown"):
            hint = f"{UNKNOWN_OUTCOME_HINT}; {hint}"
    return problem(
        status,
        error.code,
        message,
        fields=error.fields,
        hint=hint,
        details=error.details,
        headers=_headers_for(status, error.details or {}),
    )


def of_unexpected(error: BaseException) -> Response:
    """Return the response for an internal error. Log and response contain the same reference."""
    reference = secrets.token_hex(4)
    log.error("unexpected error [%s]", reference, exc_info=error)
    hint = f"see the server's log, reference {reference}"
    return problem(500, "internal", "internal server error", hint=hint)


async def _response(request: Request, error: Exception) -> Response:
    return response_to(request, error)


def _of_http_error(request: Request, error: HTTPException) -> Response:
    code = _CODE_OF_STATUS.get(error.status_code, "invalid")
    message = {
        404: f"there is no page or resource at {request.url.path}",
        405: f"{request.method} is not supported at {request.url.path}",
    }.get(error.status_code, str(error.detail))
    headers = dict(error.headers or {})
    if error.status_code == 405:
        headers["Allow"] = ", ".join(methods_at(request.app, request.scope))
    return problem(error.status_code, code, message, headers=headers)


def _of_invalid_request(error: RequestValidationError) -> Response:
    # The first part of a location is "body", "query" or "path", which isn't part of the field's
    # name.
    errors = [
        {**invalid, "loc": invalid["loc"][1:] or invalid["loc"]} for invalid in error.errors()
    ]
    return of_awa_error(invalid_fields("request", field_problems(errors, show_values=False)))


def _headers_for(status: int, details: Mapping[str, Any]) -> dict[str, str]:
    if status == 401:
        return {"WWW-Authenticate": 'Bearer realm="awa"'}
    if status in {429, 503}:
        return {"Retry-After": str(math.ceil(details.get("retry_after_s", RETRY_AFTER_S)))}
    return {}


def all_routes(app: FastAPI) -> list[Route]:
    """Return all routes that have an endpoint, also those of included routers."""
    routes = (context.original_route for context in routing.iter_route_contexts(app.routes))
    return [route for route in routes if isinstance(route, Route)]


def methods_at(app: FastAPI, scope: Scope) -> list[str]:
    """Return the methods that are allowed at a request's path."""
    methods: set[str] = set()
    for route in all_routes(app):
        if route.matches(scope)[0] is not Match.NONE:
            methods |= route.methods or set()
    return sorted(methods | {"HEAD"} if "GET" in methods else methods)
