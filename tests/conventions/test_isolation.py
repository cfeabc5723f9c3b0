"""A test finds nothing that an earlier one has left in its database or in the process."""

import logging
import os
import sys

import psycopg
import pytest

from awa.core.engine.observing import metrics
from awa.core.telemetry.metrics import read_metrics
from awa.toolkit.cli.logs import LogFormat, configure_logging
from tests.fixtures import process_state

FINGERPRINT = """
    SELECT (SELECT array_agg((c.relname, c.reltuples, c.relacl, pg_relation_size(c.oid) > 0)::text
                    ORDER BY c.relname)
              FROM pg_class c WHERE c.relkind = 'r' AND c.oid >= 16384),
           (SELECT secret FROM awa.plan_secret), (SELECT count(*) FROM awa.schema_objects),
           ARRAY(SELECT last_value FROM pg_sequences ORDER BY sequencename),
           pg_get_functiondef('awa.node_number'::regproc), current_setting('work_mem'),
           (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())
"""


@pytest.mark.parametrize(
    ("change", "is_reused"),
    [
        ("SELECT awa.enqueue('mail', '{}'), awa.set_node_number(3)", True),
        ("UPDATE awa.plan_secret SET secret = sha256(''); DELETE FROM awa.schema_objects", True),
        ("SET work_mem = '1GB'; SELECT pg_advisory_lock(1)", True),
        ("ALTER FUNCTION awa.node_number() COST 7", False),
        ("CREATE TABLE notes AS SELECT 1", False),
        ("GRANT SELECT ON awa.lanes TO public", False),
        ("ANALYZE awa.lanes", False),
        ("ALTER DATABASE {name} SET work_mem = '1GB'", False),
    ],
)
def test_next_database_has_no_trace_of_a_change(databases, monkeypatch, change, is_reused):
    monkeypatch.setattr("tests.fixtures.copies.USES_MAX", 10**6)
    oid = "SELECT oid FROM pg_database WHERE datname = current_database()"
    with databases.migrated() as url, psycopg.connect(url, autocommit=True) as conn:
        before, first = conn.execute(FINGERPRINT).fetchone(), conn.execute(oid).fetchone()
        conn.execute(change.replace("{name}", conn.info.dbname))
    with databases.migrated() as url, psycopg.connect(url, autocommit=True) as conn:
        assert conn.execute(FINGERPRINT).fetchone() == before
        assert (conn.execute(oid).fetchone() == first) is is_reused


def test_client_that_was_left_behind_loses_the_database(databases):
    with databases.migrated() as url:
        conn = psycopg.connect(url, autocommit=True)
    with pytest.raises(psycopg.OperationalError), conn:
        conn.execute("SELECT 1")
    with pytest.raises(psycopg.OperationalError, match="does not exist"):
        psycopg.connect(url)


def test_session_is_kept_until_a_test_looks_at_sessions(database_url):
    with psycopg.connect(database_url, autocommit=True) as watcher:
        with psycopg.connect(database_url) as first:
            pid = first.info.backend_pid
        with psycopg.connect(database_url) as second:
            assert (first.closed, second.info.backend_pid) == (True, pid)
        sessions = "SELECT pid FROM pg_stat_activity WHERE datname = current_database()"
        assert watcher.execute(sessions).fetchall() == [(watcher.info.backend_pid,)]


def test_configuration_of_the_process_is_restored():
    def configuration():
        log = logging.lastResort.formatter, logging.getLogger("awa").level
        return log, dict(os.environ), sys.path[:], read_metrics()

    before = configuration()
    with process_state.restored_logging(), process_state.restored_process():
        os.environ["AWA_LOG_LEVEL"] = "error"
        sys.path.append("elsewhere")
        configure_logging(LogFormat.JSON)
        metrics.rescued(1, 2, 3)
        assert all(old != new for old, new in zip(before, configuration(), strict=True))
    process_state.reset_metrics()
    assert configuration() == before


def test_modules_that_tests_write_may_have_the_same_name(tmp_path, monkeypatch):
    for name in ("first", "second"):
        (folder := tmp_path / name).mkdir()
        (folder / "namesake.py").write_text(f"NAME = {name!r}")
        monkeypatch.syspath_prepend(folder)
        with process_state.forgotten_modules(folder):
            assert name == __import__("namesake").NAME
