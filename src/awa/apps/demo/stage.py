"""The output of the demo: text for people, or with `--json` one line per event."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from rich.console import RenderableType
from rich.constrain import Constrain
from rich.padding import Padding
from rich.rule import Rule
from rich.table import Table
from rich.text import Text

from awa.toolkit.cli.output import Column, Output, rows_table

RULE_MAX_WIDTH: Final = 120
_REPOSITORY_COLUMNS: Final = (
    Column("name", "REPOSITORY", plain=True),
    Column("deliveries", "DELIVERIES", right=True),
    Column("megabytes", "MB", right=True),
)


class Stage:
    """Shows the events of the demo."""

    def __init__(self, out: Output) -> None:
        self.out = out
        self._step = 0

    def step(self, title: str, words: str) -> None:
        """Start a chapter, with its purpose."""
        self._step += 1
        rule = Rule(f"[bold]{self._step}. {title}[/bold]", align="left")
        self._show(
            {"step": title, "words": words}, "", Constrain(rule, RULE_MAX_WIDTH), Text(words)
        )

    def say(self, words: str) -> None:
        """Show a sentence."""
        self._show({"message": words}, Text(words, style="green"))

    def command(self, words: str) -> None:
        """Show the command that an operator would use."""
        self._show({"command": words}, Text("$ ", style="dim").append(words, style="bold cyan"))

    def page(self, document: Mapping[str, Any], page: RenderableType) -> None:
        """Show what such a command prints."""
        self._show(document, _indented(page))

    def repositories(self, rows: Sequence[Mapping[str, Any]]) -> None:
        """Show name, deliveries and bytes of the busiest repositories."""
        shown = [{**row, "megabytes": row["bytes"] / 1e6} for row in rows]
        self._show({"repositories": rows}, "", _indented(rows_table(shown, _REPOSITORY_COLUMNS)))

    def totals(
        self, figures: Sequence[tuple[str, int, str]], checks: Sequence[tuple[str, bool]]
    ) -> None:
        """Show the final numbers with their explanations, and whether the checks passed."""
        numbers, results = (Table(box=None, pad_edge=False, show_header=False) for _ in range(2))
        numbers.add_column(style="bold", no_wrap=True)
        numbers.add_column(justify="right", no_wrap=True)
        numbers.add_column(style="dim", overflow="fold")
        for name, count, words in figures:
            numbers.add_row(name, f"{count:,}", words)
        results.add_column(no_wrap=True)
        results.add_column(overflow="fold")
        for words, holds in checks:
            results.add_row(Text("ok", "green") if holds else Text("FAIL", "bold red"), Text(words))
        document = {
            "figures": [{"name": name, "count": n, "words": words} for name, n, words in figures],
            "checks": [{"check": words, "ok": holds} for words, holds in checks],
            "ok": all(holds for _, holds in checks),
        }
        self._show(document, "", _indented(numbers), "", _indented(results))

    def _show(self, document: Mapping[str, Any], *parts: RenderableType) -> None:
        if self.out.as_json:
            self.out.json(document)
        for part in parts:
            self.out.show(part)


def _indented(content: RenderableType) -> Padding:
    return Padding(content, (0, 0, 0, 2), expand=False)
