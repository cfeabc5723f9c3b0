"""Commands that search 2.6 million completed jobs, compared with one scan of their arguments.

Besides the history, there are 2,000 failed, 20,000 available and 20,000 scheduled jobs. Nothing but
the command runs, and its cost is the CPU time of the whole server. A command that finds no job
fails the row. The change of waiting jobs counts elapsed time: one preview, and the operation from
its submission to its end.
"""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from functools import partial
from itertools import cycle
from typing import NamedTuple

from bench.figures import in_turns
from bench.lines import Figure, Line, at_most
from bench.peers import AWA, RUN_TIMEOUT_S, BenchError, run
from bench.rows import history
from bench.rows.engine import claim, register
from bench.rows.traffic import BARE_TABLE
from bench.statements import statement
from bench.testbed import Testbed

ROW = "searches"
FAILED_JOBS, WAITING_JOBS, TENANTS = 2_000, 20_000, 20
QUICK_JOBS = 40


class Search(NamedTuple):
    """A search, its budget in scans, and the operation to preview (None: list the jobs)."""

    what: str
    terms: str
    scans: int
    operation: str | None = None


SEARCHES = {
    "anywhere": Search("find an e-mail address in any field", "anywhere:user4321@example.org", 4),
    "rerun": Search(
        "preview a rerun of the last ten minutes", "kind:kind_1 ended:>{recent}", 2, "rerun"
    ),
    "argument": Search("find jobs by an argument", "arg:order=4321", 2),
    "error": Search("find failed jobs by their error", "error:mailbox", 2),
    "erase": Search("preview an erasure by an argument", "arg:order=4321", 4, "erase"),
}

LINES = (
    *(
        Line(
            f"{ROW}-{key}",
            ROW,
            search.what,
            (at_most(search.scans, of="one scan"),),
            repeats_reference=number > 0,
        )
        for number, (key, search) in enumerate(SEARCHES.items())
    ),
    Line(
        f"{ROW}-undo",
        ROW,
        "preview an undo of 2,000 jobs",
        (at_most(2, of="preview of the change"),),
    ),
    Line(
        f"{ROW}-change",
        ROW,
        "change 2,000 waiting jobs, from preview to result",
        (at_most(1.3, of="little history"),),
    ),
)


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Compare each search with a scan, and a change with one after a hundredth of the history."""
    with (
        incident(testbed, "day", history.awa_day) as url,
        incident(testbed, "quiet_day", history.awa_quiet_day) as quiet_url,
    ):
        recent = testbed.value(url, "day_recent")
        scan = partial(testbed.value, url, "day_scan")
        scan()  # so that the baseline isn't charged for reading the disk
        actions = {"scan": scan} | {
            key: partial(_search, url, search, recent) for key, search in SEARCHES.items()
        }
        turns = {key: partial(_server_s, testbed, url, action) for key, action in actions.items()}
        cpu_s = in_turns(testbed.rounds, turns)
        changes = {one: partial(change_s, testbed, one, cycle((1, 3))) for one in (url, quiet_url)}
        elapsed_s = in_turns(testbed.rounds, changes)
        undo = _undo_preview(testbed, url)
    figures = {f"{ROW}-{key}": Figure.of(cpu_s[key], "s", cpu_s["scan"]) for key in SEARCHES}
    change = Figure.of(elapsed_s[url], "s", elapsed_s[quiet_url])
    return figures | {f"{ROW}-change": change, f"{ROW}-undo": undo}


def _undo_preview(testbed: Testbed, url: str) -> Figure:
    """Compare the previews of the latest change's undo and of another change of the same jobs."""
    commands = {
        "undo": ["undo", testbed.value(url, "latest_operation")],
        "change": ["set-priority", "arg:tenant=t7", "--priority", "4"],
    }
    turns = {
        key: partial(_server_s, testbed, url, partial(find, url, ["bulk", *words, "--preview"]))
        for key, words in commands.items()
    }
    cpu_s = in_turns(testbed.rounds, turns)
    return Figure.of(cpu_s["undo"], "s", cpu_s["change"])


@contextmanager
def incident(testbed: Testbed, name: str, fill: Callable[[Testbed, str], None]) -> Iterator[str]:
    """Yield the URL of a database with this history, and with failed and waiting jobs."""
    failed, waiting = (
        testbed.scaled(FAILED_JOBS, QUICK_JOBS),
        testbed.scaled(WAITING_JOBS, QUICK_JOBS),
    )
    with testbed.fresh(BARE_TABLE, name, fill) as url:
        with testbed.connect(url) as session:
            for jobs, delay in (failed + waiting, None), (waiting, timedelta(days=7)):
                session.execute(statement("day_incident").encode(), {"jobs": jobs, "delay": delay})
            runtime_id = register(session)
            claimed, _ = claim(session, "mail", failed, runtime_id)
            _, lanes, claims, seqs, *_ = map(list, zip(*claimed, strict=True))
            attempts = {"runtime_id": runtime_id, "lanes": lanes, "claims": claims, "seqs": seqs}
            session.execute(statement("end_alike").encode(), attempts | {"outcome": "failed"})
            session.execute(statement("stop_runtime").encode(), {"id": runtime_id})
            session.execute(statement("vacuum").encode())
        testbed.settle()
        yield url


def _server_s(testbed: Testbed, url: str, action: Callable[[], object]) -> float:
    before_s = testbed.server_cpu_s(url)
    action()
    return testbed.server_cpu_s(url) - before_s


def _search(url: str, search: Search, recent: str) -> None:
    terms = search.terms.format(recent=recent)
    command = ["bulk", search.operation, "--preview"] if search.operation else ["job", "list"]
    find(url, [*command, terms])


def find(url: str, command: list[str]) -> None:
    """Run a list or a preview, which must find jobs."""
    name = " ".join(command)
    done = subprocess.run(
        [sys.executable, "-m", "awa", *command, "--json"],
        env=os.environ | {"AWA_DATABASE_URL": url},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
        timeout=RUN_TIMEOUT_S,
    )
    if done.returncode:
        raise BenchError(f"{name}: {' '.join((done.stderr or done.stdout).split())}")
    result = json.loads(done.stdout)
    if not result["total_matched" if "--preview" in command else "items"]:
        raise BenchError(f"{name} has found no job")


def change_s(testbed: Testbed, url: str, priorities: Iterator[int]) -> float:
    """Give the available and scheduled jobs of one tenant the next priority."""
    spec, job_filter = {"priority": next(priorities)}, {"args_contains": {"tenant": "t7"}}
    request = {"op_kind": "set_priority", "spec": spec, "filter": job_filter}
    done = run(AWA, "operate", url, operations=[request], previews=1)["set_priority"]
    expected = 2 * testbed.scaled(WAITING_JOBS, QUICK_JOBS) // TENANTS
    if done["processed"] != expected:
        raise BenchError(f"{done['processed']} of {expected} waiting jobs were changed")
    return float(done["preview_s"] + done["operation_s"])
