"""Derive the source of `methods.py` from the kinds, so that editors and type checkers see them."""

import inspect
import textwrap
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from awa.batch.kinds import KINDS, Kind
from awa.batch.request.options import OperationOptions, OptionsWithoutReason, SubmitOptions
from awa.core.states import JobState

PATH: Final = Path(__file__).with_name("methods.py")
DOCSTRING_MAX_CHARS: Final = 92

_SCALARS: Final = {
    "string": "str",
    "integer": "int",
    "number": "float",
    "boolean": "bool",
    "null": "None",
}
_MODULE: Final = '''\
"""Generated from the kinds by `python -m awa.apps.client.generate`; do not edit."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any, Literal, Unpack, overload

from awa.batch.client.bulk.base import BulkBase
from awa.batch.request.options import OperationOptions, OptionsWithoutReason, SubmitOptions
from awa.core.query.filter import JobFilter


class Bulk[OperationResult, PreviewResult](BulkBase[OperationResult, PreviewResult]):
    """The methods of `client.bulk`: one for each kind of operation, and those that all kinds share.

    Await their results, unless the client is an `awa.Client`.
    """
{methods}
'''
_METHOD: Final = '''
@overload
def {name}({change}, preview: Literal[False] = False, {options}) -> OperationResult: ...
@overload
def {name}({change}, preview: Literal[True]) -> PreviewResult: ...
@overload
def {name}({change}, preview: bool) -> OperationResult | PreviewResult: ...
def {name}({change}, preview: bool = False, {options}) -> OperationResult | PreviewResult:
    """{docstring}
    """
    return self._change("{name}", {{{spec}}}, filter, preview, dict(options, allow_all=allow_all))
'''


def source() -> str:
    """Return the text of `methods.py`, before it is formatted."""
    methods = "".join(_method(KINDS[name]) for name in sorted(KINDS))
    return _MODULE.format(methods=textwrap.indent(methods, "    "))


def _method(kind: type[Kind]) -> str:
    schemas = kind.model_json_schema()["properties"]
    parameters = ["self", "filter: str | JobFilter | Mapping[str, Any] | None = None", "*"]
    for name, field in kind.spec_fields().items():
        default = "" if field.is_required() else f" = {field.default!r}"
        parameters.append(f"{name}: {_annotation(schemas[name])}{default}")
    return _METHOD.format(
        name=kind.name,
        change=", ".join(parameters),
        options=f"allow_all: bool = False, **options: Unpack[{_options(kind).__name__}]",
        docstring=textwrap.indent(_docstring(kind), "    ").lstrip(),
        spec=", ".join(f"{name!r}: {name}" for name in schemas),
    )


def _annotation(schema: Mapping[str, Any]) -> str:
    """Return the Python type for the JSON schema of a field."""
    match schema:
        case {"anyOf": choices}:
            return " | ".join(map(_annotation, choices))
        case {"enum": values}:
            return f"Literal{values!r}"
        case {"format": "date-time"}:
            return "datetime | str"
        case {"type": "array", "items": items}:
            return f"list[{_annotation(items)}]"
        case {"type": "object", "additionalProperties": dict(values)}:
            return f"dict[str, {_annotation(values)}]"
        case {"type": "object"}:
            return "dict[str, Any]"
        case {"type": scalar}:
            return _SCALARS[scalar]
    return "object"


def _options(kind: type[Kind]) -> type:
    """Return the options of a submission, except those whose name the spec uses."""
    names = SubmitOptions.__annotations__.keys() - kind.spec_fields().keys()
    for options in (SubmitOptions, OperationOptions, OptionsWithoutReason):
        if options.__annotations__.keys() == names:
            return options
    raise LookupError(f"{kind.name} needs a TypedDict with exactly these options: {sorted(names)}")


def _docstring(kind: type[Kind]) -> str:
    details = inspect.getdoc(kind) or ""
    if not kind.source.letters:
        by_default = kind.parse(kind.example()).states
        states = ", ".join(state for state in JobState if state in by_default)
        details += f" It selects jobs in these states: {states}."
    if kind.for_dead_letters:
        details += f" For dead letters, use `{kind.for_dead_letters}`."
    if not kind.undoable:
        details += " This can't be undone."
    arguments = {
        "filter": 'A search such as `"queue:mail age:>1h"`, an `awa.JobFilter` or a mapping.',
        **{name: _description(kind, name) for name in kind.spec_fields()},
        "preview": "Change nothing, and return a preview that you can pass to `submit`.",
        "allow_all": "Confirm that an empty search is meant to select every job.",
        "**options": "Without `preview`, the other options of `submit_batch_operation`.",
    }
    entries = [
        textwrap.fill(f"    {name}: {text}", DOCSTRING_MAX_CHARS, subsequent_indent=" " * 8)
        for name, text in arguments.items()
    ]
    paragraphs = [
        kind.summary or f"{kind.title}.",
        textwrap.fill(details, DOCSTRING_MAX_CHARS),
        "\n".join(["Args:", *entries]),
        "Returns:\n    The new operation, or the preview, whose `summary` you can print.",
    ]
    return "\n\n".join(paragraphs)


def _description(kind: type[Kind], name: str) -> str:
    field = kind.spec_fields()[name]
    return kind.python_help.get(name) or f"{field.title}. {field.description or ''}"
