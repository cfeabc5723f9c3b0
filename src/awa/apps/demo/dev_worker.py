"""The worker of `awa dev`: the handlers of the demo, two schedules and a workflow."""

from typing import Any, Final

from awa.apps.demo.demo_worker import client
from awa.apps.demo.load import WORKED_QUEUE
from awa.apps.demo.release_worker import release  # noqa: F401 -- registers the workflow
from awa.core.job import Job
from awa.core.logs import Log

KIND: Final = "measure_backlog"

log = Log("awa.dev")


@client.task(dict, kind=KIND)
async def measure_backlog(job: Job[dict[str, Any]]) -> None:
    """Log the number of waiting jobs."""
    for row in await client.queue_stats():
        log.info("for %s: %s jobs wait in %s", job.args["for"], row["available"], row["queue"])


client.periodic(
    "backlog-each-minute",
    "* * * * *",
    {"for": "the chart"},
    kind=KIND,
    queue=WORKED_QUEUE,
    priority=1,
)
client.periodic(
    "backlog-on-workdays",
    "30 8 * * 1-5",
    {"for": "the morning mail"},
    kind=KIND,
    queue=WORKED_QUEUE,
    priority=1,
    timezone="Europe/Berlin",
)
