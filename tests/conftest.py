"""Every test uses a real PostgreSQL: one server per run, one database per test.

By default, the run starts an embedded server. `AWA_TEST_PG_BIN` is the bin folder of another
PostgreSQL to start. `AWA_TEST_DATABASE_URL` is a running server on which the user may create
databases. Each test gets a database as the migrations leave it (see fixtures/copies.py). With
`AWA_TEST_STORAGE=canonical` it has the canonical storage. The same tests must pass, except
those marked `lanes`.
"""

import gc
import os
import signal
import sysconfig
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import psycopg
import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers
from psycopg import AsyncConnection

from awa.core.db.catalog import Storage
from awa.embedded.binaries import PostgresBinaries, binaries_in
from awa.embedded.postgres import Server
from awa.embedded.temporary import memory_base, temporary_server
from tests.fixtures.copies import Databases
from tests.fixtures.sessions import Sessions

Connect = Callable[..., Awaitable[AsyncConnection[Any]]]

PLUGINS = """
    api browser commands database mixed pages passes process_state stalls suggestions
    two_databases two_servers
"""
pytest_plugins = [f"tests.fixtures.{name}" for name in PLUGINS.split()]
# These helpers make the main assertions of their tests, so a failure should show its values.
pytest.register_assert_rewrite(
    "tests.batch.undoing",
    "tests.core.db.concurrent_indexes",
    "tests.fixtures.restores",
    "tests.fixtures.server_defaults",
    "tests.concurrency.kill.sequential_events",
    "tests.concurrency.unique_keys",
)

TEST_SETTINGS = {
    "fsync": "off",
    "full_page_writes": "off",
    "track_functions": "all",  # see selection/recording.py
    "shared_buffers": "128MB",
    "max_connections": "300",
    "max_prepared_transactions": "20",
    # Autovacuum runs at unpredictable times. It can lock a slot or a table, or change a plan.
    "autovacuum": "off",
}

# Awa's own time limits. A slow machine would hit them and get partial results.
PATIENCE = {
    "awa.toolkit.http.context.CONNECTION_WAIT_S": 60.0,
    "awa.toolkit.http.context.LOCK_WAIT_MAX_MS": 60_000,
    "awa.toolkit.http.context.STATEMENT_MAX_MS": 60_000,
    "awa.toolkit.http.context.IDLE_IN_TRANSACTION_MAX_MS": 60_000,
    "awa.toolkit.http.shares.WAIT_MAX_S": 60.0,
    "awa.bridge.shielding.DELAY_MAX_S": 60.0,
    "awa.core.engine.maintaining.leases.STATEMENT_MAX_MS": 60_000,
    "awa.core.engine.maintaining.leases.LOCK_WAIT_MAX_MS": 60_000,
    "awa.core.engine.maintaining.leases.IDLE_IN_TRANSACTION_MAX_MS": 60_000,
    # The sizes of chunks and pages follow these targets.
    "awa.batch.run.step_sizes.CHUNK_TARGET_SHARE": 600.0,
    "awa.batch.run.step_sizes.PAGE_AIM": 600.0,
    "awa.jobs.export.PAGE_TARGET_S": 60.0,
    "awa.batch.preview.advice.overlaps.COMPARISON_MAX_S": 60.0,
    "awa.batch.request.rivals.COMPARISON_MAX_S": 60.0,
    "awa.batch.preview.advice.taken_jobs.COMPARISON_MAX_S": 60.0,
    "awa.core.query.advising.history.STATES_MAX_MS": 60_000,
    "awa.core.query.advising.exclusions.CHECK_MAX_MS": 60_000,
    "awa.batch.request.time_limits.QUICK_MAX_MS": 60_000,
    "awa.batch.request.indirect_stops.CHECK_MAX_MS": 60_000,
    "awa.batch.request.records.later_outcomes.COUNT_MAX_MS": 60_000,
    "awa.batch.request.records.remaining.COUNT_MAX_MS": 60_000,
    "awa.batch.preview.counting.list_reports.PRESENT_MAX_MS": 60_000,
    "awa.batch.api.operations.PURGE_MAX_S": 60.0,
    "awa.dead_letters.api.WORK_MAX_S": 60.0,
    "awa.rules.pages.PREVIEW_MAX_MS": 60_000,
    "awa.toolkit.cli.search.COMPLETION_MAX_S": 60.0,
    "awa.batch.run.slow_steps.SLOW_STEP_S": 60.0,
    "awa.core.query.advising.listed_jobs.SEARCH_MAX_MS": 60_000,
    "awa.core.query.advising.near_matches.LISTING_MAX_MS": 60_000,
    "awa.core.query.advising.remarks.NAMES_MAX_MS": 60_000,
    "awa.core.query.advising.remarks.IDS_MAX_MS": 60_000,
    "awa.core.db.reading.QUERY_MAX_MS": 60_000,
    "awa.core.query.finding.count.RECOUNT_MAX_MS": 60_000,
    "awa.core.query.finding.walk.WALK_BUDGET_S": 60.0,
    "awa.jobs.waiting.FIRST_READ_MAX_S": 60.0,
    "awa.jobs.change.LOCKED_TIMEOUT_S": 60.0,
    "awa.batch.pages.check.CHECK_MAX_MS": 60_000,
    "awa.apps.worker.support.pacing.EMPTYING_TIMEOUT_S": 60.0,
    "awa.apps.worker.claiming.listening.LISTEN_TEST_TIMEOUT_S": 60.0,
    "awa.apps.worker.processes.pool.EXIT_MAX_S": 60.0,
    "awa.apps.worker.runtime.UNWIND_S": 60.0,
    "awa.apps.worker.runtime.FINAL_REPORT_S": 60.0,
}

