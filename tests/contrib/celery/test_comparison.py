"""The same scenarios on Redis and on Awa must give the same calls, states and signals."""

import json
import os
import re
import subprocess
import sys
from collections import Counter, defaultdict
from functools import partial

import pytest

from tests.contrib.celery.conftest import WAIT_S, started
from tests.conventions.walk import ROOT

pytestmark = [pytest.mark.long, pytest.mark.slow]

MODULE = "tests.contrib.celery.compared"
CELERY = ["celery", "-A", MODULE, "worker", "-c2", "-Q", "celery,mail", "--without-mingle"]
AWA = [
    "awa",
    "worker",
    "run",
    f"{MODULE}:app",
    "--queue=celery=2",
    "--queue=mail=2",
    "--max-workers=2",
]
ID = re.compile(r"[0-9a-f]{8}-[0-9a-f-]{27}")


def observe(folder, url, command, settings, zone, *, module=MODULE):
    """Count what the caller saw, and the streams of the journal without their task ids."""
    folder.mkdir()
    settings = {"broker_url": url, "result_backend": url} | settings
    env = {"COMPARED": json.dumps(settings), "COMPARED_FOLDER": str(folder), "TZ": zone}
    env |= {"C_FORCE_ROOT": "1"}  # otherwise root can't accept pickle
    scenarios = ["tasks", "inspection", *([] if "worker_pool" in settings else ["limits"])]
    with started([word.replace(MODULE, module) for word in command], **env) as worker:
        caller = [sys.executable, "-m", module, *scenarios]
        seen = json.loads(subprocess.check_output(caller, cwd=ROOT, env=os.environ | env))
        worker.terminate()
        assert worker.wait(WAIT_S) == 0
    streams = defaultdict(list)
    for line in (folder / "journal").read_text().splitlines():
        stream, *facts = json.loads(line)
        streams[stream].append(ID.sub("<id>", json.dumps(facts)))
    facts = [f"{name}: {value!r}" for scenario in seen.values() for name, value in scenario.items()]
    return Counter([*facts, *map("\n".join, streams.values())])


def differences(expected, seen):
    return "\n\n".join(["Redis:", *(expected - seen), "Awa:", *(seen - expected)])


@pytest.mark.parametrize(
    ("serializer", "zone", "settings", "command"),
    [
        ("json", "America/New_York", {"timezone": "Europe/Berlin"}, AWA),
        ("pickle", "Asia/Kolkata", {"enable_utc": False}, CELERY),
        ("own", "Pacific/Auckland", {"worker_pool": "threads"}, CELERY),
    ],
)
def test_awa_behaves_as_redis_does(  # noqa: PLR0917
    database_url, redis_url, tmp_path, serializer, zone, settings, command
):
    settings = settings | {"task_serializer": serializer, "result_serializer": serializer}
    settings |= {"accept_content": [serializer], "event_serializer": serializer}
    expected = observe(tmp_path / "redis", redis_url, CELERY, settings, zone)
    seen = observe(tmp_path / "awa", f"awa+{database_url}", command, settings, zone)
    assert seen == expected, differences(expected, seen)


@pytest.mark.parametrize(
    ("pool", "backend"), [("prefork", "awa"), ("prefork", "redis"), ("threads", "awa")]
)
def test_hooks_behave_as_on_redis(database_url, redis_url, tmp_path, pool, backend):
    settings = {"worker_pool": pool} if pool == "threads" else {}
    hooks = partial(observe, command=CELERY, zone="UTC", module=f"{MODULE}_hooks")
    expected = hooks(tmp_path / "redis", redis_url, settings=settings)
    if backend == "redis":
        settings |= {"result_backend": f"{redis_url}/1"}
    seen = hooks(tmp_path / "awa", f"awa+{database_url}", settings=settings)
    assert seen == expected, differences(expected, seen)
