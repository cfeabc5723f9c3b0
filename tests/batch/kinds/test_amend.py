"""The kinds `add_tags`, `remove_tags` and `set_max_attempts`, which leave jobs in their places."""

from typing import Any

import pytest

from awa.batch.kinds import get
from awa.batch.preview.preview import preview
from awa.batch.run.runner import Runner
from awa.core.errors import ValidationError
from tests.batch.kit import (
    Conn,
    add_jobs,
    add_scheduled,
    claim_jobs,
    jobs_by,
    operate,
    pictures,
    rows,
    undone,
)
from tests.fixtures.engine import World

WORK = {"kind": "work"}


async def tags(conn: Conn) -> list[list[str]]:
    """Return the tags of the jobs by job id."""
    return [row["tags"] for row in await rows(conn, "SELECT tags FROM awa.jobs ORDER BY id")]


async def test_tags_are_added_once_and_removed_by_the_undo(conn: Conn, runner: Runner) -> None:
    await add_jobs(conn, 1)
    await add_jobs(conn, 1, tags=["a", "b"])
    await add_scheduled(conn, 1, tags=["a"])
    await add_jobs(conn, 1, tags=["x", "a"])
    before = await pictures(conn)
    spec = {"tags": ["a", "x"]}
    assert (await preview(conn, "add_tags", WORK, spec))["noop"] == 1
    done = await operate(conn, runner, "add_tags", spec, WORK)
    assert done["totals"] == {"processed": {"changed": 3}, "skipped": {"noop": 1}}
    assert await tags(conn) == [["a", "x"], ["a", "b", "x"], ["a", "x"], ["x", "a"]]
    back = await undone(conn, runner, done)
    assert back["totals"] == {"processed": {"changed": 3}}
    assert await pictures(conn) == before
    await undone(conn, runner, back)
    assert await tags(conn) == [["a", "x"], ["a", "b", "x"], ["a", "x"], ["x", "a"]]


async def test_preview_shows_the_tags_in_the_order_that_they_will_have(conn, runner):
    await add_jobs(conn, 1, tags=list("qwerty"))
    for kind, spec in ("add_tags", {"tags": ["vip", "a"]}), ("remove_tags", {"tags": ["e"]}):
        (job,) = (await preview(conn, kind, WORK, spec))["sample"]
        await operate(conn, runner, kind, spec, WORK)
        assert [job["after"]["tags"]] == await tags(conn)


async def test_tags_are_removed_and_restored_by_the_undo(conn: Conn, runner: Runner) -> None:
    await add_jobs(conn, 1, tags=["a", "b"])
    await add_scheduled(conn, 1, tags=["b"])
    await add_jobs(conn, 1, tags=["c"])
    before = await pictures(conn)
    spec = {"tags": ["b"]}
    assert (await preview(conn, "remove_tags", WORK, spec))["noop"] == 1
    done = await operate(conn, runner, "remove_tags", spec, WORK)
    assert done["totals"] == {"processed": {"changed": 2}, "skipped": {"noop": 1}}
    assert await tags(conn) == [["a"], [], ["c"]]
    await undone(conn, runner, done)
    assert await pictures(conn) == before


async def test_undo_keeps_tags_that_were_added_since(conn: Conn, runner: Runner) -> None:
    await add_jobs(conn, 1)
    done = await operate(conn, runner, "add_tags", {"tags": ["a"]}, WORK)
    await operate(conn, runner, "add_tags", {"tags": ["b"]}, WORK)
    await undone(conn, runner, done)
    assert await tags(conn) == [["b"]]


async def test_job_with_too_many_tags_is_reported(conn: Conn, runner: Runner) -> None:
    await add_jobs(conn, 1, tags=[f"t{n}" for n in range(100)])
    done = await operate(conn, runner, "add_tags", {"tags": ["a"]}, WORK)
    assert done["totals"] == {"errored": {"too_many_tags": 1}}


async def test_changed_jobs_keep_their_order(conn: Conn, runner: Runner) -> None:
    ids = await add_jobs(conn, 20)
    await operate(conn, runner, "add_tags", {"tags": ["a"]}, {"ids": ids[:10]})
    assert [job.job_id for job in await claim_jobs(conn, "default", 20)] == ids


async def test_maximum_number_of_attempts_is_changed_and_restored(
    conn: Conn, runner: Runner
) -> None:
    world = await World.on(conn)
    await add_jobs(conn, 1)
    for _ in range(2):
        await world.finish(await world.claim(limit=1), "retried", delay_s=0.0)
        await world.promote()
    await add_jobs(conn, 1)
    await add_scheduled(conn, 1)
    await add_jobs(conn, 1, max_attempts=2)
    before = await pictures(conn)
    spec = {"max_attempts": 2}
    assert (await preview(conn, "set_max_attempts", WORK, spec))["noop"] == 1
    done = await operate(conn, runner, "set_max_attempts", spec, WORK)
    assert done["totals"] == {"processed": {"changed": 3}, "skipped": {"noop": 1}}
    assert await jobs_by(conn, "max_attempts") == {3: 1, 2: 3}, "each keeps at least one attempt"
    await undone(conn, runner, done)
    assert await pictures(conn) == before


async def test_undo_skips_jobs_whose_maximum_was_changed_since(conn: Conn, runner: Runner) -> None:
    await add_jobs(conn, 1)
    done = await operate(conn, runner, "set_max_attempts", {"max_attempts": 2}, WORK)
    await operate(conn, runner, "set_max_attempts", {"max_attempts": 7}, WORK)
    assert (await undone(conn, runner, done))["totals"] == {"skipped": {"changed_since": 1}}


@pytest.mark.parametrize("tags", [[], "a", [""], [1], None])
def test_invalid_tags_are_rejected(tags: Any) -> None:
    with pytest.raises(ValidationError):
        get("add_tags").parse({"tags": tags})


def test_form_takes_tags_separated_by_commas() -> None:
    assert get("add_tags").parse_form({"tags": "a, b c,"}).to_json() == {"tags": ["a", "b c"]}


async def test_undo_restores_the_order_of_tags(conn: Conn, runner: Runner) -> None:
    for tags in ("abcde", "dxay", "xyzba"):
        await add_jobs(conn, 1, tags=list(tags))
    before = await pictures(conn)
    done = await operate(conn, runner, "remove_tags", {"tags": ["d", "a", "b"]}, {"kind": "work"})
    await undone(conn, runner, done)
    assert await pictures(conn) == before
