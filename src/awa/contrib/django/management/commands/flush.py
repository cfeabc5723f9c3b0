"""Django's `flush`, which also empties Awa's tables after a `TransactionTestCase`."""

from typing import Any

from django.core.management.commands import flush

from awa.apps.client.blocking import Client
from awa.contrib.django.apps import _is_only_choice
from awa.contrib.django.databases import connection_string, is_in_use
from awa.contrib.django.test_runs import is_test_running


class Command(flush.Command):
    """A signal isn't enough: `flush` sends none without tables, or with `serialized_rollback`."""

    def handle(self, **options: Any) -> None:
        """Flush the database. Jobs are removed only while a test is running."""
        super().handle(**options)
        using = options["database"]
        if is_test_running() and (is_in_use(using) or _is_only_choice(using)):
            from awa.testing.databases import empty

            with Client(connection_string(using)) as client:
                client._portal.run(empty(client.aio))
