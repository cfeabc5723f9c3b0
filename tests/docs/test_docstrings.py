"""The docstrings of public names describe each parameter and the result."""

import inspect
import pydoc
import re
import sys
from annotationlib import Format
from typing import Any, is_typeddict

import pytest
from docs.tools.docstrings import docstring_of, entries, sections
from docs.tools.python_api import NOT_CONSTRUCTED, public_objects

import awa
from awa.core import lazy
from awa.core.outcome import Decision

NO_RESULT = r"None|NoReturn|\w+\[(None, )*(None|NoReturn)\]"  # also of coroutines and `with`


def is_checked(thing: Any) -> bool:
    """Return whether applications call this object, and learn from its docstring how to."""
    if not inspect.isclass(thing) or issubclass(thing, Decision) or thing is awa.TerminalError:
        return True
    return not issubclass(
        thing, (BaseException, str, awa.Settings, awa.JobFilter, *NOT_CONSTRUCTED)
    )


def django_objects() -> dict[str, Any]:
    backend = pytest.importorskip("awa.contrib.django.backend")
    clients = pytest.importorskip("awa.contrib.django.clients")
    methods = {
        f"DjangoClient.{name}": method
        for name, method in vars(clients.DjangoClient).items()
        if not name.startswith("_")
        if not name.endswith("_sync")  # these copy the signature and docstring of the async method
    }
    functions = (backend.draft, backend.retries, clients.make_client)
    return methods | {function.__name__: function for function in functions}


@pytest.fixture(scope="module", params=[public_objects, django_objects])
def public(request) -> dict[Any, str]:
    # The blocking client copies its docstrings, which tests/apps/client/test_blocking.py checks.
    return {
        thing: path
        for path, thing in reversed(request.param().items())
        if not path.startswith("awa.Client.") and is_checked(thing)
    }


def signature_of(thing: Any) -> inspect.Signature:
    if thing.__init__ is Exception.__init__:  # which has no signature to inspect
        return inspect.signature(lambda *args: None)
    return inspect.signature(thing, annotation_format=Format.STRING)


def parameters_of(thing: Any) -> set[str]:
    """Return the names that a caller can pass, with the keys of `**options: Unpack[…]`."""
    if is_typeddict(thing):
        return set(thing.__annotations__)
    names = set()
    for name, parameter in signature_of(inspect.unwrap(thing)).parameters.items():
        if unpacked := re.search(r"Unpack\[([\w.]+)", str(parameter.annotation)):
            namespace = vars(sys.modules[inspect.unwrap(thing).__module__])
            options = eval(unpacked[1], {"awa": awa, **namespace})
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
        for parameter in signature_of(thing).parameters.values()
    )


def test_every_parameter_is_documented(public):
    problems = []
    for thing, path in public.items():
        names = set()
        for name, text in (documented(thing, "Args") | documented(thing, "Attributes")).items():
            names.add(name.lstrip("*"))
            if name.startswith("**"):  # it may list options that another docstring explains
                names.update(re.findall(r"`(\w+)`", text))
                if "options of `submit_batch_operation`" in " ".join(text.split()):
                    names.update(parameters_of(awa.AsyncClient.submit_batch_operation))
        if missing := parameters_of(thing) - names:
            problems.append(f"{path}: {', '.join(sorted(missing))}")
    assert not problems, "\n".join(problems)


def test_every_documented_parameter_exists(public):
    problems = []
    for thing, path in public.items():
        heading = "Attributes" if is_typeddict(thing) else "Args"
        stale = {name.lstrip("*") for name in documented(thing, heading)} - parameters_of(thing)
        if not is_typeddict(thing):
            stale -= signature_of(thing).parameters.keys()
        if stale and not accepts_any_keyword(thing):
            problems.append(f"{path}: {', '.join(sorted(stale))}")
    assert not problems, "\n".join(problems)


def test_every_result_is_documented(public):
    problems = [
        path
        for thing, path in public.items()
        if inspect.isroutine(thing)
        if not re.fullmatch(NO_RESULT, str(signature_of(thing).return_annotation))
        if not sections(docstring_of(thing)).keys() & {"Returns", "Yields"}
    ]
    assert not problems, "\n".join(problems)


def test_help_of_step_begins_with_how_to_call_it():
    text = pydoc.plain(pydoc.render_doc(awa.step))
    assert "await awa.step(function" in "".join(text.splitlines()[:5])
    assert "max_attempts: " in text
    assert "_timeout_s" not in text
