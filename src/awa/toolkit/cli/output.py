"""The output of commands: tables and sentences for people, JSON lines with `--json`.

The last JSON line is the result.
"""

import logging
import signal
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import datetime
from textwrap import indent
from typing import Any, Final, TextIO

from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, Group, RenderableType
from rich.markup import escape
from rich.padding import Padding
from rich.segment import Segment
from rich.table import Table
from rich.text import Text

from awa.core import logs
from awa.core.command import Command
from awa.core.errors import NotConfirmed, marked
from awa.core.json import to_text
from awa.core.query.advising import remarks
from awa.core.query.redaction.shown import shown as without_secrets
from awa.core.units.formatting import with_zone
from awa.toolkit.cli.logs import JsonFormatter
from awa.toolkit.cli.options import without_passwords
from awa.toolkit.cli.suggestions import chosen_database, in_same_database, typed
from awa.toolkit.cli.terminal import escaped_json, printable
from awa.toolkit.hints import in_document, mark_quotations, offers_command, terminal_lines

QUESTION_MAX_TRIES: Final = 3
PLAIN_WIDTH: Final = 500
"""The width of output that isn't a terminal, so that nothing is cut or wrapped."""


ELASTIC_MIN_WIDTH: Final = 8
MINOR_MIN_WIDTH: Final = 10
READABLE_WIDTH: Final = 20
GAP_WIDTH: Final = 2

about_input: Final = ContextVar[Sequence[str]]("awa_about_input", default=())
"""Warnings about what was typed, for the JSON documents of this command."""


@dataclass(frozen=True, slots=True)
class Column:
    """A column of a table: the key in the row, the heading, and the format."""

    key: str
    title: str
    right: bool = False
    wrap: bool = False
    plain: bool = False
    """An id or a name, shown without separators."""
    elastic: bool = False
    """May be shortened on a narrow terminal. Not for names and ids, which commands need whole."""
    min_width: int = ELASTIC_MIN_WIDTH
    """The width below which an elastic column isn't shortened."""
    minor: bool = False
    """Is shortened if it is elastic, and then left out, before other columns are shortened."""
    optional: bool = False
    """Is left out if the table is still too wide without its minor columns."""


class StoredText(Text):
    """Users' text, such as an error. The commands that it mentions aren't completed."""

    def __init__(self, *entries: str, style: str = "") -> None:
        """Put the entries below each other, and mark the continued lines of each one."""
        super().__init__("\n".join(map(marked, entries)), style)


class _Console(Console):
    """Replaces control characters, so that a stored text can't command the reader's terminal.

    Also drops the spaces with which rich pads the ends of lines.
    """

    def render(
        self, renderable: RenderableType, options: ConsoleOptions | None = None
    ) -> Iterable[Segment]:
        spaces: list[Segment] = []  # kept back until it is known whether their line goes on
        for part in super().render(renderable, options):
            if part.control:
                yield part
                continue
            for index, line in enumerate(printable(part.text).split("\n")):
                if index:
                    spaces.clear()
                    yield Segment.line()
                if words := line.rstrip(" "):
                    yield from spaces
                    spaces.clear()
                    yield Segment(words, part.style)
                if words != line:
                    spaces.append(Segment(line[len(words) :], part.style))
        yield from spaces