CONNECTION_VARIABLES = ("DATABASE_URL", "PGHOST", "PGDATABASE", "PGUSER", "PGPORT")
TEST_VARIABLES = ("AWA_TEST_", "AWA_SOAK", "AWA_RENEW_", "AWA_POSTGRES_BIN")

# The storage engine in the databases of this run.
STORAGE: Storage = "canonical" if os.environ.get("AWA_TEST_STORAGE") == "canonical" else "lanes"

# Use the same examples in each run. `make soak` runs the slow ones.
settings.register_profile(
    "suite",
    derandomize=True,
    database=None,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("suite")
# Hypothesis also draws the constants of all modules imported so far, which depends on the order.
providers._get_local_constants = lambda: providers._local_constants


def pytest_configure() -> None:
    """Prepare this process and the programs that tests start."""
    # Without cached bytecode, each program would compile the whole package again.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    # The settings of the developer's shell would change the results, or lead to a real database.
    for name in list(os.environ):
        if name in CONNECTION_VARIABLES or (
            name.startswith("AWA_") and not name.startswith(TEST_VARIABLES)
        ):
            del os.environ[name]
    # Suggested commands begin with plain `awa` only if the shell would find this installation.
    os.environ["PATH"] = os.pathsep.join([sysconfig.get_path("scripts"), *os.get_exec_path()])
    os.environ.pop("UV", None)
    # A test run in the background ignores Ctrl-C, and its programs would inherit that.
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_make_parametrize_id(val: object, argname: str) -> str | None:
    """Keep bytes out of ids. All processes need the same ids, and gzip data contains the time."""
    return argname if isinstance(val, bytes) else None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect tests for the other storage engine."""
    (other,) = {"lanes", "canonical"} - {STORAGE}
    kept = [item for item in items if item.get_closest_marker(other) is None]
    config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker(other)])
    items[:] = kept


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keep the garbage collector from scanning all modules and tests again and again."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.fixture(autouse=True)
def _long_time_limits(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Raise the time limits, so that results don't depend on the speed of the machine."""
    if request.node.get_closest_marker("shipped_limits"):
        return
    for name, patience in PATIENCE.items():
        monkeypatch.setattr(name, patience)


@pytest.fixture(scope="session")
def pg_binaries() -> PostgresBinaries | None:
    """The PostgreSQL to start, or None for the first one found."""
    folder = os.environ.get("AWA_TEST_PG_BIN")
    return binaries_in(Path(folder)) if folder else None


@pytest.fixture(scope="session")
def server_url(pg_binaries: PostgresBinaries | None) -> Iterator[str]:
    """The server of this run, as superuser. Don't stop it: use `own_server` for that."""
    with ExitStack() as stack:
        url = os.environ.get("AWA_TEST_DATABASE_URL")
        if url is None:
            server = temporary_server(
                settings=TEST_SETTINGS, binaries=pg_binaries, base=memory_base()
            )
            url = stack.enter_context(server).url()
        yield url


@pytest.fixture(scope="session")
def server_version(server_url: str) -> int:
    """The major version of the server of this run."""
    with psycopg.connect(server_url) as conn:
        return conn.info.server_version // 10_000


@pytest.fixture(scope="session")
def sessions(server_url: str) -> Iterator[Sessions]:
    """The sessions that stay open between connections."""
    made = Sessions(server_url)
    with made.installed():
        yield made


@pytest.fixture(scope="session")
def databases(server_url: str, sessions: Sessions) -> Iterator[Databases]:
    """The source of the databases of this run."""
    with closing(Databases(server_url, STORAGE, sessions)) as made:
        yield made


@pytest.fixture
def database_url(
    databases: Databases, sessions: Sessions, request: pytest.FixtureRequest
) -> Iterator[str]:
    """A migrated database for this test."""
    with databases.migrated() as url:
        if request.node.get_closest_marker("new_sessions"):
            sessions.stop_keeping()
        yield url


@pytest.fixture
def second_url(databases: Databases) -> Iterator[str]:
    """Another migrated database for this test."""
    with databases.migrated() as url:
        yield url


@pytest.fixture
def empty_database_url(databases: Databases) -> Iterator[str]:
    """A database for this test without the schema."""
    with databases.empty() as url:
        yield url


@pytest.fixture
async def connect(database_url: str) -> AsyncIterator[Connect]:
    """Open connections to the test's database. They are closed after the test."""
    opened: list[AsyncConnection[Any]] = []

    async def open_one(*, autocommit: bool = True, **params: Any) -> AsyncConnection[Any]:
        opened.append(await AsyncConnection.connect(database_url, autocommit=autocommit, **params))
        return opened[-1]

    yield open_one
    for conn in opened:
        await conn.close()


@pytest.fixture
async def conn(connect: Connect) -> AsyncConnection[Any]:
    """An autocommit connection to the test's database."""
    return await connect()


@pytest.fixture
def own_server(pg_binaries: PostgresBinaries | None) -> Iterator[Server]:
    """An empty server for this test, which may be stopped, killed and restarted."""
    with temporary_server(
        settings=TEST_SETTINGS, binaries=pg_binaries, base=memory_base()
    ) as server:
        yield server
