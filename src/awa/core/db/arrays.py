"""Arrays in PostgreSQL's binary format, for statements that pass many jobs.

psycopg writes arrays element by element in Python, which costs more than the rest of a small
insert. These functions pack them in one pass. Use them with `%(name)b`.
"""

import json
import re
from collections.abc import Sequence
from struct import pack

from psycopg import ProgrammingError, adapters, pq
from psycopg.adapt import AdaptersMap, Dumper, PyFormat

_BEYOND_ASCII = re.compile(r"[^\x00-\x7f]")
# PostgreSQL passes on UTF-8 unchanged if both sides have one of these encodings.
_UNCONVERTED = {b"UTF8", b"SQL_ASCII"}
_INT4_OID = 23
_INT8_OID = 20
_JSON_OID = 114


class BinaryArray:
    """An array in PostgreSQL's binary format, created by the functions below."""

    __slots__ = ("payload",)

    def __init__(self, payload: bytes) -> None:
        self.payload = payload


class Int4Array(BinaryArray):
    """int4[]"""


class Int8Array(BinaryArray):
    """int8[]"""


class JsonArray(BinaryArray):
    """json[]. Drivers other than psycopg send `values` in their own format."""

    __slots__ = ("values",)

    def __init__(self, payload: bytes, values: Sequence[bytes]) -> None:
        super().__init__(payload)
        self.values = values


def int4_array(values: Sequence[int]) -> Int4Array:
    """Return integers of 4 bytes. None isn't allowed."""
    return Int4Array(_header(_INT4_OID, len(values)) + _packed("i", 4, values))


def int8_array(values: Sequence[int]) -> Int8Array:
    """Return integers of 8 bytes. None isn't allowed."""
    return Int8Array(_header(_INT8_OID, len(values)) + _packed("q", 8, values))


def json_array(values: Sequence[bytes]) -> JsonArray:
    """Return JSON documents, as UTF-8, for a parameter of the type json[]."""
    parts = [_header(_JSON_OID, len(values))]
    for value in values:
        parts.append(len(value).to_bytes(4, "big"))
        parts.append(value)
    return JsonArray(b"".join(parts), values)


def _header(oid: int, length: int) -> bytes:
    """Return the header of a binary array: dimensions, null flag, element type, length and lower
    bound.
    """
    return pack(">iiIii", 1, 0, oid, length, 1) if length else pack(">iiI", 0, 0, oid)


def _packed(code: str, size: int, values: Sequence[int]) -> bytes:
    fields = [size] * (2 * len(values))
    fields[1::2] = values
    return pack(">" + f"i{code}" * len(values), *fields)


class _ArrayDumper(Dumper):
    format = pq.Format.BINARY

    def dump(self, obj: BinaryArray) -> bytes:
        return obj.payload


class _Int4ArrayDumper(_ArrayDumper):
    oid = 1007


class _Int8ArrayDumper(_ArrayDumper):
    oid = 1016


class _JsonArrayDumper(_ArrayDumper):
    oid = 199

    def dump(self, obj: BinaryArray) -> bytes:
        """Escape characters that another encoding of the connection or the database may lack."""
        if isinstance(obj, JsonArray) and self.connection is not None:
            status = self.connection.pgconn.parameter_status
            if not {status(b"client_encoding"), status(b"server_encoding")} <= _UNCONVERTED:
                return json_array(list(map(_escaped, obj.values))).payload
        return obj.payload


def _escaped(text: bytes) -> bytes:
    """Return a JSON document in ASCII."""
    if text.isascii():
        return text
    return _BEYOND_ASCII.sub(lambda match: json.dumps(match[0])[1:-1], text.decode()).encode()


def register_dumpers(context: AdaptersMap) -> None:
    """Register these arrays, for connections that were opened before this module was imported.

    Only if necessary, because that copies all adapters of the connection.
    """
    try:
        context.get_dumper(JsonArray, PyFormat.BINARY)
    except ProgrammingError:
        context.register_dumper(Int4Array, _Int4ArrayDumper)
        context.register_dumper(Int8Array, _Int8ArrayDumper)
        context.register_dumper(JsonArray, _JsonArrayDumper)


register_dumpers(adapters)
