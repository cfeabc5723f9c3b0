"""The rate of an export compared with COPY, and the commands that write and read files of jobs."""

import asyncio
import json
import os
import subprocess
import sys
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from time import perf_counter

import awa
from bench.figures import in_turns
from bench.lines import Figure, Line, at_least, at_most
from bench.peers import AWA
from bench.rows.steps import fill
from bench.testbed import Testbed

LINES = (
    Line("export-ndjson", "export", "export as JSON lines", (at_least(0.33, of="COPY"),)),
    Line("export-csv", "export", "export as CSV", of="COPY", repeats_reference=True),
    Line("command-csv", "export", "awa job export as CSV", (at_most(1.5, of="JSON lines"),)),
    Line("command-enqueue", "export", "awa enqueue --file", (at_most(2.5, of="insert_many"),)),
    Line(
        "command-import",
        "export",
        "import of an export",
        (at_most(3, of="insert_many"),),
        repeats_reference=True,
    ),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Export a backlog in both formats, and copy the same rows of awa.jobs to the same client."""
    count = testbed.scaled(200_000, 5_000)
    with testbed.fresh(AWA) as url:
        fill(url, AWA, count)
        testbed.settle()
        runs = {form: partial(_export_s, url, form, count) for form in ("ndjson", "csv")}
        seen = in_turns(testbed.rounds, {**runs, "copy": partial(_copy_s, testbed, url)})
    rates = {name: [count / seconds for seconds in times] for name, times in seen.items()}
    figures = {f"export-{form}": Figure.of(rates[form], "jobs/s", rates["copy"]) for form in runs}
    return figures | _commands(testbed)


def _commands(testbed: Testbed) -> dict[str, Figure]:
    """Time whole commands, including their start, beside a call in a running program."""
    count = testbed.scaled(100_000, 2_000)
    args = [{"to": f"user{n}@example.org", "order": n} for n in range(count)]
    with testbed.fresh(AWA) as url, awa.Client(url) as client, TemporaryDirectory() as folder:

        def insert_s(queue: str) -> float:
            began_s = perf_counter()
            client.insert_many(args, kind="mail", queue=queue)
            return perf_counter() - began_s

        insert_s("export")
        new = Path(folder, "new.ndjson")
        new.write_text("".join(json.dumps({"kind": "mail", "args": one}) + "\n" for one in args))
        export = partial(_command_s, url, "job", "export", "queue:export", "--output")
        exports = {form: partial(export, f"{folder}/jobs.{form}") for form in ("ndjson", "csv")}
        seen = in_turns(testbed.rounds, exports)  # before imports add to that queue
        load = partial(_command_s, url, "enqueue", "--file")
        seen |= in_turns(
            testbed.rounds,
            {
                "enqueue": partial(load, str(new)),
                "import": partial(load, f"{folder}/jobs.ndjson"),
                "insert": partial(insert_s, "import"),
            },
        )
    references = {"csv": "ndjson", "enqueue": "insert", "import": "insert"}
    return {
        f"command-{name}": Figure.of(seen[name], "s", seen[reference])
        for name, reference in references.items()
    }


def _command_s(url: str, *words: str) -> float:
    began_s = perf_counter()
    command = [sys.executable, "-m", "awa", "--database-url", url, *words]
    subprocess.run(command, check=True, capture_output=True)
    return perf_counter() - began_s


def _export_s(url: str, form: str, count: int) -> float:
    async def export() -> float:
        async with awa.AsyncClient(url) as client:
            await client.list_jobs(limit=1)  # connects
            began_s = perf_counter()
            exported = await client.export_jobs(os.devnull, format=form)
            assert exported == count, exported
            return perf_counter() - began_s

    return asyncio.run(export())


def _copy_s(testbed: Testbed, url: str) -> float:
    with testbed.connect(url) as connection, Path(os.devnull).open("wb") as file:
        began_s = perf_counter()
        with connection.cursor().copy("COPY (SELECT * FROM awa.jobs) TO STDOUT") as copy:
            file.writelines(copy)
        return perf_counter() - began_s
