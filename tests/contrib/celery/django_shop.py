"""A Celery application that is its own Django settings, and accepts pickle."""

import asyncio
import os
import sys

from celery import Celery
from psycopg.conninfo import conninfo_to_dict

sys.modules["django_tasks"] = None  # as if it weren't installed

_given = conninfo_to_dict(os.environ["SHOP_DATABASE_URL"])
_name = _given.pop("dbname")
_given["pool"] = os.environ.get("SHOP_CONNECTIONS") == "pool"

INSTALLED_APPS = ["django.contrib.contenttypes", "awa.contrib.django"]
INSTALLED_APPS += ["django.contrib.auth", "django.contrib.admin"]
SILENCED_SYSTEM_CHECKS = [f"admin.{code}" for code in ("E403", "E406", "E408", "E409", "E410")]
DATABASES = {
    "default": {"ENGINE": "django.db.backends.postgresql", "NAME": _name, "OPTIONS": _given}
}

app = Celery("django_shop", broker="awa://", backend="awa://")
app.conf.update(
    accept_content=["json", "pickle"], worker_max_tasks_per_child=2, worker_concurrency=1
)
if pool := os.environ.get("SHOP_REUSING_POOL"):
    app.conf.update(CELERY_DB_REUSE_MAX=100, worker_pool=pool)


@app.task(name="query_on_own_loop")
def query_on_own_loop(statement):
    from asgiref.sync import sync_to_async
    from django.db import Error, connection

    try:
        asyncio.run(sync_to_async(lambda: connection.cursor().execute(statement))())
    except Error:
        return "lost"
    return "done"


@app.task(name="leftovers")
def leftovers(function, *args):
    from tests.contrib import django_leftovers

    getattr(django_leftovers, function)(*args)


@app.task(name="inspect")
def inspect(value):
    from django.apps import apps
    from django.db import connection

    was_closed = connection.connection is None
    connection.ensure_connection()
    return [repr(value), apps.ready, was_closed, os.getpid()]
