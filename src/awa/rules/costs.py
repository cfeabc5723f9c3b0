"""What the waiting jobs cost under a limit with a `cost`, and how long its quota needs for them."""

from typing import Final, TypedDict

from psycopg import sql

from awa.core.db import run
from awa.core.errors import TooSlow
from awa.core.fleet.gather import Databases, gather
from awa.core.query.finding.matches import COSTLY_SAMPLE_JOBS, Matches
from awa.core.query.rule_values import may_be_hidden_cost
from awa.core.settings import Settings
from awa.core.units.estimates import roughly
from awa.core.units.formatting import quantity
from awa.rules.defining.actions import Rule, mask_of
from awa.rules.defining.definitions import Limit
from awa.rules.groups import EXACT_TIME_SHARE, WAITING, in_states

_DIGITS: Final = 6


class BacklogCost(TypedDict):
    """The cost of the waiting jobs that a limit applies to.

    Attributes:
        total: The sum of their costs.
        above_quota: The number of jobs that cost more than the quota of their database.
        least_seconds: The time that the quota needs at least until the last job starts.
        exact: False if the numbers are estimates, or if a database is missing.
    """

    total: float
    above_quota: int
    least_seconds: float
    exact: bool


async def cost_of(
    databases: Databases, rule: Rule, settings: Settings | None
) -> BacklogCost | None:
    """Return the cost of a rule's waiting jobs. None without a `cost`, or if it takes too long."""
    spec = rule.spec
    if not (isinstance(spec, Limit) and spec.cost and spec.rate_limit):
        return None
    if may_be_hidden_cost(spec.cost, mask_of(settings)):  # the sum of one job is its value
        return None
    quota = spec.rate_limit / (len(databases) if rule.is_divisible else 1)
    matches = Matches(
        "rules/costs",
        in_states(rule.filter, WAITING),
        sql.SQL("({}) AS value, ({}) AS cost").format(
            run.statement("rules/value_of_job"), run.statement("rules/cost_of_job")
        ),
        {"per": spec.per, "cost": spec.cost, "quota": quota},
        sample_jobs=COSTLY_SAMPLE_JOBS,
        exact_max_jobs=COSTLY_SAMPLE_JOBS,
        exact_time_share=EXACT_TIME_SHARE,
    )
    try:
        gathered = (await gather(databases, lambda _, conn: matches.read(conn))).check()
    except TooSlow:
        return None
    parts = [row for rows, _ in gathered.results.values() for row in rows]
    periods = max((part["periods"] for part in parts), default=0)
    return BacklogCost(
        total=round(sum(part["total"] for part in parts), _DIGITS),
        above_quota=sum(part["above_quota"] for part in parts),
        least_seconds=max(periods - 1, 0) * (spec.rate_period_seconds or 1.0),
        exact=not gathered.errors and all(is_exact for _, is_exact in gathered.results.values()),
    )


def cost_words(cost: BacklogCost | None) -> str:
    """Describe the cost of a preview's jobs, or return "" if there is nothing to say."""
    if not (cost and cost["total"]):
        return ""
    about = "" if cost["exact"] else "about "
    total = f"{cost['total']:,.{_DIGITS}f}".rstrip("0").rstrip(".")
    words = f"The waiting jobs cost {about}{total} in total"
    if cost["least_seconds"]:
        words += f", so the last one starts in {roughly(cost['least_seconds'])} at the earliest"
    if cost["above_quota"]:
        words += (
            f". The quota of the database is too small for {about}{quantity(cost['above_quota'])}. "
            "Such a job starts alone in an empty period, and exceeds it"
        )
    return f"{words}."
