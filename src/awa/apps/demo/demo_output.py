"""The output of the demo: text for people, or with `--json` one line per event."""

from collections.abc import Mapping, Sequence
from typing import Any

from rich.console import RenderableType
from rich.padding import Padding
from rich.text import Text

from awa.toolkit.cli.output import Output


class DemoOutput:
    """Shows the events of the demo."""

    def __init__(self, out: Output) -> None:
        self.out = out
        self._step = 0

    def step(self, title: str, words: str) -> None:
        """Start a chapter, with its purpose."""
        self._step += 1
        heading = Text(f"{self._step}. {title}", style="bold")
        self._show({"step": title, "words": words}, "", heading, Text(words))

    def say(self, words: str) -> None:
        """Show a sentence."""
        self._show({"message": words}, Text(words, style="green"))

    def command(self, words: str) -> None:
        """Show the command that an operator would use."""
        self._show({"command": words}, Text("$ ", style="dim").append(words, style="bold cyan"))

    def page(self, document: Mapping[str, Any], page: RenderableType) -> None:
        """Show what such a command prints."""
        self._show(document, Padding(page, (0, 0, 0, 2), expand=False))

    def totals(
        self, figures: Sequence[tuple[str, int, str]], checks: Sequence[tuple[str, bool]]
    ) -> None:
        """Show whether each check passed. Only JSON has the figures."""
        lines = [
            Text.assemble(("ok    ", "green") if holds else ("FAIL  ", "bold red"), words)
            for words, holds in checks
        ]
        document = {
            "figures": [{"name": name, "count": n, "words": words} for name, n, words in figures],
            "checks": [{"check": words, "ok": holds} for words, holds in checks],
            "ok": all(holds for _, holds in checks),
        }
        self._show(document, *lines)

    def _show(self, document: Mapping[str, Any], *parts: RenderableType) -> None:
        if self.out.as_json:
            self.out.json(document)
        for part in parts:
            self.out.show(part)
