"""The route class of the API, and parameters that several routes share.

Access is checked before the body is read. Unknown parameters and fields are errors, because a
misspelt filter would select more jobs. Names of queues and schedules (`{queue:name}`) may contain
slashes.
"""

from collections.abc import Callable, Coroutine
from functools import wraps
from typing import Annotated, Any

from fastapi import APIRouter, Header, Path, Query, Request, Response
from fastapi.routing import APIRoute
from pydantic import AliasChoices, BaseModel
from pydantic import ValidationError as PydanticError
from starlette.convertors import StringConvertor, register_url_convertor
from starlette.exceptions import HTTPException

from awa.core.checks import JOB_ID_MAX, PAGE_MAX_ROWS
from awa.core.errors import FieldProblem, NotFound, ValidationError, invalid_fields
from awa.core.json import LossyJsonError, loads_strictly
from awa.core.pydantic_errors import PROBLEMS_MAX_COUNT, field_problems, unknown_field
from awa.core.query.redaction.marks import refuse_marks
from awa.core.query.redaction.masking import Mask
from awa.toolkit.http.access import Right, right_of
from awa.toolkit.http.admission import admit
from awa.toolkit.http.context import filtering_as_caller, served, shown_to
from awa.toolkit.http.fleet import select_job
from awa.toolkit.http.forms import media_type, parsed, read_bounded
from awa.toolkit.http.openapi import AUTHORIZED
from awa.toolkit.http.parameters import body_model, query_names

BODY_MAX_BYTES = 4 * 1024 * 1024
BODY_MAX_VALUES = 200_000
FIELD_NAME_MAX_CHARS = 200


class GuardedRoute(APIRoute):
    """A route that checks access and its body. Use it as APIRouter(route_class=GuardedRoute)."""

    def __init__(self, path: str, endpoint: Callable[..., Any], **options: Any) -> None:
        super().__init__(path, _hiding_secrets(endpoint), **options)

    def get_route_handler(self) -> Callable[[Request], Coroutine[Any, Any, Response]]:
        handle = super().get_route_handler()
        right = right_of(self.endpoint)
        accepted = query_names(self)
        is_of_job = self.endpoint.__annotations__.get("id") == JobId
        model = body_model(self)

        async def guarded(request: Request) -> Response:
            await admit(request, right)
            with filtering_as_caller(request):
                return await admitted(request)

        async def admitted(request: Request) -> Response:
            _refuse_unknown_query(request, accepted)
            if is_of_job and served(request).members:
                await select_job(request, job_number(request.path_params["id"]))
            if request.method == "GET":
                return await handle(request)
            if "if-match" in request.headers and 412 not in self.responses:
                raise HTTPException(412, "this endpoint doesn't support If-Match")
            if model is not None:
                _require_json(request)
            bounded = _as_json(request)
            # The response of an outside system is its own data, and wasn't copied from a page.
            await bounded.read(model, is_foreign=right is Right.RESPOND)
            return await handle(bounded)

        return guarded


def _hiding_secrets(endpoint: Callable[..., Any]) -> Callable[..., Any]:
    """Hide the secrets in the document that an endpoint returns."""
    if getattr(endpoint, "hides_secrets", False):  # including a router copies its routes
        return endpoint

    @wraps(endpoint)
    async def hiding(**kwargs: Any) -> Any:
        document = await endpoint(**kwargs)
        return shown_to(kwargs["request"], document) if "request" in kwargs else document

    vars(hiding)["hides_secrets"] = True
    return hiding


def api_router(prefix: str, tag: str) -> APIRouter:
    """Return a router for endpoints that require authorization."""
    return APIRouter(prefix=prefix, route_class=GuardedRoute, tags=[tag], responses=AUTHORIZED)


class _BoundedRequest(Request):
    """A request whose body is read and checked before FastAPI parses it."""

    checked_body = b""
    checked_json: Any = None

    async def read(self, model: type[BaseModel] | None, *, is_foreign: bool) -> None:
        """Read the body. Raises an error unless it is empty, or JSON with no unknown fields or NUL
        characters.
        """
        body = await read_bounded(self, BODY_MAX_BYTES)
        if body.strip():  # otherwise FastAPI reports what is missing
            self.checked_body = body
            self.checked_json = await parsed(
                self, body, lambda body: _parse(body, model, is_foreign)
            )

    async def body(self) -> bytes:
        return self.checked_body

    async def json(self) -> Any:
        return self.checked_json


def _parse(body: bytes, model: type[BaseModel] | None, is_foreign: bool) -> Any:
    try:
        value = loads_strictly(text := body.decode("utf-8-sig"))
    except LossyJsonError as problem:
        raise _refused("body", f"has a {problem}") from None
    except ValueError as problem:
        if isinstance(problem, UnicodeDecodeError) or b"\0" in body:  # as in UTF-16
            raise _refused("body", "is not UTF-8 text; save or send it as UTF-8") from None
        raise _refused("body", f"is not JSON: {problem}") from None
    if model is None and value not in ({}, None):
        raise _refused("body", "is not supported by this endpoint")
    _refuse_countless_values(value)
    if "\\u0000" in text:
        _refuse_nul(value)
    if model is None or not isinstance(value, dict):
        return value  # FastAPI reports the wrong type
    _refuse_unknown_fields(value, _field_names(model))
    if not is_foreign:
        refuse_marks(value)
    try:
        return model.model_validate(value)  # FastAPI doesn't validate an instance again
    except PydanticError as problem:
        reported = field_problems(problem.errors(), show_values=False)
        problems = [FieldProblem(cause.field or "body", cause.message) for cause in reported]
        raise invalid_fields("request", problems) from None


