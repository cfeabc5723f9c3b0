"""Counting by a value, and explaining failures, with a million jobs.

A quarter of the jobs waits. The others have run in two releases, and one in 50 of them has failed
at random. In the second release, every job of one tenant fails. The planner's statistics aren't
updated after the jobs are inserted.
"""

import json
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from random import Random
from time import perf_counter
from typing import Any

import psycopg

import awa
from bench.figures import in_turns, median
from bench.lines import Figure, Line
from bench.peers import AWA, BenchError
from bench.rows.engine import claim, register
from bench.statements import statement
from bench.testbed import Testbed

LINES = (
    Line("causes-count", "causes", "count a million jobs by a value"),
    Line("why", "why", "`awa why` among a million jobs, as a program"),
)

JOBS, QUICK_JOBS = 1_000_000, 20_000
CHUNK_JOBS = 10_000
CLAIM_JOBS = 200
QUEUES = ("billing", "email")
PLANTED = ["tenant:acme", "1.5.0"]
SEARCHES: dict[str, dict[str, Any]] = {
    "all jobs": {},
    "failed jobs": {"state": "failed"},
    "one tenant": {"tag": "tenant:7"},
    "one release": {"release": "1.5.0"},
}


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Return the median time of the slowest count."""
    with testbed.fresh(AWA) as url, awa.Client(url) as client:
        fill(testbed, url, testbed.scaled(JOBS, QUICK_JOBS))
        counts: dict[str, Callable[[], Any]] = {
            f"{name} by {by}": partial(client.count_jobs, search, by=by)
            for name, search in SEARCHES.items()
            for by in ("kind", "tag:tenant", "arg:customer.plan", "release", "cause")
        }
        return {"causes-count": _slowest(testbed, counts)}


def measure_why(testbed: Testbed) -> dict[str, Figure]:
    """Return the median time of the slowest explanation."""
    with testbed.fresh(AWA) as url, awa.Client(url) as client:
        fill(testbed, url, testbed.scaled(JOBS, QUICK_JOBS))
        cause = client.count_jobs({"state": "failed"}, by="cause")[0]["value"]
        searches = {"all jobs": "", "a kind": "kind:kind_1", "a cause": f"cause:{cause}"}
        whys: dict[str, Callable[[], Any]] = {
            name: partial(_explain, url, search) for name, search in searches.items()
        }
        return {"why": _slowest(testbed, whys)}


def fill(testbed: Testbed, url: str, jobs: int) -> None:
    """Run half of the jobs in one release, a quarter in the next, and leave the rest waiting."""
    random = Random(0)
    with testbed.connect(url) as session:
        for release, share in (("1.4.0", 0.5), ("1.5.0", 0.25), (None, 0.25)):
            runtime_id = register(session)
            params = {"id": runtime_id, "release": release}
            session.execute(statement("set_release").encode(), params)
            for number, first in enumerate(range(0, int(jobs * share), CHUNK_JOBS)):
                queue = QUEUES[number % len(QUEUES)]
                chunk = min(CHUNK_JOBS, int(jobs * share) - first)
                params = {"queue": queue, "first": first, "jobs": chunk}
                session.execute(statement("enqueue_causes").encode(), params)
                while release and (claimed := claim(session, queue, CLAIM_JOBS, runtime_id)[0]):
                    bad = [
                        random.random() < 0.02 or (release == "1.5.0" and _is_acme(row[4]))
                        for row in claimed
                    ]
                    _end(session, runtime_id, claimed, bad)
            session.execute(statement("runtime_is_done").encode(), {"id": runtime_id})


def _is_acme(args: str) -> bool:
    return bool(json.loads(args)["order"] % 21 == 0)


def _end(
    session: psycopg.Connection[Any], runtime_id: object, claimed: list[Any], bad: list[bool]
) -> None:
    columns = {
        name: [row[at] for row in claimed]
        for at, name in enumerate(("lane_ids", "claim_nos", "lane_seqs"), start=1)
    }
    params = {"runtime_id": runtime_id, "bad": bad, **columns}
    session.execute(statement("end_causes").encode(), params)


def _explain(url: str, search: str) -> None:
    """Run `awa why` as a program, and check that it finds the planted cause."""
    command = [sys.executable, "-m", "awa", "--database-url", url, "--json", "why", search]
    ran = subprocess.run(command, capture_output=True, text=True, check=False)
    if ran.returncode:
        raise BenchError(f"awa why has failed: {ran.stderr}")
    findings = json.loads(ran.stdout)["findings"]
    found = [[trait["value"] for trait in finding["traits"]] for finding in findings]
    if found != [PLANTED]:
        raise BenchError(f"expected to find {PLANTED}, got {found}")


def _slowest(testbed: Testbed, calls: dict[str, Callable[[], Any]]) -> Figure:
    took_s = in_turns(
        testbed.rounds, {name: partial(_seconds, call) for name, call in calls.items()}
    )
    for name, times in took_s.items():
        testbed.log(f"{name}: {median(times):.2f} s")
    slowest = max(took_s, key=lambda name: median(took_s[name]))
    return Figure.of(took_s[slowest], "s", note=f"the slowest is: {slowest}")


def _seconds(call: Callable[[], Any]) -> float:
    began_s = perf_counter()
    call()
    return perf_counter() - began_s
