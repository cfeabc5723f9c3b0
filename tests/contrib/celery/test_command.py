"""`celery worker`, the worker of Celery's test helper, and `awa celery check`."""

import signal
import subprocess
import sys
import threading

import pytest
from celery import Celery, _state
from celery.app import trace
from celery.contrib.testing.app import TestApp as App
from celery.contrib.testing.app import setup_default_app
from celery.contrib.testing.worker import start_worker
from celery.exceptions import WorkerLostError
from kombu.exceptions import OperationalError

import awa
from awa.contrib.celery.threads import ThreadPool
from tests.contrib.celery import shop
from tests.contrib.celery.conftest import WAIT_S, started
from tests.conventions.walk import ROOT
from tests.fixtures.waiting import until

WORKER = ["celery", "-A", "tests.contrib.celery.shop:app", "worker"]


@pytest.fixture
def own_app(monkeypatch):
    """An application as Celery's pytest plugin makes it."""
    monkeypatch.setattr("logging.captureWarnings", lambda _: None)
    app = App(broker="awa://", backend="awa://")
    with setup_default_app(app):
        yield app
    trace.reset_worker_optimizations(app)
    _state._set_task_join_will_block(False)


def test_the_test_helper_runs_tasks_in_this_process(idle, own_app):
    seen = []
    with start_worker(own_app, ping_task_timeout=WAIT_S, shutdown_timeout=WAIT_S) as worker:

        @own_app.task(name="late", shared=False)
        def late(n):
            seen.append(n)

        worker.reload()
        late.delay(7).get(timeout=WAIT_S)
    assert seen == [7]
    assert idle.rows("SELECT state FROM awa.runtimes") == [("stopped",)]


def test_queues_share_the_threads_and_inspect_lists_their_tasks(idle, own_app):
    begun, go = threading.Semaphore(0), threading.Event()

    @own_app.task(name="wait", shared=False)
    def wait(n):
        begun.release()
        return go.wait(WAIT_S)

    options = {"pool": "threads", "concurrency": 2, "queues": "a,b"}
    with start_worker(
        own_app, perform_ping_check=False, shutdown_timeout=WAIT_S, **options
    ) as worker:
        sent = [wait.apply_async([n], queue="ab"[n % 2]) for n in range(3)]
        assert begun.acquire(timeout=WAIT_S) and begun.acquire(timeout=WAIT_S)  # noqa: PT018
        inspect, name = own_app.control.inspect(), worker.hostname
        assert [one["name"] for one in inspect.active()[name]] == ["wait"] * 2
        assert inspect.active(safe=True)[name][0]["kwargs"] == "{}"
        assert inspect.reserved() == {name: []}
        go.set()
        assert [one.get(timeout=WAIT_S) for one in sent] == [True] * 3
    assert "the pool threads" in str(idle.rows("SELECT notes FROM awa.celery_notes"))


@pytest.mark.parametrize("how", ["pause", "hold"])
def test_task_that_waits_for_a_thread_is_handed_back(idle, own_app, monkeypatch, how):
    calls, begun, go = [], [], threading.Event()

    class OneThread(ThreadPool):
        """Has fewer threads than the worker has slots, as `solo` does in `awa worker run`."""

        def __init__(self, size, **options):
            super().__init__(1, **options)

        async def run(self, *call):
            calls.append(call)
            return await super().run(*call)

    @own_app.task(name="wait", shared=False)
    def wait(n):
        begun.append(n)
        return go.wait(WAIT_S)

    monkeypatch.setattr("awa.contrib.celery.worker.ThreadPool", OneThread)
    options = {"pool": "threads", "concurrency": 2, "shutdown_timeout": WAIT_S}
    with start_worker(own_app, perform_ping_check=False, **options), awa.Client(idle.url) as client:
        try:
            running = wait.delay(1)
            until(lambda: begun)
            waiting = wait.delay(2)
            until(lambda: len(calls) == 2)
            if how == "pause":
                client.pause_queue("celery")
            else:
                rule = client.create_rule("hold", {}, {"kind": "wait"})
            until(lambda: idle.job(waiting) != "running", invariant=True)
        finally:
            go.set()
        assert running.get(timeout=WAIT_S)
        assert begun == [1]
        if how == "pause":
            client.resume_queue("celery")
        else:
            client.end_rule(rule["id"])
        assert waiting.get(timeout=WAIT_S)
    assert begun == [1, 2]
    assert idle.job(waiting, "attempt") == 1