class Output:
    """Writes the output of a command."""

    def __init__(
        self, *, as_json: bool = False, database: str | None = None, file: TextIO | None = None
    ) -> None:
        """`database` is the name of the fleet's database that the output is about.

        `file` receives the text for people instead of the standard output.
        """
        file = file or sys.stdout
        self.database = database
        self.as_json = as_json
        self.is_terminal = file.isatty() and not as_json
        self.can_ask = self.is_terminal and sys.stdin.isatty()
        width = None if file.isatty() else PLAIN_WIDTH
        self.console = _Console(file=file, width=width, highlight=False, soft_wrap=False)

    @property
    def label(self) -> str:
        """The prefix of sentences and questions."""
        return ""

    def json(self, document: Any) -> None:
        """Write a JSON document as one line."""
        if (warnings := about_input.get()) and isinstance(document, Mapping):
            document = remarks.added(document, [*warnings, *document.get("warnings", ())])
        document = in_document(document, self._in_database)
        sys.stdout.write(escaped_json(to_text(without_secrets(document))) + "\n")
        sys.stdout.flush()

    def say(self, words: str, *, style: str | None = None) -> None:
        """Write a sentence. Nothing with --json."""
        if not self.as_json:
            choice = chosen_database(self.database)
            for line, may_wrap in terminal_lines(without_passwords(words), choice):
                self.console.print(Text(line, style or ""), soft_wrap=not may_wrap)

    def stored(self, words: str, *, style: str = "") -> None:
        """Write a line with users' text, whose commands aren't completed. Nothing with --json."""
        if not self.as_json:
            self.console.print(StoredText(self.label + without_passwords(words), style=style))

    def suggest(self, lead: str, command: Command, *, style: str | None = None) -> None:
        """Write a line that ends with a command to copy. Nothing with --json."""
        if not self.as_json:
            line = self._as_typed(lead) + self._as_typed(command)
            self.console.print(Text(line, style or ""), soft_wrap=True)

    def literally(self, words: str, *, style: str | None = None) -> None:
        """Write a line unchanged, so that it can be copied. Nothing with --json."""
        if not self.as_json:
            line = self._as_typed(mark_quotations(words))
            self.console.print(Text(line, style or ""), soft_wrap=True)

    def show(self, renderable: RenderableType) -> None:
        """Write anything that rich can render. Nothing with --json."""
        if not self.as_json:
            self.console.print(Group(self._copyable(renderable)), crop=False)

    def as_text(self, renderable: RenderableType) -> str:
        """Return what `show` would write, without colours."""
        segments = self.console.render(Group(self._copyable(renderable)))
        return "".join(segment.text for segment in segments).rstrip()

    def result(self, document: Mapping[str, Any], words: str) -> None:
        """Write the result: the document with --json, otherwise the sentence and the
        document's `warnings`.
        """
        if self.as_json:
            self.json(document)
        else:
            self.say(words)
            self.warn(document.get("warnings", ()))

    def warn(self, warnings: Iterable[str]) -> None:
        """Write sentences that the reader shouldn't miss. Nothing with --json."""
        for warning in warnings:
            self.say(warning, style="yellow")

    def event(self, document: Mapping[str, Any], words: str) -> None:
        """Write that a long-running command has started or stopped.

        With --json, the document also has the fields of a log line, because both are often
        collected together.
        """
        if not self.as_json:
            self.say(words)
            return
        line = {"name": logs.NAME, "levelname": "INFO", "msg": without_passwords(words)}
        sys.stdout.write(JsonFormatter().format(logging.makeLogRecord({**line, **document})) + "\n")
        sys.stdout.flush()

    def record(self, document: Mapping[str, Any], shown: Mapping[str, Any] | None = None) -> None:
        """Write an object with all its fields."""
        if self.as_json:
            self.json(document)
        else:
            self.show(fields_table(without_secrets(document) if shown is None else shown))

    def listing(
        self, rows: Sequence[Mapping[str, Any]], columns: Sequence[Column], *, empty: str
    ) -> None:
        """Write a complete list: `{"items": […]}` with --json, otherwise a table."""
        if self.as_json:
            self.json({"items": list(rows)})
        elif rows:
            columns = [column for column in columns if _least_width(rows, column)]
            shown = _fitting(rows, columns, self.console.width)
            self.console.print(rows_table(rows, shown, width=self.console.width), crop=False)
            if omitted := [column.title for column in columns if column not in shown]:
                self.literally(f"A wider terminal also shows: {', '.join(omitted)}", style="dim")
        else:
            self.say(empty)

    def page(
        self,
        rows: Sequence[Mapping[str, Any]],
        columns: Sequence[Column],
        *,
        empty: str,
        more: str | None,
        warnings: Sequence[str] = (),
    ) -> None:
        """Write a page of a list, and how to get the next one, in the format of the HTTP API."""
        if self.as_json:
            self.json(remarks.added({"items": list(rows), "next_cursor": more}, warnings))
            return
        self.listing(rows, columns, empty=empty)
        self.warn(warnings)
        if more is not None:
            self.more("--cursor", more)

    def more(self, option: str, value: object) -> None:
        """Write the option that shows the next page."""
        self.literally(f"More: {option} {value}", style="dim")

    def _in_database(self, words: str) -> str:
        return in_same_database(words, self.database)

    def _as_typed(self, suggestion: Command | str) -> str:
        return typed(suggestion, self.database)

    def _uncropped(self, words: str, like: Text) -> Text:
        return Text(self._as_typed(words), like.style, no_wrap=True, overflow="ignore")

    def _copyable(self, renderable: RenderableType) -> RenderableType:
        """Complete the commands in lines of text. Tables hold data, so they stay as they are."""
        match renderable:
            case StoredText() | Padding(renderable=StoredText()):
                pass
            case Text() if (words := mark_quotations(renderable.plain)) != renderable.plain:
                return self._copyable(Text(words, renderable.style))
            case Text() if offers_command(renderable.plain):
                return self._uncropped(renderable.plain, renderable)
            case Text() if (words := self._as_typed(renderable.plain)) != renderable.plain:
                return Text(words, renderable.style)
            case Group():
                renderable.renderables[:] = map(self._copyable, renderable.renderables)
            case Padding(renderable=Text() as text) if offers_command(text.plain):
                # Padding would crop a long line.
                words = mark_quotations(text.plain)
                return self._uncropped(indent(words, " " * renderable.left), text)
            case Padding():
                renderable.renderable = self._copyable(renderable.renderable)
        return renderable


