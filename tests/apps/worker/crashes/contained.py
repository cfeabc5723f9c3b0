"""An application whose jobs a test runs in the process of their kind."""

import asyncio
import os
import time

import awa
from awa.apps.worker.processes.kind import Application
from tests.fixtures.documents import fail_or_count
from tests.fixtures.waiting import eventually


async def handle(job):
    if job.args["how"] == "block":
        time.sleep(600)  # noqa: ASYNC251
    if job.args["how"] == "wait":
        job.set_progress(1)
        await job.flush_progress()
        await asyncio.Event().wait()
    if job.args["how"] == "crash":
        os._exit(3)
    if job.args["how"] in ("fail", "count"):
        return fail_or_count(job.args["how"])
    return os.getpid()


def hang(job):
    while not job.should_stop():
        time.sleep(0.5)


async def outlast_first_half() -> None:
    job = awa.current_job()
    job.set_progress(1)
    await job.flush_progress()
    await eventually(lambda: job._attempt.ledger.steps_until_s < time.monotonic())


async def flow() -> None:
    await awa.step(outlast_first_half)
    await awa.step(os.getpid)


def load():
    client = awa.AsyncClient()
    client.workflow(flow)
    tasks = client.tasks
    tasks.add(dict, handle, kind="contained")
    tasks.add(dict, hang, kind="hanging")
    return Application(tasks, awa.Settings(), lambda: asyncio.sleep(0, []))


def load_once():
    raise OSError("the port is in use")
