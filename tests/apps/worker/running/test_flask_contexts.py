"""The worker warns once if jobs share an application context of Flask."""

from contextlib import nullcontext
from threading import Event

import pytest
from flask import Flask

import awa
from awa.apps.worker.running import flask_contexts
from awa.testing import eager

app = Flask(__name__)


@pytest.fixture(autouse=True)
def _not_warned(monkeypatch):
    monkeypatch.setattr(flask_contexts, "_warned", Event())


def in_thread() -> None:
    pass


async def on_loop() -> None:
    pass


async def with_own_context() -> None:
    with app.app_context():
        pass


async def without_steps() -> None:
    pass


def in_app_context(job, call_next):
    with app.app_context():
        return call_next(job)


def unrelated(job: awa.Job, call_next):
    return call_next(job)


@pytest.mark.parametrize(
    ("is_pushed", "handler", "middleware", "warnings"),
    [
        (True, in_thread, None, 1),
        (True, in_thread, unrelated, 1),
        (True, on_loop, in_app_context, 1),
        (True, without_steps, None, 1),
        (True, in_thread, in_app_context, 0),
        (True, without_steps, in_app_context, 0),
        (True, with_own_context, None, 0),
        (False, in_thread, None, 0),
    ],
)
async def test_only_a_shared_context_causes_a_warning(
    client, caplog, *, is_pushed, handler, middleware, warnings
):
    if middleware:
        client.middleware(middleware)
    task = client.workflow(handler) if handler is without_steps else client.task(handler)
    jobs = [await task.enqueue(), await task.enqueue()]
    with app.app_context() if is_pushed else nullcontext():
        await client.start([("default", 2)], roles=["worker"])
        for job in jobs:
            await client.result(job, 60)
    assert caplog.text.count("in_app_context") == warnings
    assert not flask_contexts._sharing


async def test_eager_job_may_use_the_context_of_its_test(client, caplog):
    task = client.task(in_thread)
    with app.app_context(), eager(client):
        assert (await task.enqueue()).state == "completed"
    assert "in_app_context" not in caplog.text
