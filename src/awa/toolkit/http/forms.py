"""Read the forms of pages, with the same limits and checks as JSON bodies."""

import asyncio
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any
from urllib.parse import parse_qsl

from fastapi import Request
from python_multipart import create_form_parser
from starlette.exceptions import HTTPException

from awa.core.errors import invalid_field
from awa.core.query.redaction.marks import refuse_marks
from awa.toolkit.http.access import ANONYMOUS
from awa.toolkit.http.context import served
from awa.toolkit.http.shares import Share

ANONYMOUS_MAX_BYTES = 4 * 1024
ANONYMOUS_MAX_S = 10.0
BODY_MAX_S = 30.0
INLINE_MAX_BYTES = 64 * 1024


async def read_bounded(request: Request, max_bytes: int) -> bytes:
    """Return the whole body. Raises HTTPException 413 if it is too long, and 408 if too slow.

    Callers without a credential have lower limits.
    """
    max_s = BODY_MAX_S
    if getattr(request.state, "caller", ANONYMOUS) is ANONYMOUS:
        max_bytes = ANONYMOUS_MAX_BYTES
        max_s = ANONYMOUS_MAX_S
    declared = request.headers.get("content-length", "")
    if declared.isdecimal() and int(declared[:20]) > max_bytes:
        raise _too_large(max_bytes)
    received = bytearray()
    try:
        async with asyncio.timeout(max_s):
            async for part in request.stream():
                received += part
                if len(received) > max_bytes:
                    raise _too_large(max_bytes)
    except TimeoutError:
        message = f"the body didn't arrive within {max_s:g} s"
        raise HTTPException(408, message, {"Connection": "close"}) from None
    return bytes(received)


async def parsed[T](request: Request, body: bytes, parse: Callable[[bytes], T]) -> T:
    """Parse a body. Large ones are parsed in a thread, one at a time."""
    if len(body) <= INLINE_MAX_BYTES:
        return parse(body)
    async with served(request).shares.taking([Share("large requests", 1)]):
        return await asyncio.to_thread(parse, body)


async def off_loop[T](request: Request, work: Callable[[], T]) -> T:
    """Run `work`, whose cost grows with the request's JSON body, as `parsed` does."""
    return await parsed(request, await request.body(), lambda _: work())


def media_type(request: Request) -> str:
    """Return the media type of the body in lower case, without parameters."""
    return request.headers.get("content-type", "").partition(";")[0].strip().lower()


def _too_large(max_bytes: int) -> HTTPException:
    return HTTPException(413, f"the body is longer than {max_bytes} bytes")


FORM_MAX_BYTES = 1024 * 1024
FORM_MAX_FIELDS = 5_000
UPLOAD_MAX_BYTES = 32 * 1024 * 1024
PASTED = "values"
_MULTIPART = "multipart/form-data"
_FORM = "application/x-www-form-urlencoded"
_ANY_FORM = frozenset({_FORM, _MULTIPART, "text/plain"})


class Form:
    """The fields of a form. A name may occur several times.

    `files` has the name and the content of each uploaded file.
    """

    def __init__(self, pairs: Sequence[tuple[str, str]]) -> None:
        self.files: dict[str, tuple[str, bytes]] = {}
        values: dict[str, list[str]] = {}
        for name, value in pairs:
            values.setdefault(name, []).append(value)
        self._values: Mapping[str, list[str]] = values

    def __contains__(self, name: object) -> bool:
        return name in self._values

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def required(self, name: str) -> str:
        """Return the field's text. Raises ValidationError if it is missing or given twice."""
        values = self.many(name)
        if len(values) != 1:
            raise invalid_field(name, "is given twice" if values else "is missing")
        return values[0]

    def get(self, name: str, default: str = "") -> str:
        """Return the field's text, or `default`. Raises ValidationError if it is given twice."""
        return self.required(name) if name in self else default

    def many(self, name: str) -> list[str]:
        """Return all texts of a name, in order."""
        return list(self._values.get(name, ()))