def _refuse_unknown_query(request: Request, accepted: list[str]) -> None:
    pairs = request.query_params.multi_items()
    received = [name for name, _ in pairs]
    unknown = [name for name in dict.fromkeys(received) if name not in accepted]
    problems = [_unknown(name, accepted) for name in unknown[:PROBLEMS_MAX_COUNT]]
    problems += [
        FieldProblem(name, "is given twice") for name in accepted if received.count(name) > 1
    ]
    problems += [
        FieldProblem(name, "contains a NUL character") for name, value in pairs if "\0" in value
    ]
    if problems:
        raise invalid_fields("query", problems)


def _unknown(name: str, accepted: list[str]) -> FieldProblem:
    if not accepted:
        return FieldProblem(name, "no query parameters are supported")
    return unknown_field(name, accepted)


def _require_json(request: Request) -> None:
    """Raise an error unless the body is JSON or has no media type. Forms are rejected."""
    if media_type(request) not in {"", "application/json"}:
        raise HTTPException(415, "the body must be JSON: send Content-Type: application/json")


def _as_json(request: Request) -> _BoundedRequest:
    headers = [pair for pair in request.scope["headers"] if pair[0] != b"content-type"]
    headers.append((b"content-type", b"application/json"))
    return _BoundedRequest({**request.scope, "headers": headers}, request.receive)


def _field_names(model: type[BaseModel]) -> list[str]:
    names: list[str] = []
    for name, field in model.model_fields.items():
        alias = field.validation_alias
        choices = alias.choices if isinstance(alias, AliasChoices) else [alias or name]
        names += [str(choice) for choice in choices]
    return names


def _refuse_unknown_fields(value: dict[str, Any], accepted: list[str]) -> None:
    unknown = [name for name in value if name not in accepted][:PROBLEMS_MAX_COUNT]
    if unknown:
        raise invalid_fields("request", [unknown_field(name, accepted) for name in unknown])


def _refuse_countless_values(value: Any) -> None:
    """Limit the later work on a body, which a thread can't isolate while it holds the GIL."""
    values = [value]
    for part in values:
        if isinstance(part, (dict, list)):
            values += part.values() if isinstance(part, dict) else part
            if len(values) > BODY_MAX_VALUES:
                raise HTTPException(413, f"the body has more than {BODY_MAX_VALUES:,} JSON values")


def _refuse_nul(value: Any) -> None:
    """Raise an error for NUL, which PostgreSQL can't store."""
    stack: list[tuple[str, Any]] = [("", value)]
    while stack:
        name, part = stack.pop()
        name = name[:FIELD_NAME_MAX_CHARS]  # it is copied for each value below it
        if isinstance(part, str) and "\0" in part:
            raise _refused(name or "body", "contains a NUL character")
        if isinstance(part, dict):
            if any("\0" in key for key in part):
                raise _refused(name or "body", "has a field name with a NUL character")
            stack += [(f"{name}.{key}" if name else key, below) for key, below in part.items()]
        elif isinstance(part, list):
            stack += [(f"{name}[{index}]", below) for index, below in enumerate(part)]


def _refused(field: str, message: str) -> ValidationError:
    return ValidationError(f"{field} {message}", fields=[FieldProblem(field, message)])


CURSOR_MAX_CHARS = 8_000  # in a fleet, a cursor has a position for each database


class _Name(StringConvertor):
    regex = r"[\s\S]+"


register_url_convertor("name", _Name())

# An id that isn't a UUID returns 404, like an unknown one.
OperationId = Annotated[
    str,
    Path(examples=["0d8f2f8e-4a39-4a7c-9a53-0a4e7b1c9f10"], json_schema_extra={"format": "uuid"}),
]
Limit = Annotated[int, Query(ge=1, le=PAGE_MAX_ROWS, description="maximum number of rows")]
Cursor = Annotated[
    str | None,
    Query(max_length=CURSOR_MAX_CHARS, description="`next_cursor` of the previous page"),
]
# The cursor of a page that is sorted by name.
NameCursor = Annotated[
    str | None,
    Query(max_length=1_200, description="`next_cursor` of the previous page"),
]
Search = Annotated[
    str | None,
    Query(max_length=200, description="only names that contain this text, ignoring case"),
]
IfMatch = Annotated[
    str | None, Header(description="an ETag of the object; 412 if it has changed since")
]
JobId = Annotated[str, Path(examples=["41007"], json_schema_extra={"format": "int64"})]
QueueName = Annotated[str, Path(examples=["email"])]


def mask_of(request: Request) -> Mask:
    """Return the names of fields whose values are hidden."""
    return Mask.of(served(request).settings.masked_keys)


def job_number(text: str) -> int:
    """Return the job id of a path, or raise NotFound if it isn't one."""
    if text.isascii() and text.isdecimal() and len(text) <= 19 and 0 < int(text) <= JOB_ID_MAX:
        return int(text)
    raise NotFound(f"there is no job {text[:40]!r}", hint="a job id is a whole number above 0")
