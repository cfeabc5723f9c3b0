"""The module of the worker: the Celery application, and a native task beside it."""

import awa
from tests.contrib.celery.shop import app

__all__ = ["app"]

client = awa.AsyncClient()


@client.task(queue="celery")
async def native(n: int) -> int:
    return n + 1
