"""The docstrings of public names describe each parameter and the result."""

import inspect
import re
import sys
from typing import Any, is_typeddict

from docs.tools.docstrings import docstring_of, entries, sections
from docs.tools.python_api import DESCRIBED_ELSEWHERE, NOT_CONSTRUCTED, public_objects

from awa.core import lazy

NO_RESULT = r"None|NoReturn|\w+\[(None, )*(None|NoReturn)\]"  # also of coroutines and `with`
# The blocking client copies its docstrings, which tests/apps/client/test_blocking.py checks.
PUBLIC = {
    thing: path
    for path, thing in reversed(public_objects().items())
    if not path.startswith("awa.Client.")
    if not inspect.isclass(thing)
    or not issubclass(thing, (BaseException, str, *DESCRIBED_ELSEWHERE, *NOT_CONSTRUCTED))
}


def parameters_of(thing: Any) -> set[str]:
    """Return the names that a caller can pass, with the keys of `**options: Unpack[…]`."""
    if is_typeddict(thing):
        return set(thing.__annotations__)
    names = set()
    # Unwrapping leaves out the deprecated parameters that a wrapper accepts and ignores.
    for name, parameter in inspect.signature(inspect.unwrap(thing)).parameters.items():
        if unpacked := re.search(r"Unpack\[([\w.]+)", str(parameter.annotation)):
            namespace = vars(sys.modules[inspect.unwrap(thing).__module__])
            options = eval(unpacked[1], {"awa": sys.modules["awa"], **namespace})
            if hasattr(options, "__forward_arg__"):
                options = eval(options.__forward_arg__, {"lazy": lazy})
            names |= set(options.__annotations__)
        elif name != "self" and not name.startswith("_"):
            names.add(name)
    return names


def documented(thing: Any, heading: str) -> dict[str, str]:
    return dict(entries(sections(docstring_of(thing)).get(heading, "")))


def accepts_any_keyword(thing: Any) -> bool:
    return not is_typeddict(thing) and any(
        parameter.kind is parameter.VAR_KEYWORD and "Unpack" not in str(parameter.annotation)
        for parameter in inspect.signature(thing).parameters.values()
    )


def test_every_parameter_is_documented():
    problems = []
    for thing, path in PUBLIC.items():
        names = set()
        for name, text in (documented(thing, "Args") | documented(thing, "Attributes")).items():
            names.add(name.lstrip("*"))
            if name.startswith("**"):  # it may list options that another docstring explains
                names.update(re.findall(r"`(\w+)`", text))
        if missing := parameters_of(thing) - names:
            problems.append(f"{path}: {', '.join(sorted(missing))}")
    assert not problems, "\n".join(problems)


def test_every_documented_parameter_exists():
    problems = []
    for thing, path in PUBLIC.items():
        heading = "Attributes" if is_typeddict(thing) else "Args"
        stale = {name.lstrip("*") for name in documented(thing, heading)} - parameters_of(thing)
        if not is_typeddict(thing):
            stale -= inspect.signature(thing).parameters.keys()
        if stale and not accepts_any_keyword(thing):
            problems.append(f"{path}: {', '.join(sorted(stale))}")
    assert not problems, "\n".join(problems)


def test_every_result_is_documented():
    problems = [
        path
        for thing, path in PUBLIC.items()
        if inspect.isroutine(thing)
        if not re.fullmatch(NO_RESULT, str(inspect.signature(thing).return_annotation))
        if not sections(docstring_of(thing)).keys() & {"Returns", "Yields"}
    ]
    assert not problems, "\n".join(problems)
