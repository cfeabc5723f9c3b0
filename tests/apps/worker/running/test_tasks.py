"""A mistake in the registration of a task or in the name of a queue is reported at once."""

from dataclasses import dataclass
from typing import Any

import pytest

import awa


@dataclass
class SendEmail:
    to: str


def offline() -> awa.AsyncClient:
    return awa.AsyncClient("postgresql:///unused")


def test_task_reads_the_type_of_arguments_from_the_annotation() -> None:
    client = offline()

    @client.task
    async def send(job: awa.Job[SendEmail]) -> None: ...

    @client.task(kind="plain", queue="email")
    def plain(job: awa.Job[dict[str, Any]]) -> None: ...

    found = {task.kind: (task.args_type, task.queue, task.handler) for task in client.tasks}
    assert found == {"send_email": (SendEmail, None, send), "plain": (dict, "email", plain)}


async def _without_annotation(job):  # type: ignore[no-untyped-def]
    """A handler."""


def test_job_parameter_without_a_type_is_rejected_with_an_example() -> None:
    client, handler = offline(), _without_annotation
    with pytest.raises(awa.ValidationError) as refused:
        client.task(handler)
    assert handler.__name__ in refused.value.message
    assert "awa.Job[SendEmail]" in str(refused.value.hint)
    assert len(client.tasks) == 0


def test_task_rejects_other_values_before_it_decorates_a_handler() -> None:
    with pytest.raises(awa.ValidationError):
        offline().task("send_email")  # type: ignore[call-overload]


@pytest.mark.parametrize(
    ("queue", "named"),
    [("emial", "'email'"), ("unrelated", "email"), ("email,sms", "repeat"), ("email", None)],
)
async def test_queue_that_no_task_uses_is_logged_with_the_nearest_name(
    client: awa.AsyncClient, caplog: pytest.LogCaptureFixture, queue: str, named: str | None
) -> None:
    @client.task(SendEmail, queue="email")
    async def send(job: awa.Job[SendEmail]) -> None: ...

    await client.start([queue], roles=["worker"])
    found = [r.getMessage() for r in caplog.records if r.name == "awa.node"]
    assert len(found) == (named is not None)
    assert all(queue in message and str(named) in message for message in found)


async def test_any_queue_may_be_used_by_a_task_without_one(
    client: awa.AsyncClient, caplog: pytest.LogCaptureFixture
) -> None:
    @client.task(SendEmail)
    async def send(job: awa.Job[SendEmail]) -> None: ...

    await client.start(["email"], roles=["worker"])
    assert [r for r in caplog.records if r.name == "awa.node"] == []


async def test_worker_without_tasks_logs_a_warning(
    client: awa.AsyncClient, caplog: pytest.LogCaptureFixture
) -> None:
    await client.start(["default"], roles=["worker"])
    assert [r.levelname for r in caplog.records if r.name == "awa.node"] == ["WARNING"]
