"""Async jobs don't wait for each other's calls of Django's ORM."""

import asyncio
import threading
from typing import Any

import pytest
from asgiref.sync import ThreadSensitiveContext, sync_to_async

import awa
from awa.contrib.django import threads
from awa.contrib.django.handlers import DjangoTasks


@pytest.mark.usefixtures("django_db")
async def test_hanging_call_delays_no_other_job_and_threads_are_reused(database_url: str) -> None:
    hanging, go_on = asyncio.Event(), threading.Event()
    async with awa.AsyncClient(database_url) as client:
        client.tasks = DjangoTasks()

        @client.task
        async def hang() -> None:
            hanging.set()
            await sync_to_async(go_on.wait)(60)

        @client.task
        async def thread_name() -> str:
            return await sync_to_async(lambda: threading.current_thread().name)()

        async def run() -> Any:
            return await client.result(await thread_name.enqueue(), timeout=20)

        await client.start(["default"], roles=["worker"])
        await hang.enqueue()
        await hanging.wait()
        try:
            assert await run() == await run()
        finally:
            go_on.set()


@pytest.mark.usefixtures("django_db")
async def test_jobs_share_the_default_thread_on_an_unknown_asgiref(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert threads._IS_KNOWN
    monkeypatch.setattr(threads, "_IS_KNOWN", False)
    default = await sync_to_async(threading.current_thread)()
    with threads.orm_thread(ThreadSensitiveContext()):
        assert await sync_to_async(threading.current_thread)() is default
    assert threads.has_orm_thread()  # so that an enqueue joins Django's transaction
