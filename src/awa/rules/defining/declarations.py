"""Rules that a program declares in its code. The rules of live workers are in force."""

import json
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from hashlib import sha256
from typing import Any, Self

from psycopg.types.json import Jsonb

from awa.core.checks import check_queue
from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.fleet.shares import too_small
from awa.core.logs import Log
from awa.core.settings import Settings
from awa.rules.defining.actions import Rule

log = Log("awa.rules")


@dataclass(frozen=True, slots=True)
class Declaration:
    """A rule with the name under which a program declares it."""

    name: str
    rule: Rule
    divided_by: int | None = None
    """The number of databases, if a fleet declares a limit that they divide."""

    @classmethod
    def parse(
        cls,
        name: str,
        action: str,
        spec: Any,
        filter: Any,
        *,
        allow_all: bool,
        settings: Settings,
        fleet_size: int | None = None,
    ) -> Self:
        """Check a declaration. Raises ValidationError."""
        rule = Rule.parse(action, spec, filter)
        rule.check_scope(allow_all=allow_all)
        rule.check_value(settings)
        return cls(check_queue(name, field="name"), rule, fleet_size if rule.is_divisible else None)


async def declare(conn: Connection, app: str, declared: Iterable[Declaration]) -> list[str]:
    """Store the rules of a worker that is about to start, and return the entries of its runtime."""
    entries = []
    for declaration in declared:
        rule = declaration.rule
        action = rule.spec.name
        spec = rule.spec.to_json()
        filter = rule.filter.to_json()
        divided_by = declaration.divided_by
        identity = [declaration.name, action, spec, filter, *(["divided"] if divided_by else [])]
        text = json.dumps(identity, sort_keys=True)
        version = sha256(text.encode()).hexdigest()[:16]
        params: dict[str, Any] = {"app": app, "name": declaration.name, "version": version}
        params |= {"action": action, "spec": Jsonb(spec), "filter": Jsonb(filter)}
        params["divided_by"] = divided_by
        # Refusing the declaration would keep the worker from starting.
        for name in too_small(spec, divided_by or 1):
            log.warning(
                "the %s of the rule %s can't be divided among %s databases, so each allows 1",
                name,
                declaration.name,
                divided_by,
            )
        if not await run.value(conn, "awa.declare_rule", params):
            reason = "too many rules are active, or the approval policy refuses it"
            log.warning("the rule %s isn't in force: %s", declaration.name, reason)
        entries.append(f"\t{version}")
    return entries


async def follow_workers(conn: Connection, now: datetime | None = None) -> int:
    """Create, change and end rules as live workers declare them. Returns how many."""
    return int(await run.value(conn, "awa.follow_declared_rules"))
