"""Keep a project's tests away from its real databases.

Django selects the test databases in the memory of the test's process. A new process loads the
settings again, and so finds the real ones.
"""

from __future__ import annotations

import os
import sys
from typing import Any, Final, TypeAlias

from django.conf import ENVIRONMENT_VARIABLE, settings
from django.core import mail
from django.db import connections

Addresses: TypeAlias = dict[str, dict[str, Any]]

_ADDRESS_KEYS: Final = ("NAME", "HOST", "PORT", "USER", "PASSWORD")

_inherited: Final[Addresses] = {}


def is_test_run() -> bool:
    """Return whether Django's test runner, its test cases or pytest-django are running.

    Each creates the outbox. So does the email backend `locmem`, but without `django.test`.
    """
    return "django.test" in sys.modules and hasattr(mail, "outbox")


def addresses_under_test() -> Addresses:
    """Return the connection settings of each alias during a test, or an empty dict otherwise."""
    if not is_test_run():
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
