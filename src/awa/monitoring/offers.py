"""The rules that findings suggest: a breaker for a failing kind, fairness for a tenant's flood."""

from collections.abc import Iterable
from dataclasses import dataclass

from awa import rules
from awa.core.command import Command
from awa.core.db.run import Row
from awa.core.query.searching.search_words import word


@dataclass(frozen=True, slots=True)
class Offer:
    """A rule that would contain a finding, and the command that creates it."""

    action: str
    search: str
    per: str | None
    purpose: str
    command: str


def breaker(active: Iterable[Row], kind: str, queue: str | None = None) -> Offer | None:
    """Return a breaker for a kind, unless one of the `active` rules may cover it already."""
    if rules.may_cover(active, "breaker", kind, queue):
        return None
    purpose = f"If a service is down, a circuit breaker holds the jobs of {kind} until it is back."
    return _offer("breaker", word("kind", kind), None, purpose)


def fair(active: Iterable[Row], queue: str, per: str) -> Offer | None:
    """Return fairness between the values of a `per` such as tag:tenant, unless it is in force."""
    if rules.may_cover(active, "fair", None, queue):
        return None
    name = per.partition(":")[2]
    purpose = f"A fair rule lets the other jobs pass, whichever {name} floods the queue."
    return _offer("fair", word("queue", queue), per, purpose)


def _offer(action: str, search: str, per: str | None, purpose: str) -> Offer:
    command = Command.of("rule", action, search)
    if per:
        command = command.plus("--per", per)
    return Offer(action, search, per, purpose, str(command))
