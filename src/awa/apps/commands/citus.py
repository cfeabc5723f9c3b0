"""`awa citus`."""

import asyncio
from typing import Annotated

import typer

from awa.core.db.pool import connect
from awa.core.db.run import Row
from awa.core.errors import ValidationError
from awa.core.fleet.coordinator import set_up
from awa.toolkit.cli.options import options_of
from awa.toolkit.cli.output import Output
from awa.toolkit.cli.session import connections, whole_fleet

app = typer.Typer(help="Enqueue through the coordinator of Citus.", no_args_is_help=True)


@app.command("setup")
def setup(
    context: typer.Context,
    table: Annotated[str, typer.Argument(help="A table that is distributed by the jobs' key.")],
    coordinator: Annotated[str, typer.Option(metavar="URL", help="The coordinator's URL.")],
) -> None:
    """Let the coordinator pass each job on to the node of its key.

    List the nodes in AWA_DATABASES and migrate them first. The coordinator needs no migration.
    Tasks of an awa.Fleet then enqueue with options(connection=…, key=…).
    """
    options = options_of(context)
    if not (urls := whole_fleet(options)):
        raise ValidationError(
            "this command needs the whole fleet of Citus nodes",
            hint='list them: AWA_DATABASES="node1=postgresql://… node2=postgresql://…"',
        )

    async def work() -> Row:
        async with await connect(coordinator) as conn:
            return await set_up(conn, table, connections(urls))

    routing = asyncio.run(work())
    column = f"{routing['table']}.{routing['column']}"
    Output(as_json=options.as_json).result(
        routing,
        f"The coordinator passes jobs on by {column} ({routing['key_type']})."
        "\nRestart running workers, so that they start these jobs within a second.",
    )
