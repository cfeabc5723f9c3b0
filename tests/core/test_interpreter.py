"""Awa checks the internals of Python and pydantic that it uses, and copes if they have changed."""

import asyncio
import atexit
import inspect
import traceback
from dataclasses import dataclass
from types import SimpleNamespace
from uuid import uuid4

import pydantic
import pytest

import awa
from awa.core.arguments import changed_values
from awa.core.arguments.decorators import Decorators, decorators_of
from awa.core.interpreter import bytecode, containers, frames, process, tasks
from awa.core.support.objects import replaced
from awa.testing import run_job

CHECKS = (tasks._can_be_watched, frames.can_read_frames)


@pytest.fixture(autouse=True)
def unchecked():
    for check in CHECKS:
        check.cache_clear()
    yield
    for check in CHECKS:
        check.cache_clear()


async def test_this_python_needs_no_fallback():
    assert tasks._can_be_watched(asyncio.Task)
    assert frames.can_read_frames()
    assert bytecode._RAISE is not None
    assert containers.items_of is not containers._items_by_loop
    assert process._can_run_own_exit_handlers()


async def test_each_job_and_hook_gets_a_new_task_if_references_are_not_counted(client, monkeypatch):
    monkeypatch.setattr(tasks, "_count_references", lambda _: 1)
    used, hooks = [], asyncio.Queue()

    @client.task
    async def keep_own_task() -> None:
        used.append(asyncio.current_task())

    @client.on("completed")
    async def note(event):
        hooks.put_nowait(asyncio.current_task())

    for _ in range(5):
        await keep_own_task.enqueue()
    await client.start([("default", 1)], roles=["worker"])
    assert len({await hooks.get() for _ in range(5)}) == 5
    assert len(set(used)) == 5


@pytest.mark.parametrize("missing", ["referents", "primitives"])
async def test_workflow_is_retried_without_running_if_frames_are_unreadable(monkeypatch, missing):
    if missing == "referents":
        monkeypatch.setattr(frames, "gc", SimpleNamespace(get_referents=lambda _: []))
    else:
        monkeypatch.setattr(frames, "_PRIMITIVES", ())
    client, started = awa.AsyncClient(), []

    @client.workflow
    async def on_unknown_python() -> None:
        started.append(True)

    ran = await run_job(client, on_unknown_python, reraise=False)
    assert (ran.outcome, started) == ("retried", [])
    assert "can't replay workflows on this version of Python" in str(ran.exception)


async def test_discarded_result_is_distinguished_from_a_used_result():
    answers = []

    async def call():
        frames = [frame for frame, _ in traceback.walk_stack(inspect.currentframe())]
        answers.append(bytecode.discards_result(frames[1:]))

    async def passed_on():
        return await call()

    for function in (call, passed_on):
        await function()
        assert await function() is None
    assert answers == [True, False] * 2


def test_arguments_are_checked_by_a_loop_if_the_collector_omits_items(monkeypatch):
    monkeypatch.setattr(containers, "gc", SimpleNamespace(get_referents=lambda *_: []))
    monkeypatch.setattr(changed_values, "items_of", containers._fastest())
    assert changed_values.is_plain([{"rows": [1, {"name": None}]}])
    assert not changed_values.is_plain([{"rows": [1, {"name": uuid4()}]}])
    assert not changed_values.is_plain([{uuid4(): 1}])


def test_fork_runs_no_exit_handlers_if_it_cannot_drop_the_inherited_ones(monkeypatch):
    calls = []
    monkeypatch.setattr(atexit, "_run_exitfuncs", lambda: calls.append("run"))
    monkeypatch.delattr(atexit, "_clear")
    process.forget_exit_handlers()
    process.run_exit_handlers()
    assert calls == []


def test_model_counts_as_validated_if_its_decorators_are_unreadable(monkeypatch):
    @dataclass
    class Plain:
        size: int

    class Sized(pydantic.BaseModel):
        size: int

        @pydantic.field_validator("size")
        @classmethod
        def doubled(cls, size: int) -> int:
            return size * 2

    assert decorators_of(Plain) == Decorators()
    assert decorators_of(Sized) == Decorators(has_any=True, validated_fields=frozenset({"size"}))
    monkeypatch.setattr(Sized, "__pydantic_decorators__", object())
    assert all(decorators_of(Sized))


def test_replaced_attributes_return_after_the_block():
    class Holder:
        inherited = "of the class"

    holder = Holder()
    holder.own = None
    with replaced(holder, "own", 1), replaced(holder, "inherited", 2):
        assert (holder.own, holder.inherited) == (1, 2)
    assert vars(holder) == {"own": None}
