"""Jobs have their own cache backends, language and time zone, as Django's requests do."""

import asyncio
import copy
import gc
import inspect
import threading
from contextvars import Context, ContextVar
from unittest.mock import patch
from uuid import uuid4
from weakref import WeakSet

import pytest
from asgiref import sync
from asgiref.local import Local
from asgiref.sync import sync_to_async
from django.core.cache import CacheHandler, cache, caches
from django.core.cache.backends.base import BaseCache
from django.test import override_settings
from django.utils import timezone, translation

import awa
from awa.contrib import asgiref_locals, django_caches
from awa.contrib.django.handlers import DjangoTasks
from awa.testing import eager


class NamedCache(BaseCache):
    """Returns its own name for every key."""

    def __init__(self, location, params):
        super().__init__(params)
        self.name = uuid4().hex
        self.closes = 0

    def get(self, key, default=None, version=None):
        return self.name

    def close(self):
        self.closes += 1

    def __getitem__(self, key):
        return self.get(key)


@pytest.fixture(params=["plain", "django"])
def worker(request, django_db, client):
    """Each kind of client, in a project whose cache is a `NamedCache`."""
    if request.param == "django":
        client.tasks = DjangoTasks()
    with override_settings(CACHES={"default": {"BACKEND": f"{__name__}.NamedCache"}}):
        yield client


@pytest.fixture
def instrumented(monkeypatch):
    """The living backends. As with Sentry, each has a wrapper that refers to it."""
    backends = WeakSet()
    create = CacheHandler.create_connection

    def create_with_wrapper(handler, alias):
        backend = create(handler, alias)
        backends.add(backend)
        original = backend.get
        backend.get = lambda *args: original(*args)  # noqa: PLW0108
        return backend

    monkeypatch.setattr(CacheHandler, "create_connection", create_with_wrapper)
    return backends


async def results(client, jobs, slots=2):
    await client.start([("default", slots)], roles=["worker"])
    return [await client.result(job, 60) for job in jobs]


def read():
    return cache.get("key")


def locale() -> list[str]:
    return [translation.get_language(), timezone.get_current_timezone_name()]


async def test_concurrent_jobs_and_other_code_share_no_backend(worker):
    at_start = read()
    all_threads = threading.Barrier(6)

    def read_together():
        all_threads.wait(30)
        return read()

    @worker.task(max_attempts=1)
    def in_thread() -> list[str]:
        return [read_together()]

    @worker.task(max_attempts=1)
    async def on_loop() -> list[str]:
        own = await cache.aget("key")
        assert read() == own
        in_any_thread = sync_to_async(read_together, thread_sensitive=False)
        return [own, *await asyncio.gather(in_any_thread(), asyncio.to_thread(read_together))]

    jobs = [await task.enqueue() for task in (in_thread, on_loop) * 2]
    names = [name for result in await results(worker, jobs, 4) for name in result]
    assert len({at_start, *names}) == 9
    assert read() == await sync_to_async(read)() == at_start


async def test_synchronous_jobs_reuse_a_backend_that_is_closed_between_them(worker):
    @worker.task(max_attempts=1)
    def use() -> tuple[str, int]:
        assert cache.key_prefix == ""
        cache.key_prefix = "tenant"
        return read(), caches["default"].closes

    first, second = await results(worker, [await use.enqueue(), await use.enqueue()], 1)
    assert (first[1], second) == (0, [first[0], 1])


async def test_async_jobs_reuse_backends_that_are_reset_between_them(worker):
    @worker.task(max_attempts=1)
    async def use() -> tuple[str, int]:
        assert cache.key_prefix == ""
        cache.key_prefix = "tenant"
        return await cache.aget("key"), cache.closes

    uses = await results(worker, await use.enqueue_many([()] * 20), 1)
    assert len({name for name, _ in uses}) <= 10
    assert len(set(map(tuple, uses))) == 20


async def test_async_jobs_reuse_backends_that_a_library_refers_to(worker, instrumented):
    @worker.task(max_attempts=1)
    async def use() -> str:
        return await cache.aget("key")

    assert len(set(await results(worker, await use.enqueue_many([()] * 30), 1))) <= 10


async def test_idle_worker_keeps_about_one_backend_for_each_slot(worker, instrumented):
    kept = []

    @worker.task(max_attempts=1)
    async def leave() -> str:
        kept.append(cache.get)
        return cache.name

    assert len(set(await results(worker, await leave.enqueue_many([()] * 30), 2))) == 30
    kept.clear()
    gc.collect()
    assert len(instrumented) <= 2 + django_caches.SPARE_BACKENDS


async def test_cancelled_timers_keep_no_backends(worker):
    @worker.task(max_attempts=1)
    async def use() -> str:
        async with asyncio.timeout(600):
            return await cache.aget("key")

    _opened_by_django, *names = await results(worker, await use.enqueue_many([()] * 30), 1)
    assert len(set(names)) <= 1 + django_caches.SPARE_BACKENDS


@pytest.mark.parametrize("prefix", ["", "tenant"])
async def test_tasks_that_outlive_their_jobs_share_no_backend(worker, prefix):
    finished, pending = asyncio.Event(), []

    async def later():
        await finished.wait()
        return caches["default"]

    @worker.task(max_attempts=1)
    async def leave() -> None:
        cache.key_prefix = prefix
        pending.append(asyncio.create_task(later()))

    await results(worker, await leave.enqueue_many([()] * 10), 1)
    finished.set()
    backends = await asyncio.gather(*pending)
    assert len({backend.name for backend in backends}) == 10
    assert {backend.key_prefix for backend in backends} == {prefix}


