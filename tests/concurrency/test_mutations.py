"""Every guard is needed: its test fails without it."""

import psycopg
import pytest
from psycopg.errors import DeadlockDetected, LockNotAvailable, QueryCanceled

from awa.core.db import catalog
from awa.core.errors import AwaError
from tests.concurrency.mutations import MUTATIONS
from tests.concurrency.mutations.base import Mutation
from tests.concurrency.stage import Stage, replaced
from tests.fixtures.waiting import InvariantBroken, StagingFailed

pytestmark = pytest.mark.lanes


@pytest.mark.sample(12)
@pytest.mark.parametrize("mutation", MUTATIONS, ids=lambda mutation: mutation.guard)
async def test_proof_fails_without_its_guard(stage: Stage, mutation: Mutation) -> None:
    await stage.rewrite(mutation.rewrites)
    with pytest.raises((AssertionError, AwaError, pytest.fail.Exception)) as failure:
        await mutation.test(stage)
    if not is_expected(failure.value, mutation.database_error):
        raise failure.value


def test_every_mutation_finds_its_texts() -> None:
    """Most passes run only a sample of the mutations, and would miss an outdated one."""
    definitions = dict(catalog.definitions())
    for mutation in MUTATIONS:
        texts: dict[str, str] = {}
        for file, old, new in mutation.rewrites:
            text = texts.get(file) or definitions.get(file) or catalog.text(file)
            texts[file] = replaced(file, text, old, new)
            assert texts[file] != text, mutation.guard


def is_expected(failure: BaseException, database_error: type[psycopg.Error] | None) -> bool:
    """Return whether a failure shows that the guard is missing, and not that the test is stuck."""
    if database_error:
        return isinstance(failure.__cause__, database_error)
    if isinstance(failure, pytest.fail.Exception):  # pytest-timeout raises this type too
        return str(failure).startswith("DID NOT RAISE")
    return type(failure) is AssertionError  # waits that time out raise its subclasses


def caused_by(cause: psycopg.Error) -> AwaError:
    error = AwaError("the statement failed")
    error.__cause__ = cause
    return error


@pytest.mark.parametrize("database_error", [None, DeadlockDetected])
@pytest.mark.parametrize(
    "timeout",
    [
        StagingFailed(),
        InvariantBroken(),
        pytest.fail.Exception("Timeout (>600.0s) from pytest-timeout."),
        caused_by(QueryCanceled()),
        caused_by(LockNotAvailable()),
    ],
)
def test_unexpected_timeout_is_no_proof(timeout, database_error) -> None:
    assert not is_expected(timeout, database_error)


def test_mutation_names_are_unique() -> None:
    names = [mutation.guard for mutation in MUTATIONS]
    assert len(set(names)) == len(names)