def is_form(request: Request) -> bool:
    """Return whether the body is a form, which any website can send."""
    return media_type(request) in _ANY_FORM


async def read_form(request: Request) -> Form:
    """Read the form. Can be called again. Raises HTTPException 413 and 415, and ValidationError."""
    form = getattr(request.state, "form", None)
    if not isinstance(form, Form):
        form = request.state.form = await _read(request)
    return form


def takes_files[T](endpoint: T) -> T:
    """Declare that the form of an endpoint may contain a file, or its text in `PASTED`."""
    vars(endpoint)["takes_files"] = True
    return endpoint


async def _read(request: Request) -> Form:
    if media_type(request) == _MULTIPART and hasattr(request.scope.get("endpoint"), "takes_files"):
        parse = partial(_parse_parts, request.headers["content-type"])
        return await parsed(request, await read_bounded(request, UPLOAD_MAX_BYTES), parse)
    if media_type(request) != _FORM:
        raise HTTPException(415, f"the body must be a form: Content-Type: {_FORM}")
    return await parsed(request, await read_bounded(request, FORM_MAX_BYTES), _parse)


def _parse(body: bytes) -> Form:
    try:
        pairs = parse_qsl(
            body.decode("ascii"),
            keep_blank_values=True,
            errors="strict",
            max_num_fields=FORM_MAX_FIELDS,
        )
    except UnicodeDecodeError:
        raise invalid_field("form", "is not UTF-8 text, percent-encoded") from None
    except ValueError:
        raise invalid_field("form", f"has more than {FORM_MAX_FIELDS} fields") from None
    return _checked(pairs)


def _parse_parts(content_type: str, body: bytes) -> Form:
    fields, files = _parts(content_type, body)
    texts = [(field.field_name, field.value or b"") for field in fields]
    if sum(len(name + text) for name, text in texts if name != PASTED.encode()) > FORM_MAX_BYTES:
        raise HTTPException(413, f"the form's fields are longer than {FORM_MAX_BYTES} bytes")
    try:
        form = _checked([(name.decode(), text.decode()) for name, text in texts])
        for file in files:
            if file.file_name:  # its name is empty if no file was chosen
                file.file_object.seek(0)
                content = file.file_object.read()
                form.files[file.field_name.decode()] = (file.file_name.decode()[:200], content)
    except UnicodeDecodeError:
        raise invalid_field("form", "is not UTF-8 text") from None
    return form


def _parts(content_type: str, body: bytes) -> tuple[list[Any], list[Any]]:
    """Return the text fields and the files of an upload, as the library gives them."""
    if not body.endswith((b"--", b"--\r\n")):  # the parser would leave out the last part
        raise invalid_field("form", "is incomplete")
    fields: list[Any] = []
    files: list[Any] = []
    headers = {"Content-Type": content_type.encode("latin-1")}
    # A list may have personal data, which stays off the disk.
    config = {"MAX_MEMORY_FILE_SIZE": len(body)}
    try:
        parser = create_form_parser(headers, fields.append, files.append, config=config)
        for start in range(0, len(body), INLINE_MAX_BYTES):
            parser.write(body[start : start + INLINE_MAX_BYTES])
            if len(fields) + len(files) > FORM_MAX_FIELDS:
                break
    except ValueError:
        raise invalid_field("form", f"is not valid {_MULTIPART}") from None
    if len(fields) + len(files) > FORM_MAX_FIELDS or len(files) > 1:
        raise invalid_field("form", f"has more than {FORM_MAX_FIELDS} fields or one file")
    if not all(part.field_name for part in (*fields, *files)):
        raise invalid_field("form", "has a field without a name")
    return fields, files


def _checked(pairs: Sequence[tuple[str, str]]) -> Form:
    for name, value in pairs:
        if "\0" in name or "\0" in value:
            raise invalid_field(name.replace("\0", "") or "form", "contains a NUL character")
        if "." not in name:  # the fields of a spec, which its page checks
            refuse_marks({name: value})
    return Form(pairs)