async def test_borrowed_backend_behaves_like_the_backend(worker):
    @worker.task(max_attempts=1)
    async def examine() -> list[bool]:
        backend = caches["default"]
        with patch.object(cache, "get", return_value="mocked"):
            mocked = await cache.aget("key")
            cache.get.assert_called_once()
        return [
            isinstance(backend, NamedCache),
            backend is caches["default"],
            inspect.iscoroutinefunction(backend.aget),
            type(copy.copy(backend)) is NamedCache,
            "key" in cache,
            backend["key"] == backend.name,
            "other" not in caches,
            (mocked, read()) == ("mocked", backend.name),
        ]

    assert await results(worker, await examine.enqueue_many([()] * 2)) == [[True] * 8] * 2


async def test_closing_the_caches_opens_no_unused_one(worker):
    @worker.task(max_attempts=1)
    async def close() -> int:
        caches.close_all()
        return len(caches.all(initialized_only=True))

    assert await results(worker, await close.enqueue_many([()] * 2)) == [0, 0]


@pytest.mark.usefixtures("instrumented")
@pytest.mark.parametrize(
    "leftover", ["task", "cancelled call", "thread", "coroutine", "variable", "replacement"]
)
async def test_async_jobs_reuse_no_backend_that_is_still_owned(worker, leftover, monkeypatch):
    entered, finished, pending, kept = threading.Event(), threading.Event(), [], []

    def slow_get(backend, *_):
        entered.set()
        finished.wait(60)

    @worker.task(max_attempts=1)
    async def leave() -> str:
        match leftover:
            case "task":
                pending.append(asyncio.create_task(asyncio.to_thread(finished.wait, 60)))
            case "cancelled call":
                call = sync_to_async(cache.get, thread_sensitive=False)
                reading = asyncio.create_task(call("key"))
                await asyncio.to_thread(entered.wait, 60)
                reading.cancel()
            case "thread":  # it doesn't have the job's context
                threading.Thread(target=cache.get, args=["key"]).start()
            case "coroutine":
                pending.append(asyncio.create_task(cache.aget("key"), context=Context()))
            case "variable":
                kept.append(caches["default"])
            case "replacement":
                caches["default"] = NamedCache("elsewhere", {})
        return cache.name

    @worker.task
    async def use() -> str:
        return cache.name

    monkeypatch.setattr(NamedCache, "get", slow_get)
    await use.enqueue()  # Django opens the first backend itself, and that one is never lent
    jobs = [await leave.enqueue(), *await use.enqueue_many([()] * 10)]
    try:
        first, *later = await results(worker, jobs, 1)
    finally:
        finished.set()
        await asyncio.gather(*pending)
    assert first not in later


async def test_eager_job_sees_a_mock_of_the_cache(worker):
    @worker.task
    async def use() -> str:
        return read()

    with eager(worker), patch.object(cache, "get", return_value="mocked"):
        assert (await use.enqueue()).result == "mocked"


async def test_synchronous_tasks_and_steps_see_the_locale_of_async_middleware(worker):
    @worker.middleware
    async def activate(job, call_next):
        if not job.tags:
            return await call_next(job)
        with translation.override("de"), timezone.override("Asia/Tokyo"):
            return await call_next(job)

    @worker.workflow
    async def flow() -> list[str]:
        return await awa.step(locale)

    task = worker.task(locale)
    default = locale()
    jobs = [await each.options(tags=["abroad"]).enqueue() for each in (task, flow)]
    jobs += [await task.enqueue(), await flow.enqueue()]
    assert await results(worker, jobs, 1) == [["de", "Asia/Tokyo"]] * 2 + [default] * 2


async def test_threads_inherit_context_variables_but_no_more_locals(worker):
    region, local = ContextVar("region"), Local()
    region.set("eu")
    local.socket = object()

    @worker.middleware
    async def pass_on(job, call_next):
        return await call_next(job)

    def inherited() -> list:
        return [region.get(), hasattr(local, "socket")]

    job = await worker.task(inherited).enqueue()
    assert await results(worker, [job]) == [await asyncio.to_thread(inherited)]


async def test_job_cannot_change_the_locals_of_others_in_place(worker):
    storage = ContextVar("asgiref.local")  # as in asgiref 3.8
    storage.set({"value": "en"})

    @worker.task
    def change() -> str:
        return storage.get().pop("value", None)

    assert await results(worker, [await change.enqueue(), await change.enqueue()], 1) == ["en"] * 2


def test_unknown_asgiref_causes_a_warning(monkeypatch, caplog):
    monkeypatch.delattr(sync, "_restore_context")
    monkeypatch.setattr(asgiref_locals, "thread_preparations", [])
    asgiref_locals.pass_locals_to_threads()
    assert "synchronous middleware" in caplog.text
    assert not asgiref_locals.thread_preparations


def test_unknown_cache_storage_causes_a_warning(monkeypatch, caplog):
    monkeypatch.setattr(django_caches, "caches", object())
    monkeypatch.setattr(django_caches, "framework_scopes", [])
    django_caches.separate_cache_backends()
    assert "cache backends" in caplog.text
    assert not django_caches.framework_scopes
