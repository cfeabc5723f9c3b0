"""Findings about a tenant whose jobs flood a queue."""

from collections.abc import Iterator, Mapping
from typing import Final

from awa import queues
from awa.core.db.run import Connection, Row
from awa.core.units.formatting import format_span
from awa.monitoring import offers
from awa.monitoring.findings import Finding, Severity

# The jobs of a queue are sampled when its backlog is this old.
FLOOD_WAIT_S: Final = 30
SAMPLED_MAX_QUEUES: Final = 3
CODES: Final = {"tag": "dominating_tag", "context": "dominating_context"}


async def dominating_tags(conn: Connection, outlooks: Mapping[str, queues.Outlook]) -> list[Row]:
    """Return the tags and context values behind which the jobs of other tenants wait."""
    delayed = [
        name
        for name, outlook in outlooks.items()
        if outlook["runnable_age_s"] > FLOOD_WAIT_S and outlook["obstacle"] not in queues.STOPPING
    ]
    delayed.sort(key=lambda name: -queues.in_line(outlooks[name]))
    return [
        {**flood, "queue": name, "age_s": outlooks[name]["runnable_age_s"]}
        for name in delayed[:SAMPLED_MAX_QUEUES]
        for flood in await queues.floods(conn, name, outlooks[name])
    ]


def about_tags(tags: list[Row], rules: list[Row]) -> Iterator[Finding]:
    """Report the values that dominate a backlog, except in queues that have a fair rule."""
    for row in tags:
        if offer := offers.fair(rules, row["queue"], row["per"]):
            yield Finding(
                CODES[row["per"].partition(":")[0]],
                Severity.WARNING,
                f"The {row['subject']} dominates queue {row['queue']}",
                f"About {row['share']:.0%} of the waiting jobs have it, and other jobs wait behind "
                f"them. The oldest has waited for {format_span(row['age_s'])}.",
                "Add workers, or share the queue fairly.",
                page="queues",
                queues=(row["queue"],),
                subject=row["queue"],
                offer=offer,
            )
