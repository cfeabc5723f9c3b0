"""Write an operation as the Python code that submits it."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from awa.batch.kinds import KINDS
from awa.core.query.searching.filter_arguments import search_for

LINE_MAX_CHARS: Final = 80


def submission(client: str, operation: Mapping[str, Any], options: Mapping[str, Any]) -> str:
    """Return the code that previews and submits an operation. `client` is an expression."""
    kind = KINDS[operation["op_kind"]]
    spec = operation["spec"]
    arguments = list(_selection(operation["filter"]))
    if spec.keys() <= kind.spec_fields().keys():
        arguments += _keywords(spec)
    else:  # SQL can store any text as the name of a field, which must not become code
        arguments.append(f"**{spec!r}")
    return _previewed(client, kind.name, arguments, options)


def undo(
    client: str,
    operation_id: str,
    filter: Mapping[str, Any],
    also_ran: bool,
    options: Mapping[str, Any],
) -> str:
    """Return the code that previews and submits an undo."""
    arguments = [repr(operation_id), *_selection(filter)]
    if also_ran:
        arguments.append("also_ran=True")
    return _previewed(client, "undo", arguments, options)


def continuation(client: str, operation_id: str, options: Mapping[str, Any]) -> str:
    """Return the code that continues an operation."""
    start = f"continuation = await {client}.continue_batch_operation"
    return _call(start, [repr(operation_id), *_keywords(options)])


def _previewed(
    client: str, method: str, arguments: Iterable[str], options: Mapping[str, Any]
) -> str:
    lines = [
        _call(f"preview = await {client}.bulk.{method}", [*arguments, "preview=True"]),
        "print(preview['summary'])",
        _call(f"operation = await {client}.bulk.submit", ["preview", *_keywords(options)]),
    ]
    return "\n".join(lines)


def _selection(filter: Mapping[str, Any]) -> Iterator[str]:
    """Yield the argument that selects the jobs, unless the filter is empty."""
    if filter:
        yield repr(search_for(filter) or filter)


def _keywords(options: Mapping[str, Any]) -> Iterator[str]:
    for name, value in options.items():
        written = f"datetime.fromisoformat({value!r})" if name == "not_before" else repr(value)
        yield f"{'allow_all' if name == 'all' else name}={written}"


def _call(start: str, arguments: list[str]) -> str:
    """Return a call on one line, or with a line for each argument if it is long."""
    line = f"{start}({', '.join(arguments)})"
    if len(line) <= LINE_MAX_CHARS:
        return line
    return "\n".join([f"{start}(", *(f"    {argument}," for argument in arguments), ")"])
