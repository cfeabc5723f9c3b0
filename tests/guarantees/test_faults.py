"""Each cell of the table of guarantees is true. README.md describes the method."""

import asyncio
from contextlib import ExitStack, closing

import pytest

import awa
from awa.contrib.celery import database
from tests.fixtures.waiting import InvariantBroken
from tests.guarantees import app, checker
from tests.guarantees.cluster import cluster, query
from tests.guarantees.faults import FAULTS
from tests.guarantees.relay import relay_to
from tests.guarantees.workload import Workload
from tests.pooler.conftest import pooler

SKIP_THE_WAIT = """
    CREATE FUNCTION skip_the_wait() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN SET LOCAL synchronous_commit = off; RETURN NULL; END';
    CREATE TRIGGER skip_the_wait AFTER INSERT OR UPDATE ON awa.{}
        EXECUTE FUNCTION skip_the_wait();
"""
NO_CONFIRMATION = """
    CREATE OR REPLACE FUNCTION awa.confirm_claim(
        p_runtime uuid, p_lane int, p_claim_no bigint, p_seq bigint) RETURNS boolean RETURN true;
"""
NEVER_OVERRULED = """
    CREATE OR REPLACE FUNCTION awa.cancelled_since(p_ids bigint[], p_since timestamptz)
    RETURNS SETOF bigint LANGUAGE sql AS 'SELECT 0 WHERE false';
"""
ASYNCHRONOUS = {
    "claims": SKIP_THE_WAIT.format("lane_claims") + NO_CONFIRMATION,
    "chunks": SKIP_THE_WAIT.format("batch_operations"),
}
# An asynchronous commit does harm only if it happens while the WAL stalls, which a run can miss.
MUTATION_RUNS = 3


def close_celery():
    while database._databases:
        asyncio.run(database._databases.popitem()[1].connector.close())


@pytest.fixture
def violations_after(pg_binaries, tmp_path, monkeypatch):
    """Run the workload with a fault, and return the checker's findings."""
    monkeypatch.setenv("GUARANTEES_FOLDER", str(tmp_path))
    app.app.set_current()

    def run(name, setup="direct", mutation=None):
        fault = FAULTS[name]
        (tmp_path / "log").write_text("")
        with ExitStack() as stack:
            servers = stack.enter_context(cluster(pg_binaries, fault.replication))
            relay = stack.enter_context(relay_to(servers.url))
            url = relay.url
            if setup == "PgBouncer":
                url = stack.enter_context(pooler(url, connections=40))
            monkeypatch.setenv("AWA_DATABASE_URL", url)
            stack.callback(close_celery)
            producer = stack.enter_context(awa.Client(url))
            operator = stack.enter_context(awa.Client(relay.url))
            operator.migrate(storage="canonical" if setup == "canonical" else "lanes")
            if mutation is not None:
                query(servers.primary, mutation)

            with closing(Workload(servers, relay, producer, operator)) as workload:
                workload.start(fault.stale_s, is_heavy=setup == "heavy load")
                void = fault.inject(workload)
                operation = workload.finish()
            evidence = checker.Evidence.gather(
                servers.primary.url(), operation, may_interrupt=fault.interrupts_attempts
            )
        return checker.violations(evidence, name, void)

    return run


def test_manual_has_a_row_for_each_check_and_a_column_for_each_fault():
    table = {guarantee: tuple(cells) for guarantee, cells in checker.documented_cells().items()}
    assert table == dict.fromkeys(checker.CHECKS, tuple(FAULTS))


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize(
    "setup",
    [pytest.param("heavy load", marks=pytest.mark.essential), "direct", "PgBouncer", "canonical"],
)
def test_guarantees_hold_as_documented(violations_after, fault, setup):
    if violations := violations_after(fault, setup):
        raise InvariantBroken(violations)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("fault", ["server crash", "synchronous failover"])
@pytest.mark.parametrize(
    ("commits", "guarantee"),
    [("claims", "A single attempt"), ("chunks", "What an operation has reported")],
)
def test_checker_notices_asynchronous_commits(violations_after, fault, commits, guarantee):
    runs = (violations_after(fault, mutation=ASYNCHRONOUS[commits]) for _ in range(MUTATION_RUNS))
    assert any(guarantee in violations for violations in runs)


@pytest.mark.long
@pytest.mark.slow
def test_checker_notices_a_retry_of_jobs_that_were_cancelled_later(violations_after):
    assert "Cancellations" in violations_after("server crash", mutation=NEVER_OVERRULED)
