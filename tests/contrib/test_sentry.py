"""Each failure reaches Sentry once, with the real SDK."""

import asyncio
import logging
import threading
from collections.abc import Iterator
from traceback import walk_tb
from typing import Any
from uuid import uuid4

import pytest
import sentry_sdk
from sentry_sdk.integrations.logging import LoggingIntegration
from sentry_sdk.transport import Transport

import awa
from awa.contrib.sentry import instrument
from awa.core.telemetry import tracing
from awa.testing import drain, run_job
from tests.contrib.sentry_jobs import pay
from tests.fixtures.documents import Document, collector_off, fail_or_count
from tests.fixtures.waiting import eventually


@pytest.fixture
def transactions(monkeypatch) -> list[tuple[str, str, bool]]:
    """The name and trace of each transaction, and whether it has succeeded."""
    monkeypatch.setattr(tracing, "producer", tracing.producer)
    monkeypatch.setattr(tracing, "_headers", None)  # another test may have instrumented a client
    return []


@pytest.fixture
def events(transactions) -> Iterator[list[Any]]:
    sent: list[Any] = []

    class InMemory(Transport):
        def capture_envelope(self, envelope: Any) -> None:
            sent.extend(filter(None, [envelope.get_event()]))
            for item in envelope.items:
                body = item.payload.json
                if item.type == "transaction":  # version 2 of the SDK
                    spans = [body["contexts"]["trace"] | {"name": body["transaction"]}]
                else:
                    spans = body["items"] if item.type == "span" else []
                transactions.extend((s["name"], s["trace_id"], s["status"] == "ok") for s in spans)

    sentry_sdk.init(
        "http://key@localhost/1",
        transport=InMemory,
        release="test",
        traces_sample_rate=1.0,
        attach_stacktrace=True,
        default_integrations=False,
        integrations=[LoggingIntegration(event_level=logging.ERROR)],
    )
    yield sent
    sentry_sdk.get_client().close()
    sentry_sdk.get_global_scope().set_client(None)


def log_in(user: str, card: str) -> None:
    sentry_sdk.add_breadcrumb(message=user)
    raise ConnectionError


async def test_worker_reports_each_failure_once_with_its_job(
    events: list[Any], database_url: str
) -> None:
    failed, secret = asyncio.Queue[awa.JobEvent](), uuid4().hex
    async with awa.AsyncClient(database_url) as client:
        instrument(client, arguments=True)
        instrument(client)

        @client.on("failed")
        async def note(event: awa.JobEvent) -> None:
            await failed.put(event)

        @client.task(queue="slow", max_attempts=1)
        async def hang() -> None:
            await asyncio.Event().wait()

        jobs = [
            await client.insert({}, kind="log_in", max_attempts=1),
            await client.task(log_in, max_attempts=1).enqueue("ada", secret),
            await hang.enqueue(),
        ]
        await client.start(["default", {"queue": "slow", "deadline_seconds": 1}], roles=["worker"])
        for _ in jobs:
            await failed.get()
    unreadable, raised, late = sorted(events, key=lambda event: event["contexts"]["job"]["id"])
    assert unreadable["exception"]["values"][-1]["type"] == "ValidationError"
    assert raised["contexts"]["job"]["args"] == {"user": "ada", "card": "•••"}
    assert late["fingerprint"] == ["hang", "DeadlineExceeded"]
    assert secret not in str(events)


@pytest.mark.parametrize("is_async", [False, True])
async def test_timeout_is_reported_once_although_its_thread_goes_on(events, client, is_async):
    may_end = threading.Event()

    def call_server() -> None:
        may_end.wait(120)
        raise ConnectionError

    async def call_in_thread() -> None:
        await asyncio.to_thread(call_server)

    instrument(client)
    handler = call_in_thread if is_async else call_server
    task = client.task(handler, timeout=0.2, max_attempts=1, concurrency_key="a", sequential=True)
    await client.start(["default"], roles=["worker"])
    await client.wait_job(await task.enqueue(), timeout=60)
    may_end.set()
    await client.shutdown()
    assert [event["exception"]["values"][-1]["type"] for event in events] == ["TimeoutError"]


@pytest.mark.parametrize(("retries", "reported"), [(True, ["1", "2"]), (False, ["2"])])
async def test_attempts_have_their_own_breadcrumbs(
    events: list[Any], retries: bool, reported: list[str]
) -> None:
    client = awa.AsyncClient()
    instrument(client, retries=retries)
    task = client.task(log_in, max_attempts=2)
    for attempt in 1, 2:
        await run_job(client, task.draft(str(attempt), ""), attempt=attempt, reraise=False)
    assert [
        one["message"] for event in events for one in event["breadcrumbs"]["values"]
    ] == reported
    assert "args" not in events[0]["contexts"]["job"]


