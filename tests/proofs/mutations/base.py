"""The type of a mutation."""

from collections.abc import Awaitable, Callable
from typing import NamedTuple

import psycopg

from tests.proofs.stage import Rewrite, Stage

Proof = Callable[[Stage], Awaitable[None]]


class Mutation(NamedTuple):
    """A guard, the rewrites that remove it, and the proof that must fail without it."""

    guard: str
    rewrites: tuple[Rewrite, ...]
    proof: Proof
    database_error: type[psycopg.Error] | None = None
    """The error that the guard prevents, such as a deadlock. By default, an assertion must fail."""
