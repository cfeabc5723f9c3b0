"""Django tasks that hang. Import this module after Django is set up."""

import threading

from asgiref.sync import sync_to_async

import awa
from awa.contrib.django.backend import retries
from tests.contrib.django_jobs import task

may_end = threading.Event()


@task
def poll() -> str:
    while not awa.current_job().should_stop():
        may_end.wait(0.01)
    return "too late"


@retries(max_attempts=1, timeout=0.2)
@task
async def query() -> None:
    await sync_to_async(may_end.wait)(120)
