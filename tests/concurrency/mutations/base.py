"""The type of a mutation."""

from collections.abc import Awaitable, Callable
from typing import NamedTuple

import psycopg

from tests.concurrency.stage import Rewrite, Stage

RaceTest = Callable[[Stage], Awaitable[None]]


class Mutation(NamedTuple):
    """A guard, the rewrites that remove it, and the test that must fail without it."""

    guard: str
    rewrites: tuple[Rewrite, ...]
    test: RaceTest
    database_error: type[psycopg.Error] | None = None
    """The error that the guard prevents, such as a deadlock. By default, an assertion must fail."""
