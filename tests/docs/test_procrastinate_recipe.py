"""The guide's recipe keeps the order and the due times of Procrastinate's locks."""

import ast

import awa
from tests.conventions.walk import ROOT
from tests.docs.pages import blocks
from tests.fixtures.waiting import eventually

OLD_JOBS = """
    CREATE TABLE procrastinate_jobs AS
    SELECT id, 'todo' AS status, task_name, lock, priority, now() + delay AS scheduled_at,
           jsonb_build_object('number', id) AS args
      FROM (VALUES (1, 'deposit', 'ada', 0, interval '-1 minute'), (2, 'withdraw', 'ada', 0, NULL),
                   (3, 'deposit', 'ada', 0, NULL), (4, 'withdraw', 'ada', 5, NULL),
                   (5, 'deposit', 'bob', 0, '1 day'), (6, 'withdraw', 'bob', 0, NULL),
                   (7, 'deposit', NULL, 0, '1 day')) j(id, task_name, lock, priority, delay)
"""


async def test_locked_jobs_keep_their_order_and_due_times(conn, database_url, monkeypatch):
    monkeypatch.setenv("AWA_DATABASE_URL", database_url)
    await conn.execute(OLD_JOBS)
    ran = []

    async def book(job: awa.Job, number: int) -> awa.RetryAfter | None:
        ran.append(number)
        if number == 2:
            raise awa.TerminalError("overdrawn")
        return awa.RetryAfter(0.05) if (number, job.attempt) == (1, 1) else None

    def declare(client):
        keyed = {"concurrency_key": "account-{number}", "sequential": "continue"}
        return {
            "deposit": client.task(kind="deposit", **keyed)(book),
            "withdraw": client.task(kind="withdraw")(book),
        }

    recipe = blocks(ROOT / "docs/guide/from-procrastinate.md")[1].text
    recipe = recipe.replace('{"jobs.send_email": send_email}', "declare(client)")
    recipe = recipe.replace("async with client, ", "async with ")
    names = {"__name__": "recipe", "declare": declare}
    await eval(compile(recipe, "recipe", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)
    ids = {job.args.get("number"): job.id for job in names["jobs"]}
    async with names["client"] as client:
        await client.start(["default", "email"])
        await client.wait_job(ids[3], timeout=60)
        await eventually(lambda: client.list_jobs("kind:wait_until state:scheduled"))
        assert ran == [4, 1, 1, 2, 3]
        await client.cancel(ids[None])
        await client.wait_job(ids[6], timeout=60)
        assert ran[5:] == [5, 6]
        assert (await client.get_job(ids[7])).state == "scheduled"
