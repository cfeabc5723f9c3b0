"""A cancelled wait for the standby is noticed, also if the database hides warnings by default."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

import awa
from tests.fixtures.server_defaults import set_defaults
from tests.fixtures.waiting import until

pytestmark = pytest.mark.server

CANCEL = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"


def test_client_and_command_report_an_unknown_outcome(own_server, bare):
    def with_cancelled_waits(call):
        with ThreadPoolExecutor() as threads, psycopg.connect(url, autocommit=True) as admin:
            calling = threads.submit(call)
            until(lambda: admin.execute(CANCEL) and calling.done())
            return calling.result()

    url = own_server.url()
    with awa.Client(url) as client:
        client.migrate()
    set_defaults(url, {"client_min_messages": "error"})
    with psycopg.connect(url, autocommit=True) as conn:
        conn.execute("ALTER SYSTEM SET synchronous_standby_names = 'gone'")
    own_server.halt()
    own_server.restart()

    with awa.Client(url) as client, pytest.raises(awa.DatabaseError) as raised:
        with_cancelled_waits(lambda: client.insert({}, kind="k"))
    assert raised.value.details["outcome_unknown"]
    ran = with_cancelled_waits(lambda: bare("--database-url", url, "queue", "pause", "default"))
    assert ran.code == 1
    assert "synchronous standby" in " ".join(ran.err.split())
