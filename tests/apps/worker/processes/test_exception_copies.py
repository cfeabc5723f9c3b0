"""An exception from the process pool has the same effects as in a thread."""

import threading
import traceback
from collections import defaultdict

import pytest

from awa.apps.worker.processes.replies import pack_error, unpack
from awa.apps.worker.support.exceptions import stored_error
from tests.fixtures.awkward_errors import ERRORS, Busy, Generated, fail
from tests.fixtures.waiting import eventually


def facts(error):
    if error is None:
        return None
    return (
        [kind.__qualname__ for kind in type(error).__mro__],
        str(error),
        [getattr(error, name, None) for name in ("wait", "errno", "code", "pos", "sqlstate")],
        getattr(getattr(error, "response", error), "headers", {}).get("retry-after"),
        [(frame.name, frame.line) for frame in traceback.extract_tb(error.__traceback__)][-1:],
        [facts(member) for member in getattr(error, "exceptions", ())],
        facts(error.__cause__),
        facts(error.__context__),
    )


async def test_backoff_middleware_hooks_and_job_see_the_same_as_in_a_thread(client):
    seen, ended = defaultdict(list), []

    def backoff(attempt, error):
        seen[current].append(facts(error))
        return 600

    @client.middleware
    async def observe(job, call_next):
        try:
            return await call_next(job)
        except Exception as error:
            seen[current].append(facts(error))
            raise

    async def hook(event):
        seen[current].append(facts(event.exception))
        ended.append(current)

    client.on("failed")(hook)
    client.on("retried")(hook)
    options = {"backoff": backoff, "autoretry_for": (Busy, Generated, ValueError, OSError)}
    tasks = {
        "process": client.task(kind="process", executor="process", **options)(fail),
        "thread": client.task(kind="thread", **options)(fail),
    }
    await client.start([("default", 1)], roles=["worker"])
    for name in ERRORS:
        for executor, task in tasks.items():
            current = name, executor
            job = await task.enqueue(name)
            await eventually(lambda key=current: key in ended)
            job = await client.get_job(job.id)
            seen[current] += [job.state, job.errors[0]["kind"], job.errors[0]["error"]]
        assert seen[name, "process"] == seen[name, "thread"], name


def test_value_that_stays_behind_says_so_and_the_stored_text_is_kept():
    original = ValueError(threading.Lock())
    with pytest.raises(ValueError, match="lock") as raised:
        unpack(pack_error(original))
    assert stored_error(raised.value)["error"] == str(original)
    with pytest.raises(AttributeError, match="can't be copied from another process"):
        raised.value.args[0].locked()
