"""A dedupe merges jobs within their scope, and compares the whole context if they have none."""

import pytest

from awa.core.engine.inserting.enqueue import enqueue_many
from tests.batch.kit import operate, value
from tests.fixtures.engine import new_job

CALLS = [("acme", 1), ("acme", 2), ("globex", 3), ("globex", 3)]


@pytest.mark.parametrize(
    ("declared", "duplicates"),
    [({"_awa_scope": ["tenant"]}, [1, 3]), ({"_awa_scope": []}, [1, 2, 3]), ({}, [3])],
)
async def test_only_jobs_of_one_scope_are_duplicates(conn, runner, declared, duplicates):
    contexts = [{"_awa_context": {"tenant": name, "request": n}} for name, n in CALLS]
    jobs = [new_job("work", '{"n": 1}', metadata=context | declared) for context in contexts]
    inserted = await enqueue_many(conn, jobs)
    await operate(conn, runner, "dedupe", {"per": "arg:n"}, {"kind": "work"})
    cancelled = "SELECT array_agg(id ORDER BY id) FROM awa.jobs WHERE state = 'cancelled'"
    assert await value(conn, cancelled) == [inserted[n].job_id for n in duplicates]
