"""`awa demo` and `awa dev`."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import asdict
from importlib.util import find_spec
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated, Any, Final

import typer
from rich.console import RenderableType
from rich.padding import Padding
from rich.rule import Rule
from rich.table import Table
from rich.text import Text

from awa.apps.demo.demo import Stage
from awa.apps.demo.dev import Running, run_dev
from awa.apps.demo.load import WAITING_QUEUE, WORKED_QUEUE
from awa.batch.cli.render import operation_page, preview_page
from awa.core.errors import AwaError
from awa.core.formatting import quantity
from awa.toolkit.cli.errors import Interrupted
from awa.toolkit.cli.options import Options, options_of
from awa.toolkit.cli.output import Column, Output, rows_table
from awa.toolkit.cli.progress import Bar, progress
from awa.toolkit.cli.session import embedded_data_dir
from awa.toolkit.cli.signals import take_sigterm_for_ctrl_c
from awa.toolkit.cli.values import wrong

_REPOSITORY_COLUMNS = (
    Column("name", "REPOSITORY", plain=True),
    Column("deliveries", "DELIVERIES", right=True),
    Column("megabytes", "MB", right=True),
)
RULE_MAX_WIDTH = 120


class TerminalStage:
    """Shows the demo to people, on a terminal or in a log."""

    def __init__(self, out: Output) -> None:
        self._out = out
        self._step = 0

    def step(self, title: str, words: str) -> None:
        self._step += 1
        self._out.show("")
        rule = Rule(f"[bold]{self._step}. {title}[/bold]", align="left")
        self._out.console.print(rule, width=min(self._out.console.width, RULE_MAX_WIDTH))
        self._out.show(Text(words))

    def say(self, words: str) -> None:
        self._out.show(Text(words, style="green"))

    def command(self, words: str) -> None:
        line = Text("$ ", style="dim")
        line.append(words, style="bold cyan")
        self._out.show(line)

    def meter(self, label: str, total: int | None, unit: str) -> AbstractContextManager[Bar]:
        return progress(self._out, label, total, unit)

    def preview(self, preview: Mapping[str, Any]) -> None:
        self._out.show(_indented(preview_page(preview)))

    def operation(self, row: Mapping[str, Any]) -> None:
        self._out.show(_indented(operation_page(row)))

    def repositories(self, rows: Sequence[tuple[str, int, int]]) -> None:
        shown = [
            {"name": name, "deliveries": deliveries, "megabytes": size / 1e6}
            for name, deliveries, size in rows
        ]
        self._out.show("")
        self._out.show(_indented(rows_table(shown, _REPOSITORY_COLUMNS)))

    def figures(self, rows: Sequence[tuple[str, int, str]]) -> None:
        table = Table(box=None, pad_edge=False, show_header=False)
        table.add_column(style="bold", no_wrap=True)
        table.add_column(justify="right", no_wrap=True)
        table.add_column(style="dim", overflow="fold")
        for name, count, words in rows:
            table.add_row(name, f"{count:,}", words)
        self._out.show("")
        self._out.show(_indented(table))

    def checks(self, checks: Sequence[tuple[str, bool]]) -> None:
        table = Table(box=None, pad_edge=False, show_header=False)
        table.add_column(no_wrap=True)
        table.add_column(overflow="fold")
        for words, holds in checks:
            table.add_row(Text("ok", "green") if holds else Text("FAIL", "bold red"), Text(words))
        self._out.show("")
        self._out.show(_indented(table))


def _indented(content: RenderableType) -> Padding:
    return Padding(content, (0, 0, 0, 2), expand=False)


class JsonStage:
    """Shows the demo to programs: one JSON line per event, and the checks at the end."""

    def __init__(self, out: Output) -> None:
        self._out = out
        self._figures: list[dict[str, Any]] = []

    def step(self, title: str, words: str) -> None:
        self._out.json({"step": title, "words": words})

    def say(self, words: str) -> None:
        self._out.json({"message": words})

    def command(self, words: str) -> None:
        self._out.json({"command": words})

    def meter(self, label: str, total: int | None, unit: str) -> AbstractContextManager[Bar]:
        return progress(self._out, label, total, unit)

    def preview(self, preview: Mapping[str, Any]) -> None:
        self._out.json({"preview": preview})

    def operation(self, row: Mapping[str, Any]) -> None:
        self._out.json({"operation": row})

    def repositories(self, rows: Sequence[tuple[str, int, int]]) -> None:
        names = ("name", "deliveries", "bytes")
        self._out.json({"repositories": [dict(zip(names, row, strict=True)) for row in rows]})

    def figures(self, rows: Sequence[tuple[str, int, str]]) -> None:
        self._figures = [{"name": name, "count": n, "words": words} for name, n, words in rows]

    def checks(self, checks: Sequence[tuple[str, bool]]) -> None:
        self._out.json(
            {
                "figures": self._figures,
                "checks": [{"check": words, "ok": holds} for words, holds in checks],
                "ok": all(holds for _, holds in checks),
            }
        )


class AccountingMismatch(AwaError):
    """The final check of the demo failed."""

    code = "sums"


def demo(
    context: typer.Context,
    rounds: Annotated[
        int,
        typer.Option(
            metavar="N", help="How many times to enqueue the 255 deliveries.", min=1, max=4000
        ),
    ] = 200,
) -> None:
    """Run a demo: enqueue 51,000 jobs, move most of them while workers run, kill a worker, and
    check that no job is lost.
    """
    options = options_of(context)
    _refuse_database(options, "the demo")
    take_sigterm_for_ctrl_c()
    out = Output(as_json=options.as_json)
    stage = JsonStage(out) if out.as_json else TerminalStage(out)
    try:
        comes_out = _play(stage, rounds)
    except KeyboardInterrupt:
        raise Interrupted(
            "Interrupted. The demo has stopped its processes and deleted its data."
        ) from None
    if not comes_out:
        raise AccountingMismatch("some totals don't match; see the lines marked FAIL")


def _play(stage: Stage, rounds: int) -> bool:
    from awa.apps.demo.demo import Demo
    from awa.apps.demo.load import Plan
    from awa.embedded.temporary import temporary_server

    stage.step(
        "Start a PostgreSQL server",
        "Nothing needs to be installed: the server comes with a Python package. It uses a "
        "temporary folder, listens only on a Unix socket, and is deleted when the demo ends.",
    )
    with temporary_server() as server, TemporaryDirectory(prefix="awa-demo-") as folder:
        stage.say(
            f"PostgreSQL {server.binaries.version} runs in {server.data_dir} as process "
            f"{server.pid}."
        )
        return asyncio.run(Demo(server.url(), Path(folder), stage, Plan(rounds=rounds)).play())


_MOVE: Final = (
    "awa --embedded batch-ops submit --op-kind move_queue --watch \\",
    f"""    --filter '{{"queue": "{WAITING_QUEUE}", "tag": "repo:Codertocat/Hello-World"}}' \\""",
    """    --spec '{"queue": "hello-world"}'""",
)
SUGGESTED_STEPS: Final = (
    "awa --embedded queue list",
    "awa --embedded job list --limit 5",
    *_MOVE,
    "awa --embedded doctor",
)


def dev(
    context: typer.Context,
    port: Annotated[
        int, typer.Option(help="The port of the console and the HTTP API.", min=1, max=65535)
    ] = 8080,
    *,
    api: Annotated[
        bool, typer.Option("--api/--no-api", help="Also serve the console and the HTTP API.")
    ] = True,
) -> None:
    """Run an embedded server, a worker, maintenance and the console with constantly new example
    jobs, until Ctrl-C.
    """
    from awa.embedded.postgres import start_server

    options = options_of(context)
    _refuse_database(options, "awa dev")
    take_sigterm_for_ctrl_c()
    out = Output(as_json=options.as_json)
    served_port = port if api and find_spec("uvicorn") is not None else None
    try:
        with (
            start_server(embedded_data_dir()) as server,
            TemporaryDirectory(prefix="awa-dev-") as folder,
        ):
            out.say(f"PostgreSQL {server.binaries.version} runs in {server.data_dir}.")
            work = run_dev(
                server.url(),
                Path(folder),
                port=served_port,
                announce=lambda running: _announce(out, running),
            )
            asyncio.run(work)
    except KeyboardInterrupt:
        raise Interrupted("Stopped. The data is kept for the next start.") from None


def _announce(out: Output, running: Running) -> None:
    if out.as_json:
        out.json(asdict(running))
        return
    if running.console:
        out.literally(f"Console   {running.login_url or running.console}", style="bold")
    out.literally(f"Database  {running.url}")
    out.literally(f"Worker    process {running.worker_pid}, on the queue {WORKED_QUEUE}")
    out.literally(f"Workflow  job {running.workflow_id}, a release that will ask for your approval")
    if running.seeded:
        out.say(f"Seeded with {quantity(running.seeded, 'job')}; {WAITING_QUEUE} waits for you.")
    out.say("\nTry in another terminal:", style="bold")
    for command in (*SUGGESTED_STEPS, f"awa --embedded workflow show {running.workflow_id}"):
        out.literally(f"  {command}", style="cyan")
    out.say("\nCtrl-C stops everything and keeps the data.")


def _refuse_database(options: Options, command: str) -> None:
    if options.database_url or options.database:
        option = "--database-url" if options.database_url else "--database"
        raise wrong(option, f"{command} starts its own server", f"leave out {option}")
