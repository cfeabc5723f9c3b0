"""The rate of an export, compared with COPY of the same jobs."""

import asyncio
import os
from functools import partial
from pathlib import Path
from time import perf_counter

import awa
from bench.figures import in_turns
from bench.lines import Figure, Line, at_least
from bench.peers import AWA
from bench.rows.steps import fill
from bench.testbed import Testbed

LINES = (
    Line("export-ndjson", "export", "export as JSON lines", (at_least(0.33, of="COPY"),)),
    Line("export-csv", "export", "export as CSV", of="COPY", repeats_reference=True),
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
    return {f"export-{form}": Figure.of(rates[form], "jobs/s", rates["copy"]) for form in runs}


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
