"""Closing a client from code that its worker runs, and not closing it at all."""

import asyncio
import subprocess
import sys

import pytest

import awa


@pytest.mark.parametrize("in_fleet", [False, True])
async def test_handlers_do_not_close_the_client_of_their_worker(
    database_url: str, *, in_fleet: bool
) -> None:
    async with (
        awa.Fleet({"eu": database_url}) if in_fleet else awa.AsyncClient(database_url) as client
    ):

        @client.task
        async def helper() -> int:
            async with client:
                return len(await client.list_jobs())

        @client.task
        def in_a_thread() -> int:
            return asyncio.run(helper())

        await client.start(["default"])
        for number, enqueue in enumerate((helper.enqueue, in_a_thread.enqueue, helper.enqueue), 1):
            assert await client.result(await enqueue(), timeout=20) == number


def test_handlers_do_not_close_the_blocking_client_of_their_worker(database_url: str) -> None:
    with awa.Client(database_url) as client:

        @client.task
        def helper() -> int:
            with client:
                return len(client.list_jobs())

        client.start(["default"])
        assert [client.result(helper.enqueue_sync(), timeout=20) for _ in range(2)] == [1, 2]


def test_program_that_leaves_a_blocking_client_open_ends_quietly(database_url: str) -> None:
    program = "import sys, awa; client = awa.Client(sys.argv[1]); client.insert({}, kind='mail')"
    command = [sys.executable, "-c", program, database_url]
    assert subprocess.run(command, capture_output=True, check=True).stderr == b""