def test_the_test_helper_does_not_hang_without_a_schema(empty_database_url, own_app):
    own_app.conf.broker_url = f"awa+{empty_database_url}"
    failures = (awa.SchemaNotMigrated, OperationalError)
    with pytest.raises(failures, match="migrate"), start_worker(own_app):
        pass


@pytest.mark.long
def test_celery_worker_takes_its_flags_and_waits_for_tasks_at_a_shutdown(idle, tmp_path):
    flags = ["-n", "w@here", "-c1", "-Q", "mail", "-l", "INFO", "--soft-time-limit=2", "--purge"]
    flags += [f"--pidfile={tmp_path}/pid", f"--logfile={tmp_path}/log%I", "-Ofair", "-E"]
    purged = shop.add.apply_async((1, 2), queue="mail")
    with started([*WORKER, *flags]) as worker:
        assert list(until(shop.app.control.inspect().ping)) == ["w@here"]
        assert (tmp_path / "pid").read_text().strip() == str(worker.pid)
        running = shop.stuck.apply_async(queue="mail")
        until(lambda: running.state != "PENDING")  # PROGRESS lasts only two seconds
        worker.terminate()
        assert worker.wait(WAIT_S) == 0
    assert (running.result, purged.state) == ("interrupted", "REVOKED")
    assert "succeeded" in (tmp_path / "log-1").read_text()
    assert not (tmp_path / "pid").exists()
    assert idle.rows("SELECT FROM awa.cron_jobs") == []  # those need -B or `celery beat`


@pytest.mark.long
def test_a_cold_shutdown_ends_running_tasks(idle):
    running = shop.tidy.delay()
    with started([*WORKER, "-c1"]) as worker:
        until(lambda: running.state == "PROGRESS")
        worker.send_signal(signal.SIGQUIT)
        worker.wait(WAIT_S)
    assert isinstance(running.result, WorkerLostError)
    assert "tidied after Ended" in idle.notes(running.id)


@pytest.mark.long
def test_a_pool_with_green_threads_is_refused(idle):
    command = [sys.executable, "-m", *WORKER, "-P", "gevent"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "prefork, threads, solo" in done.stderr


def test_a_consumer_of_events_is_told_to_use_the_console(idle):
    with shop.app.connection() as connection, pytest.raises(SystemExit, match="Flower"):
        shop.app.events.Receiver(connection).capture(limit=1)


def test_the_check_lists_what_will_differ_without_a_database(bare, monkeypatch):
    monkeypatch.setenv("CELERY_SKIP_CHECKS", "")
    app = Celery("old", broker="memory://", backend="rpc://", set_as_current=False)
    app.conf.update(worker_prefetch_multiplier=1, task_serializer="pickle")
    app.conf.beat_schedule = {"often": {"task": "add", "schedule": 0.5}}
    base = type("Batches", (app.Task,), {"__module__": "celery_batches"})
    app.task(name="collect", base=base, shared=False)(shop.add.run)
    monkeypatch.setattr(shop, "old", app, raising=False)
    done = bare("celery", "check", f"{shop.__name__}:old")
    assert done.code == 1
    for words in (
        "rpc://",
        "celery-batches",
        "worker_prefetch_multiplier",
        "pickle",
        "often",
        "present broker",
    ):
        assert words in " ".join(done.out.split())
    assert bare("--json", "celery", "check", f"{shop.__name__}:app").document["obstacles"] == []
    assert bare("celery", "check", "no_such_module").code == 2


@pytest.mark.parametrize("pool", ["prefork", "gevent", "eventlet"])
def test_the_check_names_the_unsupported_pools_and_their_replacement(bare, monkeypatch, pool):
    monkeypatch.setenv("CELERY_SKIP_CHECKS", "")
    app = Celery("old", broker="memory://", set_as_current=False)
    app.conf.worker_pool = pool
    monkeypatch.setattr(shop, "old", app, raising=False)
    report = bare("--json", "celery", "check", f"{shop.__name__}:old").document
    assert all(word in report["general"][0] for word in ("gevent", "eventlet", "--pool threads"))
    assert ("refuses" in str(report["differences"])) == (pool != "prefork")
