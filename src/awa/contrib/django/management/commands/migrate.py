"""Django's `migrate`, whose `--plan` and `--check` also cover Awa's schema.

Migration files would only know what Django has applied, but `awa migrate` changes the schema too.
"""

import sys
from pathlib import Path
from typing import Any

from django.apps import apps
from django.core.management.commands import migrate
from django.utils.module_loading import import_string

from awa.contrib.django.apps import pending_migrations


def _hidden_command() -> Any:
    """Return the `migrate` command that this one overrides, from a later app or from Django."""
    configs = list(apps.get_app_configs())
    for app in configs[configs.index(apps.get_app_config("awa")) + 1 :]:
        if Path(app.path, "management/commands/migrate.py").exists():
            return import_string(f"{app.name}.management.commands.migrate.Command")
    return migrate.Command


_Base: Any = _hidden_command()


class Command(_Base):
    """Reports pending migrations. `pre_migrate` applies them, whichever app's command runs."""

    def handle(self, *args: Any, **options: Any) -> Any:
        """Report Awa's pending migrations before Django's, as they are applied."""
        is_plan = options.get("plan")
        is_check = options.get("check_unapplied")
        pending = pending_migrations(options["database"]) if is_plan or is_check else []
        if pending and is_plan:
            self.stdout.write("Planned migrations of Awa:", self.style.MIGRATE_LABEL)
            self.stdout.write("\n".join(f"  awa.{name}" for name in pending))
        output = super().handle(*args, **options)
        if pending and is_check:
            sys.exit(1)
        return output
