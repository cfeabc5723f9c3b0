"""Collect all texts that users read: errors, help and output of commands, and the console's pages.

Each function returns one line per text. Values that differ between runs (times, ids, rates) are
replaced by names in angle brackets.
"""

import asyncio
import io
import re
from collections.abc import Callable, Iterator
from contextlib import redirect_stderr, redirect_stdout
from typing import Any, cast

import httpx
import typer
from psycopg import AsyncConnection
from psycopg.conninfo import conninfo_to_dict

from awa.apps.commands.main import app as cli
from awa.apps.commands.main import main
from awa.batch.report.progress import operation_status
from awa.batch.submit.submit import submit
from awa.core.errors import AwaError
from awa.core.options import check_unique_opts
from awa.core.query.filter import JobFilter
from awa.core.query.searching import search, search_text, search_words
from tests.apps.commands.test_bad_input import JOBS as WRONG_JOBS
from tests.batch import test_progress, test_submit
from tests.conventions.example_data import (
    PAGES,
    REQUESTS,
    ExampleData,
    commands,
    create_example_data,
)
from tests.conventions.walk import SOURCE
from tests.core import test_limits, test_unique
from tests.core.query import test_filter, test_search
from tests.fixtures.api import AS_LOCAL, local_app
from tests.fixtures.reading import Element, Page

INPUT_MAX_CHARS = 80
# Elements inside a sentence.
INLINE = frozenset({"a", "abbr", "b", "br", "code", "del", "em", "i", "ins", "kbd", "small", "span", "strong", "time"})  # fmt: skip
SILENT = frozenset({"script", "style", "svg"})
END = Element("script", {})  # after the last sentence of an element
SPOKEN = ("aria-label", "title", "placeholder")
VARYING = (
    (r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f-]{22}|\b(?=[a-f]*\d)([0-9a-f]{8}|[0-9a-f]{12})\b", "<id>"),
    (r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d)?(\.\d+)?( UTC|Z|[+-]\d\d:\d\d)?", "<time>"),
    (r"\b\d+:\d\d(:\d\d)?\b( UTC|[+-]\d\d:\d\d)?", "<time>"),
    (r"[<~]?[\d.,]+(/s| jobs/s)", "<rate>"),
    (r"\b[\d.,]+\s(µs|ms|s|min|h|d)\b(\s\d+\s(s|min|h)\b)?", "<time>"),
    (r"\b[\d.,]+\s(B|kB|MB|GB|KiB|MiB|GiB)\b", "<size>"),
    (r"awa1\.[\w.-]+", "<plan>"),
    (r"(?<=not JSON compliant): \S+", ""),  # added in Python 3.13
    # Python 3.14 reads so deep that it reaches the end of the brackets.
    (r"Expecting value: line 1 column \d{5} .*", "too large or nested too deeply"),
    (r"\bunder <time>|(?<=age s  )[\d.]+", "<time>"),
    (r"<time> to <time> ago", "<time> ago"),  # equal ends are shown as one
    (r"(?<=PostgreSQL )[\d.]+|(?<=[Aa]wa )\d+\.\d+\S*", "<version>"),
)


def normal(text: str) -> str:
    """Return the text on one line, without values that differ between runs."""
    text = re.sub(r"[ \t\xa0]{2,}", "  ", text.strip().replace("\n", " ⏎ "))
    for pattern, name in VARYING:
        text = re.sub(pattern, name, text)
    return text


def errors() -> Iterator[str]:
    """Yield the errors for the invalid input that the tests of each check contain."""
    yield from (_refusal("filter", JobFilter.parse, given) for given, _ in test_filter.WRONG)
    yield from (_refusal(name, check, given) for check, given, name in test_limits.WRONG)
    yield from (_refusal("unique_opts", check_unique_opts, given) for given, _ in test_unique.WRONG)
    yield from (_refusal("submit", _submit, given) for given, _ in test_submit.WRONG)
    yield from (_refusal("search", _search, text) for text, *_ in test_search.WRONG)


def _submit(changed: Any) -> None:
    asyncio.run(submit(cast("Any", None), **(test_submit.FINE | changed)))


def _search(text: str) -> None:
    search.parse(text, now=test_search.NOW)


def _refusal(what: str, check: Callable[[Any], object], given: object) -> str:
    shown = repr(given)
    if len(shown) > INPUT_MAX_CHARS:
        shown = shown[:INPUT_MAX_CHARS] + "…"
    try:
        check(given)
    except AwaError as error:
        return f"{what} {shown}: {normal(str(error))[:500]}"
    raise AssertionError(f"{what} {shown} is accepted")


def sentences() -> Iterator[str]:
    """Yield the descriptions of searches."""
    yield from search_text.phrases(test_search.FILTER)
    yield from (f"{word.example}: {word.about}" for word in search_words.WORDS)
    for given, led, ahead, _ in test_progress.WAITS:
        row = test_progress.operation(**given)
        found = operation_status(row, now=test_progress.NOON, led=led, ahead=ahead, side_by_side=2)
        yield normal(str(found.held))


def command_help() -> Iterator[str]:
    """Yield all commands and options with their help."""
    yield from _help(typer.main.get_command(cli), "awa")