async def test_messages_and_logs_contain_no_local_variables(
    events: list[Any], client: awa.AsyncClient
) -> None:
    instrument(client)

    @client.task(max_attempts=1, on_failed=lambda job: 1 / 0)
    async def retry(password: str) -> awa.RetryAfter:
        logging.getLogger("shop").error("rejected")
        return awa.RetryAfter(1)

    await client.start(["default"], roles=["worker"])
    await client.wait_job(await retry.enqueue(secret := uuid4().hex))
    await client.shutdown()
    assert [event.get("logger") for event in events] == ["shop", "awa.worker", None]
    assert events[0]["threads"]["values"][0]["stacktrace"]["frames"]
    assert secret not in str(events)
    assert "'vars':" not in str(events)


async def test_raised_snooze_is_not_reported(events: list[Any]) -> None:
    client = awa.AsyncClient()
    instrument(client)

    @client.task(max_attempts=1)
    async def later() -> None:
        raise awa.Snooze(1)

    assert ((await run_job(client, later)).outcome, events) == ("snoozed", [])


async def test_failure_in_a_process_has_the_frames_and_scope_of_its_handler(
    events: list[Any], client: awa.AsyncClient
) -> None:
    instrument(client)
    task, secret = client.task(pay, executor="process", max_attempts=1), uuid4().hex
    await client.start([("default", 1)], roles=["worker"])
    for user in "ada", "bob":
        await client.wait_job(await task.enqueue(user, secret))
    await client.shutdown()
    _, event = events
    (error,) = event["exception"]["values"]
    assert (error["type"], error["stacktrace"]["frames"][-1]["function"]) == ("Declined", "pay")
    assert [one["message"] for one in event["breadcrumbs"]["values"]] == ["bob"]
    assert (event["user"], event["tags"]["job.kind"]) == ({"id": "bob"}, "pay")
    assert event["tags"].keys() & {"ada", "bob"} == {"bob"}
    assert secret not in str(events)


async def test_failure_is_reported_without_variables_on_an_unknown_sdk(
    events: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("awa.contrib.sentry._CAN_BUILD_EVENTS", False)
    monkeypatch.delattr("awa.contrib.sentry.current_stacktrace")
    monkeypatch.delattr("awa.contrib.sentry.event_from_exception")
    client, secret = awa.AsyncClient(), uuid4().hex
    instrument(client)

    @client.task(max_attempts=1)
    async def report_and_fail(card: str) -> None:
        sentry_sdk.capture_message("about to fail")
        raise ConnectionError

    await run_job(client, report_and_fail.draft(secret), reraise=False)
    message, failure = events
    assert message["message"] == "about to fail"
    assert failure["exception"]["values"][0]["type"] == "ConnectionError"
    assert secret not in str(events)


async def test_attempts_continue_the_trace_of_their_request(events, transactions, database_url):
    request = uuid4().hex
    async with awa.AsyncClient(database_url) as client:

        @client.task
        async def snooze() -> None:
            raise awa.Snooze(600)

        @client.task
        def pause() -> None:
            raise awa.RetryAfter(600) from ConnectionError("refused")

        await snooze.enqueue_many([(), ()])
        instrument(client)
        with sentry_sdk.isolation_scope():
            sentry_sdk.continue_trace({"sentry-trace": f"{request}-{request[:16]}-1"})
            await snooze.enqueue()
            await asyncio.to_thread(pause.enqueue_sync)
        await drain(client)
    sentry_sdk.flush()
    assert {("snooze", request, True), ("pause", request, False)} < set(transactions)
    assert len({trace for _, trace, _ in transactions}) == 3
    (event,) = events
    assert event["exception"]["values"][-1]["type"] == "ConnectionError"
    assert event["contexts"]["trace"]["trace_id"] == request


async def test_variables_are_freed_after_the_report(events: list[Any], database_url: str) -> None:
    names: list[str] = []

    def before_send(event: Any, hint: Any) -> Any:
        names.extend(name for frame, _ in walk_tb(hint["exc_info"][2]) for name in frame.f_locals)
        return event

    sentry_sdk.get_client().options["before_send"] = before_send
    with collector_off():
        async with awa.AsyncClient(database_url) as client:
            instrument(client)
            job = await client.task(fail_or_count, max_attempts=1).enqueue("fail")
            await client.start([("default", 1)], roles=["worker"])
            await client.wait_job(job.id)
            await eventually(lambda: not Document.alive, invariant=True)
    assert len(events) == 1
    assert "_document" in names
