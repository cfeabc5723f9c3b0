"""How soon a rule takes effect if it selects one tenant's flood by a value, instead of by its kind.

The workers and the timing are those of the row `flood`. The newsletter belongs to one tenant, and
the password resets to another.
"""

import time
from functools import partial

from bench.figures import in_turns
from bench.lines import Figure, Line, at_most
from bench.rows import flood
from bench.runners.flood_mail import NEWSLETTER, QUEUE, RESET
from bench.statements import statement
from bench.testbed import Testbed

FLOODING_TENANT = 7
OTHER_TENANT = 8
LIKE_KIND = (at_most(2.5, of="by kind"),)

LINES = (
    Line("tenant-flood-hold", "tenant-flood", f"hold by an argument: {flood.RELIEF}", LIKE_KIND),
    Line("tenant-flood-fair", "tenant-flood", f"share by the context: {flood.RELIEF}", LIKE_KIND),
)
RULES: dict[str, tuple[str, dict[str, str], str]] = {
    "hold by kind": ("hold", {}, f"kind:{NEWSLETTER}"),
    "hold by value": ("hold", {}, f"arg:tenant={FLOODING_TENANT}"),
    "fair by kind": ("fair", {"per": "kind"}, f"queue:{QUEUE}"),
    "fair by value": ("fair", {"per": "context:tenant"}, f"queue:{QUEUE}"),
}


def measure(testbed: Testbed) -> dict[str, Figure]:
    """Create each rule in turns."""
    on_awa = partial(flood.on_awa, testbed, jobs=flood.TENANT_FLOOD_JOBS, fill=_fill)
    steps = {name: partial(on_awa, partial(_create, *rule)) for name, rule in RULES.items()}
    rounds = in_turns(testbed.rounds, steps)
    relief_s = {name: [values["relief_s"] for values in rounds[name]] for name in RULES}
    return {
        f"tenant-flood-{action}": Figure.of(
            relief_s[f"{action} by value"], "s", relief_s[f"{action} by kind"]
        )
        for action in ("hold", "fair")
    }


def _create(action: str, spec: dict[str, str], search: str, flooded: flood.Flood) -> flood.Values:
    confirmed_at = time.monotonic()
    flooded.client.create_rule(action, spec, search)
    return flood.effect(flooded.records, confirmed_at)


def _fill(testbed: Testbed, url: str, jobs: int) -> None:
    with testbed.connect(url) as connection:
        for kind, count in flood.batches(jobs):
            tenant = OTHER_TENANT if kind == RESET else FLOODING_TENANT
            params = {"queue": QUEUE, "kind": kind, "jobs": count, "tenant": tenant}
            connection.execute(statement("flood_of_tenant").encode(), params)
        connection.execute("checkpoint")