def _help(command: Any, path: str) -> Iterator[str]:
    yield f"{path}: {normal(command.help or '')}"
    for option in command.params:
        if "completion" not in option.name:
            yield f"  {'/'.join(option.opts)}: {getattr(option, 'help', None) or ''}"
    for name, child in getattr(command, "commands", {}).items():
        yield from _help(child, f"{path} {name}")


def command_output(url: str, seen: ExampleData) -> Iterator[str]:
    """Yield the output of commands on the example data, and their errors for invalid input."""
    user = re.compile(rf"\b{re.escape(str(conninfo_to_dict(url)['user']))}\b")
    for line in [*commands(seen), *(("enqueue", *options) for options, _ in WRONG_JOBS)]:
        output = io.StringIO()
        with redirect_stdout(output), redirect_stderr(output):
            code = main(["--database-url", url, *line])
        yield normal(f"$ awa {' '.join(line)[:INPUT_MAX_CHARS]} [{code}]")
        printed = re.sub(r"(?<=--database-url )'[^']*'", "<url>", output.getvalue())
        lines = user.sub("<user>", printed).splitlines()
        assert not [text for text in lines if text.endswith(" ")], f"trailing spaces: {line}"
        yield from (f"  {normal(text)}" for text in lines if text.strip())


async def pages(url: str) -> tuple[ExampleData, list[str], list[str]]:
    """Return the errors of the API and the texts of the console, first without data."""
    app = local_app(url)
    found: list[str] = []
    seen: set[str] = set()
    async with (
        httpx.AsyncClient(
            transport=httpx.ASGITransport(app=app), base_url="http://localhost", headers=AS_LOCAL
        ) as client,
        await AsyncConnection.connect(url, autocommit=True) as conn,
    ):
        for path in (
            "/",
            "/jobs",
            "/queues",
            "/kinds",
            "/runtimes",
            "/operations",
            "/dead-letters",
            "/cron",
        ):
            found += await _page(client, path, seen, "empty")
        example_data = await create_example_data(conn, url)
        app.state.served.recent.forget("overview")  # without the new data
        for path in PAGES:
            found += await _page(client, path.format(**example_data), seen)
        refused = [await _request(client, *request, example_data) for request in REQUESTS]
    await app.state.served.close()
    return example_data, refused, found


async def _page(client: httpx.AsyncClient, path: str, seen: set[str], note: str = "") -> list[str]:
    """Return the texts that no earlier page contains."""
    response = await client.get(path, headers={"Accept": "text/html"})
    new = []
    for name, text in _texts(Page(response)):
        shown = normal(text)
        line = f"  {name}: {shown}"
        is_value = (name == "td" and " " not in shown) or not re.search("[A-Za-z]{2}", text)
        if not is_value and line not in seen:
            seen.add(line)
            new.append(line)
    return [normal(f"{path} [{response.status_code}] {note}"), *new]


def _texts(element: Element) -> Iterator[tuple[str, str]]:
    """Yield each text with the name of its element.

    A link in a sentence belongs to the sentence.
    """
    sentence: list[Element | str] = []
    for child in [*element.children, END]:
        if isinstance(child, str) or _is_inline(child):
            sentence.append(child)
            continue
        # The job list has one text for selected rows and one for all matches. CSS hides the other.
        variants = (_joined(sentence, hidden) for hidden in ("data-selected", "data-unselected"))
        for text in dict.fromkeys(" ".join(variant.split()) for variant in variants):
            if text:
                yield element.name, text
        sentence = []
        if child.name not in SILENT:
            yield from _texts(child)
    for child in element.children:
        if isinstance(child, Element) and child.name != "time":
            spoken = [name for name in SPOKEN if name in child.attributes]
            yield from ((name, child.attributes[name]) for name in spoken)


def _is_inline(element: Element) -> bool:
    return element.name in INLINE and "button" not in element.attributes.get("class", "").split()


def _joined(parts: list[Element | str], hidden: str) -> str:
    """Join the parts that lack the attribute `hidden`, with a space between adjacent elements."""
    text, after_element = "", False
    for part in parts:
        if isinstance(part, str):
            text, after_element = text + part, False
        elif part.name not in SILENT and hidden not in part.attributes:
            text += " " * after_element + (
                "<time>" if part.name == "time" else _joined(part.children, hidden)
            )
            after_element = True
    return text


async def _request(
    client: httpx.AsyncClient, method: str, path: str, body: Any, example_data: ExampleData
) -> str:
    response = await client.request(method, path.format(**example_data), json=body)
    error = response.json()["error"]
    hint = f" ({error['hint']})" if "hint" in error else ""
    request_line = f"{method} {path}" + (f" {body}" if body else "")
    return normal(
        f"{request_line} [{response.status_code} {error['code']}]: {error['message']}{hint}"
    )


def script_texts() -> Iterator[str]:
    """Yield texts of at least two words that the console's scripts show."""
    for path in sorted((SOURCE / "toolkit" / "console" / "static" / "js").glob("*.js")):
        code = re.sub(r"^\s*//.*$", "", path.read_text(), flags=re.M)
        for _, text in re.findall(r"([\"`])((?:(?!\1)[^\n])*)\1", code):
            if re.search(r"[A-Za-z]{2} ([a-z]{2}|\$\{)", text) and not re.search(
                r"[<>=\[\]#]", text
            ):
                yield f"{path.stem}: {text}"
