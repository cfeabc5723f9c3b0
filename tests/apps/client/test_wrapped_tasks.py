"""A job calls its function as the direct call would, whatever is wrapped around it."""

import asyncio
import functools
import inspect
import socket
from datetime import date
from functools import partial, wraps

import pytest
from asgiref.sync import sync_to_async

import awa
from awa.testing import drain, run_job

DAY = date(2027, 1, 2)


def record(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return repr((args, sorted(kwargs.items()), function(*args, **kwargs)))

    return wrapper


def lock_first(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return f"{args[0]} {function(*args, **kwargs)}"

    return wrapper


def lock_keyword(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return f"{kwargs['day']} {function(*args, **kwargs)}"

    return wrapper


def default_session(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        kwargs.setdefault("session", "supplied")
        return function(*args, **kwargs)

    return wrapper


def keyword_session(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, session="supplied", **kwargs)

    return wrapper


def first_session(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return function("supplied", *args, **kwargs)

    return wrapper


def last_session(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, "supplied", **kwargs)

    return wrapper


def named_session(function):
    @wraps(function)
    def wrapper(day):
        return function("supplied", day)

    return wrapper


def for_tenant(function):
    @wraps(function)
    def wrapper(tenant, *args, dry_run=False, **kwargs):
        return f"{tenant} {dry_run} {function(*args, **kwargs)}"

    return wrapper


def pass_on(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs)

    return wrapper


def in_thread(function):
    @wraps(function)
    def wrapper(*args, **kwargs):
        return asyncio.to_thread(function, *args, **kwargs)

    return wrapper


class FirstSession:
    def __init__(self, function):
        functools.update_wrapper(self, function)
        self.function = function

    def __call__(self, *args, **kwargs):
        return self.function("supplied", *args, **kwargs)


class Mailer:
    def __init__(self):
        self.options = {"tls": True}

    async def __call__(self, day: date):
        return repr(day)

    @record
    def send(self, day: date, copies: int = 1):
        return repr((day, copies))

    @classmethod
    def build(cls, day: date):
        return repr((cls, day))


def book(day: date, copies: int = 1, *, session=None):
    return repr((day, copies, session))


async def book_async(day: date):
    await asyncio.sleep(0)
    return repr(day)


def session_first(session: socket.socket, day: date, copies: int = 1):
    return repr((session, day, copies))


def session_last(day: date, session: Undefined):  # noqa: F821
    return repr((day, session))


def every_kind(day: date, /, copies: int = 1, *more: date, note: str = "", **rest: date):
    return repr((day, copies, more, note, rest))


def call(*args, **kwargs):
    return args, kwargs


CASES = [
    (record(book), call(DAY)),
    (record(book), call(DAY, 1)),
    (record(book), call(DAY, copies=1)),
    (record(book), call(day=DAY, session=None)),
    (record(every_kind), call(DAY)),
    (record(every_kind), call(DAY, copies=2, other=DAY)),
    (record(every_kind), call(DAY, 1, DAY, DAY, note="")),
    (lock_first(book), call(DAY)),
    (lock_keyword(book), call(day=DAY)),
    (default_session(book), call(DAY)),
    (default_session(book), call(DAY, session=None)),
    (default_session(session_last), call(DAY)),
    (keyword_session(book), call(DAY, 2)),
    (keyword_session(session_first), call(day=DAY)),
    (first_session(session_first), call(DAY, 2)),
    (last_session(session_last), call(DAY)),
    (named_session(session_first), call(DAY)),
    (FirstSession(session_first), call(DAY, 2)),
    (pass_on(lock_first(first_session(session_first))), call(DAY)),
    (for_tenant(book), call("acme", DAY, dry_run=True)),
    (functools.cache(book), call(DAY)),
    (pass_on(book_async), call(DAY)),
    (in_thread(book), call(DAY)),
    (sync_to_async(lock_first(book)), call(DAY)),
    (partial(book, copies=3), call(DAY)),
    (partial(lock_first(book), DAY), call(2)),
    (partial(session_last, session=object()), call(DAY)),
    (partial(Mailer()), call(DAY)),
    (Mailer(), call(DAY)),
    (Mailer().send, call(DAY, copies=2)),
    (Mailer.build, call(DAY)),
]


@pytest.mark.parametrize(("function", "arguments"), CASES)
async def test_job_returns_what_the_direct_call_does(function, arguments):
    client, (args, kwargs) = awa.AsyncClient(), arguments
    task = client.task(function, kind="any")
    expected = task(*args, **kwargs)
    if inspect.isawaitable(expected):
        expected = await expected
    ran = await run_job(client, task.options(priority=1).draft(*args, **kwargs))
    assert (ran.outcome, ran.returned) == ("completed", expected)


async def test_shape_of_a_call_is_stored_without_changing_its_unique_key(database_url):
    async with awa.AsyncClient(database_url) as client:
        task = client.task(record(book))
        jobs = await task.options(metadata={"own": 1}).enqueue_many([(DAY,), {"day": DAY}])
        await task.enqueue_many([(DAY, 1)] * 2)
        once = task.options(unique_opts={"by_args": True}, delay=600)
        await once.enqueue(DAY)
        with pytest.raises(awa.UniqueConflict):
            await once.enqueue(day=DAY, copies=1)
        returned = [ran.returned for ran in await drain(client)]
    assert returned == [task(DAY), task(day=DAY), task(DAY, 1), task(DAY, 1)]
    assert [job.metadata["own"] for job in jobs] == [1, 1]


@pytest.mark.parametrize(
    ("wrap", "arguments"),
    [(lock_first, call(DAY)), (lock_keyword, call(day=DAY)), (default_session, call(DAY))],
)
async def test_job_of_another_producer_suits_the_wrapper(wrap, arguments):
    client = awa.AsyncClient()
    task = client.task(wrap(book))
    ran = await run_job(client, {"day": DAY.isoformat()}, kind="book")
    assert ran.returned == task(*arguments[0], **arguments[1])


@pytest.mark.parametrize("wrap", [pass_on, record, default_session, sync_to_async])
def test_missing_argument_that_no_wrapper_supplies_is_rejected(wrap):
    with pytest.raises(awa.ValidationError, match="day"):
        awa.AsyncClient().task(wrap(book)).draft()


async def test_wrapper_that_only_passes_on_adds_no_metadata():
    client = awa.AsyncClient()
    assert (await run_job(client, client.task(pass_on(book)).draft(DAY))).job.metadata == {}


async def test_coroutine_of_a_plain_wrapper_is_cancelled_at_shutdown(database_url):
    started = asyncio.Event()
    async with awa.AsyncClient(database_url) as client:

        @client.task
        @pass_on
        async def hang():
            started.set()
            await asyncio.Event().wait()

        job = await hang.enqueue()
        await client.start(["default"], roles=["worker"])
        await started.wait()
        await client.shutdown(timeout=0)
        assert (await client.get_job(job.id)).state == "available"


@pytest.mark.parametrize("wrap", [lambda same: same, pass_on, classmethod])
@pytest.mark.parametrize("args_type", [None, dict])
def test_method_without_an_object_is_rejected(wrap, args_type):
    with pytest.raises(awa.ValidationError, match="is a method"):

        class Newsletter:
            @awa.AsyncClient().task(args_type, kind="send")
            @wrap
            def send(self, to: str, subject: str = "News"): ...


async def test_static_method_is_a_task():
    client = awa.AsyncClient()

    class Newsletter:
        @client.task
        @staticmethod
        async def send(to: str):
            return to

    assert (await run_job(client, Newsletter().send.draft("ada"))).returned == "ada"


def test_self_of_a_celery_task_does_not_take_the_first_argument():
    @awa.AsyncClient().task
    def send(self, to: str, subject: str = "News"): ...

    with pytest.raises(awa.ValidationError, match=r"job: awa\.Job"):
        send.draft("ada", "Hello")
    assert send.draft(None, "ada").args["to"] == "ada"


LAZY = """
from dataclasses import dataclass

@client.task
def ship(order: Order, more: list[Order] | None = None) -> OnlyForTypeCheckers:
    return [order, *more]

@client.task
def pack(job: awa.Job, order: Order):
    return order

@dataclass
class Order:
    n: int
"""


async def test_annotations_may_name_what_is_not_defined_yet():
    client = awa.AsyncClient()
    module = {"client": client, "awa": awa, "__name__": __name__}
    exec(LAZY, module)
    order = module["Order"](1)
    assert (await run_job(client, module["ship"].draft(order, [order]))).returned == [order] * 2
    assert (await run_job(client, module["pack"].draft(order))).returned == order
