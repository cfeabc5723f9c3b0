"""The former import path of `DjangoTasks`.

Celery imports the module `tasks` of every installed app, also where Django's tasks are missing.
"""

from importlib import import_module
from typing import Any


def __getattr__(name: str) -> Any:
    if name != "DjangoTasks":
        raise AttributeError(name)
    return import_module("awa.contrib.django.handlers").DjangoTasks
