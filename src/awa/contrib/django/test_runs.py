"""Keep a project's tests away from its real databases.

Django selects the test databases in the memory of the test's process. A new process loads the
settings again, and so finds the real ones.
"""

from __future__ import annotations

import os
import sys
from traceback import walk_stack
from typing import Any, Final, TypeAlias

from django.conf import ENVIRONMENT_VARIABLE, settings
from django.core import mail
from django.db import connections

Addresses: TypeAlias = dict[str, dict[str, Any]]

_ADDRESS_KEYS: Final = ("NAME", "HOST", "PORT", "USER", "PASSWORD")
_RUNNER_MODULES: Final = frozenset(
    {"django.test.runner", "django.test.testcases", "unittest.suite", "_pytest.runner"}
)

_inherited: Final[Addresses] = {}


def may_be_test_run() -> bool:
    """Return whether to take precautions for tests. They must be harmless in other programs.

    Django's test runner, its test cases and pytest-django create the outbox. So do the email
    backend `locmem`, and `setup_test_environment()` in a shell.
    """
    return "django.test" in sys.modules and hasattr(mail, "outbox")


def is_test_running() -> bool:
    """Return whether a runner is executing Django's tests or their fixtures, in any thread."""
    return hasattr(mail, "outbox") and any(
        frame.f_globals.get("__name__") in _RUNNER_MODULES
        for innermost in sys._current_frames().values()
        for frame, _ in walk_stack(innermost)
    )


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