def rows_table(
    rows: Iterable[Mapping[str, Any]], columns: Sequence[Column], *, width: int = PLAIN_WIDTH
) -> Table:
    """Return a table without lines. On a narrow terminal, only elastic columns are shortened.

    If that isn't enough, the table is wider than `width`, and must be printed without cropping.
    """
    cells = [[_cell_of(row, column) for column in columns] for row in rows]
    widths = _widths(cells, columns, width)
    # Without a width of its own, rich would shorten every column to fit the terminal.
    total = sum(widths) + (len(columns) - 1) * GAP_WIDTH
    table = Table(box=None, pad_edge=False, header_style="bold", width=total)
    for column, most in zip(columns, widths, strict=True):
        table.add_column(
            column.title,
            justify="right" if column.right else "left",
            no_wrap=not column.wrap,
            overflow="fold" if column.wrap else "ellipsis",
            max_width=most,
        )
    for line in cells:
        table.add_row(*line)
    return table


def _fitting(
    rows: Sequence[Mapping[str, Any]], columns: Sequence[Column], width: int
) -> list[Column]:
    """Leave out minor and then optional columns, from the right, until the others fit."""
    needs = {column: _least_width(rows, column) for column in columns}
    minor = [column for column in columns if column.minor]
    optional = [column for column in columns if column.optional]
    for column in reversed([*optional, *minor]):
        if sum(needs.values()) + (len(needs) - 1) * GAP_WIDTH > width:
            del needs[column]
    return list(needs)


def _least_width(rows: Sequence[Mapping[str, Any]], column: Column) -> int:
    whole = max(len(column.title), *(_width_of(_cell_of(row, column)) for row in rows))
    if not column.elastic:
        return whole
    return min(whole, MINOR_MIN_WIDTH if column.minor else READABLE_WIDTH)


def _width_of(text: Text) -> int:
    return max(map(cell_len, text.plain.split("\n")))


def _cell_of(row: Mapping[str, Any], column: Column) -> Text:
    value = row.get(column.key)
    return StoredText(str(value)) if column.plain and value is not None else cell(value)


