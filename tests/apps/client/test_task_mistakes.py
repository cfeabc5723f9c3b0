"""Mistakes with function tasks raise an error instead of changing or losing a job."""

import multiprocessing
import pickle
from collections.abc import Iterator
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

import pydantic
import pytest

import awa
from awa import testing
from tests.fixtures.process_tasks import notify


@dataclass
class Charge:
    cents: int


@dataclass
class Refund:
    cents: int


class Order(pydantic.BaseModel):
    count: int = pydantic.Field(default=1, serialization_alias="Count")
    cache: int = pydantic.Field(default=0, exclude=True)
    payments: list[Charge | Refund] = []


def book(order: Order) -> None: ...


def tag(ids: set[int]) -> None: ...


def page(size: int = pydantic.Field(10, gt=0)) -> None: ...


def rows() -> Iterator[int]:
    yield 1


def test_argument_that_would_arrive_changed_is_rejected() -> None:
    task = awa.AsyncClient().task(book)
    task.draft(Order(cache=1, payments=[Charge(5)]))
    with pytest.raises(awa.ValidationError, match="Charge instead of Refund"):
        task.draft(Order(payments=[Refund(5)]))
    with pytest.raises(awa.ValidationError, match=r"default of Order\.count"):
        task.draft(Order(count=3))


@pytest.mark.parametrize(
    ("function", "options", "hint"),
    [(page, {}, "Annotated"), (rows, {}, "yield"), (tag, {"bind": True}, "job: awa.Job")],
)
def test_unusable_definition_is_rejected(function: Any, options: Any, hint: str) -> None:
    with pytest.raises(awa.ValidationError, match=hint):
        awa.AsyncClient().task(function, **options)


async def test_equal_sets_have_the_same_unique_key(database_url: str) -> None:
    one, other = {0} | {1024}, {1024} | {0}
    assert list(one) != list(other)
    async with awa.AsyncClient(database_url) as client:
        task = client.task(tag, unique_opts={})
        await task.enqueue(one)
        with pytest.raises(awa.UniqueConflict):
            await task.enqueue(other)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_task_of_a_blocking_client_is_enqueued_after_a_fork(database_url: str) -> None:
    with awa.Client(database_url) as client:
        task = client.task(tag)
        child = multiprocessing.get_context("fork").Process(target=task.enqueue_sync, args=[{1}])
        child.start()
        child.join()
        testing.assert_enqueued_sync(client, task, count=1)


async def test_ended_transaction_is_rejected(database_url: str) -> None:
    async with awa.AsyncClient(database_url) as client:
        async with client.transaction() as tx:
            task = client.task(tag).options(connection=tx)
        for late in (task.enqueue({1}), tx.insert(Charge(1)), tx.execute("SELECT 1")):
            with pytest.raises(awa.Conflict, match="has ended"):
                await late


async def test_test_helpers_explain_wrong_arguments(database_url: str) -> None:
    async with awa.AsyncClient(database_url) as client:
        with pytest.raises(awa.ValidationError, match="use_database_sync"):
            testing.drain_sync(client)  # type: ignore[arg-type]
        with pytest.raises(awa.ValidationError, match="args="):
            await testing.assert_enqueued(client, Charge(1))  # type: ignore[arg-type]


def test_celery_names_point_to_their_replacements() -> None:
    task: Any = notify
    for name, instead in ("delay", "enqueue"), ("apply_async", "options"), ("s", "draft"):
        with pytest.raises(AttributeError, match=instead):
            getattr(task, name)
    for name, instead in ("countdown", "delay"), ("eta", "run_at"), ("conection", "connection"):
        with pytest.raises(awa.ValidationError, match=f"did you mean '{instead}'"):
            task.options(**{name: 1})


def test_task_is_pickled_by_name_like_its_function() -> None:
    assert pickle.loads(pickle.dumps(notify)) is notify
    assert notify.options(priority=1).draft("ada").options != notify.draft("ada").options


def test_bytes_and_text_are_not_confused_through_base64() -> None:
    @awa.AsyncClient().task
    def upload(raw: bytes = b"", either: str | bytes = "", anything: Any = None) -> None: ...

    task: Any = upload
    assert task.draft("abcd", "abcd").args == {"raw": b"abcd", "either": "abcd", "anything": None}
    for given in {"either": b"hello"}, {"anything": [b"abc"]}:
        with pytest.raises(awa.ValidationError, match="str instead of bytes"):
            task.draft(**given)


@pytest.mark.parametrize("given", [{"body": "test"}, {"code": "007"}])
def test_text_that_a_union_would_convert_is_rejected(given: dict[str, str]) -> None:
    def save(body: bytes | str = b"", code: Decimal | str = "") -> None: ...

    with pytest.raises(awa.ValidationError, match="instead of str"):
        awa.AsyncClient().task(save).draft(**given)
