"""The examples in docstrings run, and print what they show.

An example has the form of a doctest, and may use `await`. It starts with two names: `awa`, and a
`client` of an empty, migrated database, which AWA_DATABASE_URL also names. Output is compared only
where the example shows some, and `...` matches any text.
"""

import ast
import doctest
import inspect
import io
import sys
from collections.abc import Iterator
from contextlib import redirect_stdout
from pathlib import Path
from types import ModuleType

import pytest

import awa

SOURCE = Path(awa.__file__).parent
DEFINITIONS = (ast.Module, ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)
COMPARISON = doctest.ELLIPSIS | doctest.NORMALIZE_WHITESPACE


def docstrings_with_examples() -> Iterator[object]:
    for path in sorted(SOURCE.rglob("*.py")):
        if ">>> " not in (source := path.read_text()):
            continue
        for node in ast.walk(ast.parse(source)):
            if isinstance(node, DEFINITIONS) and ">>> " in (text := ast.get_docstring(node) or ""):
                name = getattr(node, "name", "module")
                yield pytest.param(text, id=f"{path.relative_to(SOURCE)}:{name}")


async def run_examples(docstring: str, names: dict[str, object]) -> None:
    for example in doctest.DocTestParser().get_examples(docstring):
        code = compile(example.source, "<example>", "single", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
        with redirect_stdout(io.StringIO()) as output:
            result = eval(code, names)
            if code.co_flags & inspect.CO_COROUTINE:
                await result
        printed = output.getvalue()
        matches = doctest.OutputChecker().check_output(example.want, printed, COMPARISON)
        assert matches or not example.want, f"{example.source}printed {printed}"


@pytest.fixture(autouse=True)
def _display_results(monkeypatch):
    """Print results as the interpreter does, but don't keep them in `builtins._`."""

    def display(value):
        if value is not None:
            print(repr(value))

    monkeypatch.setattr(sys, "displayhook", display)


@pytest.mark.parametrize("docstring", list(docstrings_with_examples()))
async def test_example_runs_and_prints_what_it_shows(docstring, client, database_url, monkeypatch):
    module = ModuleType("example")
    vars(module).update(awa=awa, client=client)
    monkeypatch.setitem(sys.modules, "example", module)
    monkeypatch.setenv("AWA_DATABASE_URL", database_url)
    await run_examples(docstring, vars(module))


async def test_example_with_wrong_output_fails():
    with pytest.raises(AssertionError, match="printed 1"):
        await run_examples(">>> import asyncio\n>>> await asyncio.to_thread(abs, -1)\n2", {})
