"""Connections of psycopg that don't know Awa's arrays."""

import subprocess
import sys

PROGRAM = """
import sys
import psycopg

with psycopg.connect(sys.argv[1]) as conn:
    import awa.bridge

    awa.bridge.insert_job_sync(conn, {"n": 1}, kind="early")
"""


async def test_connection_that_was_opened_before_the_import_can_insert(database_url, conn):
    subprocess.run([sys.executable, "-c", PROGRAM, database_url], check=True)  # noqa: ASYNC221
    cursor = await conn.execute("SELECT FROM awa.jobs WHERE kind = 'early'")
    assert cursor.rowcount == 1