def _widths(cells: Sequence[Sequence[Text]], columns: Sequence[Column], width: int) -> list[int]:
    """Return the widths of the columns. To fit, minor and then the widest elastic ones shrink."""
    needs = [
        max([len(column.title), *(_width_of(line[index]) for line in cells)])
        for index, column in enumerate(columns)
    ]
    least = {
        index: MINOR_MIN_WIDTH if column.minor else column.min_width
        for index, column in enumerate(columns)
        if column.elastic
    }
    for index, least_width in least.items():  # which limits the steps below
        needs[index] = min(needs[index], max(width, least_width))
    for _ in range(sum(needs) + (len(columns) - 1) * GAP_WIDTH - width):
        if not (wide := [index for index in least if needs[index] > least[index]]):
            break
        needs[max(wide, key=lambda index: (columns[index].minor, needs[index]))] -= 1
    return needs


def fields_table(document: Mapping[str, Any]) -> Table:
    """Return a table with names on the left and values on the right."""
    table = Table(box=None, pad_edge=False, show_header=False)
    table.add_column(style="bold", no_wrap=True)
    table.add_column(overflow="fold")
    for name, value in document.items():
        table.add_row(name.replace("_", " "), cell(value))
    return table


def cell(value: Any) -> Text:
    """Format a value: times without microseconds, numbers with separators."""
    match value:
        case None:
            return Text("-", style="dim")
        case bool():
            return Text("yes" if value else "no")
        case int():
            return Text(f"{value:,}")
        case float():
            return Text(f"{value:,.1f}")
        case datetime():
            return Text(with_zone(value.astimezone()))
        case str():
            return StoredText(value)
        case Text():
            return value
        case list() | tuple() if all(isinstance(item, str) for item in value):
            return StoredText(", ".join(value) or "-")
    return Text(to_text(value))


def confirm(out: Output, question: str) -> None:
    """Ask for confirmation. Raises NotConfirmed if the answer is no, or without a terminal."""
    if _answer(out, question, "y/N") not in {"y", "yes"}:
        raise NotConfirmed("not confirmed; nothing was changed")


def choose(out: Output, question: str, answers: Sequence[str]) -> str:
    """Ask for one of the answers by its number. There is no default. Raises NotConfirmed."""
    numbered = {str(number): answer for number, answer in enumerate(answers, 1)}
    out.say(question)
    for number, answer in numbered.items():
        out.say(f"  {number}. {answer}")
    for _ in range(QUESTION_MAX_TRIES):
        reply = _answer(out, "Type the number of your choice.", "/".join(numbered))
        if reply in numbered:
            return numbered[reply]
        if reply in {"n", "no"}:
            break
    raise NotConfirmed("nothing was chosen, so nothing was changed")


def _answer(out: Output, question: str, choices: str) -> str:
    """Return the answer in lower case. Raises NotConfirmed without a terminal."""
    if not out.can_ask:
        raise NotConfirmed(
            "confirmation is required, but this is not a terminal",
            hint="add --yes to confirm",
        )
    with _interruptible():
        try:
            answer = out.console.input(f"{escape(out.label + question)} [dim]\\[{choices}][/dim] ")
        except KeyboardInterrupt, EOFError:
            out.console.print()  # so that the next output starts on a new line
            raise
    return answer.strip().lower()


@contextmanager
def _interruptible() -> Iterator[None]:
    """Let Ctrl-C end the input, which asyncio's handler would only do after the answer."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, before)


def short_time(moment: datetime) -> str:
    """Format a local time with its zone, and with the day unless it is today."""
    local = moment.astimezone()
    today = local.date() == datetime.now(local.tzinfo).date()
    return with_zone(local, "%H:%M:%S" if today else "%Y-%m-%d %H:%M")


def short_day(moment: datetime) -> str:
    """Format a local time as briefly as possible: the time today, the day this year, otherwise the
    month.
    """
    local = moment.astimezone()
    now = datetime.now(local.tzinfo)
    if local.date() == now.date():
        return with_zone(local, "%H:%M")
    return local.strftime("%d %b" if local.year == now.year else "%b %Y")
