"""The tasks framework: `django.tasks` of Django 6, or the package django-tasks for earlier
versions.
"""

from importlib import import_module
from typing import Any, Final

from django.core.exceptions import ImproperlyConfigured

from awa.contrib.django.registry import tasks_framework


def _library() -> str:
    if name := tasks_framework():
        return name
    raise ImproperlyConfigured(
        "Awa's task backend needs Django 6, or the package django-tasks for earlier versions"
    )


NAME: Final = _library()

_base: Any = import_module(f"{NAME}.base")
_backends: Any = import_module(f"{NAME}.backends.base")
_exceptions: Any = import_module(f"{NAME}.exceptions")
_json: Any = import_module("django.utils.json" if NAME == "django.tasks" else f"{NAME}.utils")

signals: Any = import_module(f"{NAME}.signals")
task_backends: Any = import_module(NAME).task_backends

BaseTaskBackend: Any = _backends.BaseTaskBackend
Task: Any = _base.Task
TaskContext: Any = _base.TaskContext
TaskError: Any = _base.TaskError
TaskResult: Any = _base.TaskResult
TaskResultStatus: Any = _base.TaskResultStatus
TaskResultDoesNotExist: Any = _exceptions.TaskResultDoesNotExist
normalize_json: Any = _json.normalize_json


def set_return_value(result: Any, value: object) -> None:
    """Store a task's value in its TaskResult. Django's own backends set the same private field."""
    if not hasattr(result, "_return_value"):
        raise ImproperlyConfigured(f"Awa can't return results with this {NAME}; upgrade Awa")
    object.__setattr__(result, "_return_value", value)
