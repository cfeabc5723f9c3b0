"""Keep a project's tests away from its real databases.

Django selects the test databases in the memory of the test's process. A new process loads the
settings again, and so finds the real ones.
"""

import os
import sys
from collections.abc import Callable
from functools import cache, wraps
from typing import Any, Final, TypeAlias

from django.conf import ENVIRONMENT_VARIABLE, settings
from django.core import mail
from django.db import connections
from django.db.backends.base.creation import BaseDatabaseCreation

Addresses: TypeAlias = dict[str, dict[str, Any]]

_ADDRESS_KEYS: Final = ("NAME", "HOST", "PORT", "USER", "PASSWORD")

_inherited: Final[Addresses] = {}
_test_databases: Final[set[tuple[str, ...]]] = set()


def may_be_test_run() -> bool:
    """Return whether to take precautions for tests. They must be harmless in other programs.

    Django's test runner, its test cases and pytest-django create the outbox. So do the email
    backend `locmem`, and `setup_test_environment()` in a shell.
    """
    has_test_tools = "django.test" in sys.modules or "pytest" in sys.modules
    return has_test_tools and hasattr(mail, "outbox")


def is_in_pytest() -> bool:
    """Return whether pytest is running a test of Django or one of its fixtures."""
    # Subprocesses of a test inherit the variable.
    return "PYTEST_CURRENT_TEST" in os.environ and "pytest" in sys.modules and may_be_test_run()


@cache
def track_test_databases() -> None:
    """Record the databases that Django sets up for tests. It sends no signal for that."""
    BaseDatabaseCreation.create_test_db = _recording(BaseDatabaseCreation.create_test_db)
    if select_clone := getattr(BaseDatabaseCreation, "setup_worker_connection", None):
        BaseDatabaseCreation.setup_worker_connection = _recording(select_clone)


def _recording(set_up: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(set_up)
    def set_up_and_record(creation: Any, /, *args: Any, **kwargs: Any) -> Any:
        result = set_up(creation, *args, **kwargs)
        _test_databases.add(_database_of(creation.connection))
        return result

    return set_up_and_record


def is_test_database(alias: str) -> bool:
    """Return whether Django has set up the current database of an alias for tests."""
    return _database_of(connections[alias]) in _test_databases


def _database_of(connection: Any) -> tuple[str, ...]:
    return tuple(str(connection.settings_dict[key]) for key in ("HOST", "PORT", "NAME"))


def addresses_under_test() -> Addresses:
    """Return the connection settings of each alias during a test, or an empty dict otherwise."""
    if not may_be_test_run():
        return {}
    return {
        alias: {key: database[key] for key in _ADDRESS_KEYS}
        for alias, database in connections.settings.items()
    }


def inherit_addresses(addresses: Addresses) -> None:
    """Use a test's databases in this process, as soon as Django has its settings."""
    _inherited.update(addresses)
    if settings.configured or ENVIRONMENT_VARIABLE in os.environ:
        use_inherited_addresses()


def use_inherited_addresses() -> None:
    """Point the aliases of this process at the databases of the test that has started it."""
    for alias, address in _inherited.items():
        database = connections.settings.get(alias)
        if database is None or database | address == database:
            continue
        for connection in connections.all(initialized_only=True):
            if connection.alias == alias:  # an import may have connected
                connection.close()
                if database["OPTIONS"].get("pool"):
                    connection.close_pool()
        database.update(address)
