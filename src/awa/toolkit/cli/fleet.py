"""Combine the output that a command writes for each database of a fleet."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from rich.console import RenderableType

from awa.core.errors import AwaError, NotFound
from awa.core.fleet.gather import Gathered, unnamed
from awa.toolkit.cli.errors import ErrorReport, ReportedError, describe
from awa.toolkit.cli.output import Column, Output
from awa.toolkit.hints import for_database, in_document

DATABASE_COLUMN: Final = Column("database", "DATABASE", plain=True)


class FleetOutput:
    """Keeps the lists and JSON documents of the databases, until `finish` writes them as one."""

    def __init__(self, *, as_json: bool) -> None:
        self.as_json = as_json
        self.documents: dict[str, Any] = {}
        self.tables: dict[tuple[Column, ...], list[Mapping[str, Any]]] = {}
        self.if_empty: list[str] = []
        self.next_pages: list[str] = []

    def finish(self) -> None:
        """Write the lists, or the JSON document."""
        out = Output(as_json=self.as_json)
        if self.documents:
            out.json(self._document())
        for number, (columns, rows) in enumerate(self.tables.items()):
            if number:
                out.say("")
            out.listing(rows, (DATABASE_COLUMN, *columns), empty="")
        if self.if_empty and not self.tables:
            out.say("\n".join(dict.fromkeys(self.if_empty)))
        for line in self.next_pages:
            out.say(line, style="dim")

    def _document(self) -> dict[str, Any]:
        combined: dict[str, Any] = {"databases": self.documents}
        for name, document in self.documents.items():
            if "items" in document:
                items = combined.setdefault("items", [])
                items.extend({"database": name, **row} for row in document.pop("items"))
        return combined


class PartOutput(Output):
    """The output about one database of a fleet. Its sentences begin with the database's name."""

    def __init__(self, fleet_out: FleetOutput, database: str) -> None:
        super().__init__(as_json=fleet_out.as_json, database=database)
        self._fleet_out = fleet_out

    @property
    def label(self) -> str:
        return f"{self.database}: "

    def json(self, document: Any) -> None:
        if list(document) == ["progress"]:
            super().json({**document, "database": self.database})
        else:
            self._fleet_out.documents[str(self.database)] = in_document(document, self._in_database)

    def say(self, words: str, *, style: str | None = None) -> None:
        if words:
            super().say(self.label + words.lstrip(), style=style)

    def show(self, renderable: RenderableType) -> None:
        super().say(self.label.rstrip(), style="bold")
        super().show(renderable)

    def listing(
        self, rows: Sequence[Mapping[str, Any]], columns: Sequence[Column], *, empty: str
    ) -> None:
        self._fleet_out.if_empty += empty.splitlines()
        if self.as_json:
            super().listing(rows, columns, empty=empty)
        elif rows:
            table = self._fleet_out.tables.setdefault(tuple(columns), [])
            table.extend({**row, "database": self.database} for row in rows)

    def more(self, option: str, value: object) -> None:
        self._fleet_out.next_pages.append(f"More: --database {self.database} {option} {value}")


def check_all_done(names: Sequence[str], errors: Mapping[str, AwaError]) -> None:
    """Raise one error for all databases in which a command failed.

    The rule is the same as in `Gathered.check`. The output is written already, so the error says
    which databases it covers.
    """
    succeeded = [name for name in names if name not in errors]
    failed = Gathered(dict.fromkeys(succeeded), dict(errors)).ignoring(NotFound).errors
    if not failed:
        return
    reports = {name: describe(error) for name, error in failed.items()}
    name, first = next(iter(reports.items()))
    if len(reports) == len(names) and all(report == first for report in reports.values()):
        raise ReportedError(first)
    affected: dict[str, list[str]] = {}
    for database, error in failed.items():
        message = describe(unnamed(database, error)).message
        affected.setdefault(message, []).append(database)
    lines = [f"{', '.join(databases)}: {message}" for message, databases in affected.items()]
    if succeeded:
        lines.append(f"The result covers only {', '.join(succeeded)}.")
    objects = {name: report.as_error_object()["error"] for name, report in reports.items()}
    details = {"databases": objects}
    hint = first.hint and for_database(first.hint, name)
    raise ReportedError(ErrorReport(first.code, "\n".join(lines), first.status, hint, (), details))
