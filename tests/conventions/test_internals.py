"""Each use of another program's internals is listed here, with what protects it from an upgrade."""

import ast
import tomllib

import pytest
from packaging.requirements import Requirement

from tests.conventions.internals import uses_by_module, uses_in
from tests.conventions.walk import ROOT

# These modules check the part first, and fall back or raise a clear error. Their docstrings say how.
CHECKED = {
    "apps/server/connections.py": "uvicorn.protocols.http.h11_impl uvicorn.server",
    # apps/worker/running/sqlalchemy_transactions.py reads `_connections`. The search misses it,
    # and `MAP_METHODS` and `invalidated` in sqlalchemy_rows.py.
    "bridge/drivers.py": "_con _top_xact",
    "contrib/connection_users.py": (
        "single_thread_executor "
        "_cursor BaseDatabaseWrapper._cursor= BaseDatabaseWrapper.connect= "
        "BaseDatabaseWrapper.set_autocommit= django.db.backends.base.base "
        "BaseDatabaseWrapper.close= Atomic.__enter__= Atomic.__exit__= django.db.transaction"
    ),
    "contrib/django/library.py": "_return_value",
    "contrib/django/test_runs.py": (
        "BaseDatabaseCreation.create_test_db= BaseDatabaseCreation.setup_worker_connection= "
        "django.db.backends.base.creation"
    ),
    "contrib/django/threads.py": "thread_sensitive_context",
    "contrib/django_caches.py": "_connections caches._connections=",
    "contrib/asgiref_locals.py": "_restore_context",
    "contrib/sentry.py": "sentry_sdk.serializer sentry_sdk.utils",
    "core/arguments/decorators.py": "__pydantic_decorators__",
    "core/arguments/schemas.py": "_use_prebuilt",
    "core/db/jit.py": "_maybe_prepare_gen _pipeline _process_results",
    # core/db/own_pool.py reads `_configure` of the application's pool. The search misses that name.
    "core/interpreter/bytecode.py": "co_code opmap opname",
    "core/interpreter/containers.py": "get_referents",
    "core/interpreter/cycles.py": "_is_gil_enabled get_referents getrefcount",
    "core/interpreter/frames.py": "_asyncio_future_blocking _callbacks get_referents",
    "core/interpreter/process.py": "_clear _fmt _run_exitfuncs",
    "core/interpreter/reachable.py": "get_referents",
    "core/interpreter/tasks.py": "getrefcount",
    "monitoring/notifying/receivers.py": "_slot",
}
# These wrap a documented method, because the library has no hook for that moment.
WRAPPED = {
    "contrib/celery/database.py": (
        "DatabaseCreation.destroy_test_db= django.db.backends.postgresql.creation"
    ),
    "contrib/open_work.py": "django.db.transaction",
    "core/telemetry/job_logs.py": "logging.Logger.makeRecord=",
    "workflows/replay/logs.py": "logging.Logger.handle=",
}
# pyproject.toml bounds the version of these packages. A folder stands for all its modules.
BOUNDED = {
    "celery": {
        "contrib/celery/entry.py": "kombu.transport",
        "contrib/celery/internals/": (
            "_announce_revoked _call_task_errbacks _ensure_not_eager _finalize_steps "
            "_get_active_apps _get_result_meta _live_receivers _maybe_set_cache _on_started _regen "
            "_set_task_join_will_block _state amqp.protocol billiard.einfo celery.app "
            "celery.app.trace celery.app.utils celery.backends.base celery.beat celery.canvas "
            "celery.loaders.base celery.utils.saferepr celery.utils.time celery.worker "
            "celery.worker.consumer celery.worker.control celery.worker.request kombu.transport "
            "kombu.utils kombu.utils.encoding kombu.utils.imports celery.app.task "
            "celery.utils.functional Scheduler.apply_async="
        ),
    },
    "openpyxl": {"core/lists/workbooks.py": "_worksheet_path openpyxl.reader.excel"},
}


def test_all_uses_of_internals_are_listed():
    """Before you add one, see "Use a library's internals" in docs/internals/recipes."""
    listed = CHECKED | WRAPPED
    for places in BOUNDED.values():
        listed |= places
    derived = {
        (next((place for place in listed if module.startswith(place)), module), use)
        for module, uses in uses_by_module().items()
        for use in uses
    }
    assert derived == {(place, use) for place, uses in listed.items() for use in uses.split()}


def test_packages_without_a_fallback_have_an_upper_bound():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    groups = [project["dependencies"], *project["optional-dependencies"].values()]
    requirements = [Requirement(line) for group in groups for line in group]
    for package in BOUNDED:
        ranges = [needed.specifier for needed in requirements if needed.name == package]
        assert ranges, package
        assert all("<" in {part.operator for part in versions} for versions in ranges), package


@pytest.mark.parametrize(
    ("source", "uses"),
    [
        ("task._must_cancel", {"_must_cancel"}),
        ("getattr(task, '_must_cancel', None)", {"_must_cancel"}),
        ("import asyncio; asyncio._own()", {"_own"}),
        ("from h11 import Data; Data(_own=True, _new=1, **more)", {"_new"}),
        ("from sys import getrefcount", {"getrefcount"}),
        ("from unittest.mock import patch", {"unittest.mock"}),
        ("from pydantic._internal import fields", {"pydantic._internal"}),
        ("from uvicorn.lifespan.on import LifespanOn", {"uvicorn.lifespan.on"}),
        ("import logging; logging.Logger.handle = print", {"logging.Logger.handle="}),
        ("import h11\nclass Parser(h11.Connection):\n def read(self): self._own", {"_own"}),
        ("import os; client._own; os._exit(row._replace())", set()),
    ],
)
def test_each_form_of_use_is_found(source, uses):
    assert uses_in(ast.parse(source), {"_own"}) == uses
