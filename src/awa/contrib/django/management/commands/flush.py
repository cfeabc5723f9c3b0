"""Django's `flush`, which also empties Awa's tables in tests."""

from typing import Any

from django.core.management.commands import flush

from awa.apps.client.blocking import Client
from awa.contrib.django.apps import _is_only_choice
from awa.contrib.django.databases import connection_string, is_in_use
from awa.contrib.django.test_runs import is_in_pytest, is_test_database, may_be_test_run


class Command(flush.Command):
    """A signal isn't enough: `flush` sends none without tables, or with `serialized_rollback`."""

    def handle(self, **options: Any) -> None:
        """Flush the database. A real database keeps its jobs."""
        super().handle(**options)
        using = options["database"]
        # A `TransactionTestCase` also flushes a database that Django hasn't set up. It passes this
        # option, which the command line lacks.
        is_teardown = may_be_test_run() and "inhibit_post_migrate" in options
        # With pytest-django, a suite can provide its own database in `django_db_setup`.
        is_for_tests = is_teardown or is_test_database(using) or is_in_pytest()
        if is_for_tests and (is_in_use(using) or _is_only_choice(using)):
            from awa.testing.databases import empty

            with Client(connection_string(using)) as client:
                client._portal.run(empty(client.aio))
