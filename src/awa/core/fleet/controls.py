"""Keep a fleet's controls in sync: rules, pauses, limits, holds and the approval policy.

Each database stores its own controls. A new database gets the members' controls before any job.
"""

from collections.abc import Container, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final, TypedDict, cast

from awa.core.db import run
from awa.core.db.run import Connection
from awa.core.errors import Conflict, ValidationError
from awa.core.fleet.gather import Databases, gather, named_errors, responsive

_COPIES: Final = {name: f"fleet/copy_{name}" for name in ("rule", "schedule", "hold", "policy")}


class Control(TypedDict):
    """A row of `fleet/controls`. Databases agree on it if its kind, key and value are equal."""

    kind: str  # rule, schedule, hold, policy, or a setting of a queue
    key: str  # tells controls of one kind apart, such as the queue's name
    value: Any  # JSON, whose shape depends on the kind
    label: str  # such as "the pause of the queue mail"
    source: str  # the stored row as JSON, from which it is copied
    is_for_all: bool  # it was made for the whole fleet


@dataclass(frozen=True, slots=True)
class Status:
    """The controls of one database by kind and key, and what it knows about its fleet."""

    controls: Mapping[tuple[str, str], Control]
    is_member: bool
    is_used: bool
    members: list[str]

    def has(self, key: tuple[str, str]) -> bool:
        """Return whether a control is in force. An unpaused schedule has the value false."""
        return key in self.controls and self.controls[key]["value"] is not False


Statuses = Mapping[str, Status]


async def read(conn: Connection) -> Status:
    """Return the controls and the membership of a database."""
    (membership,) = await run.rows(conn, "fleet/membership")
    rows = cast("list[Control]", await run.rows(conn, "fleet/controls"))
    return Status({(row["kind"], row["key"]): row for row in rows}, **membership)


def members_among(statuses: Statuses) -> Statuses:
    """Return the members. Before any database has joined, those that are in use count."""
    return {name: status for name, status in statuses.items() if status.is_member} or {
        name: status for name, status in statuses.items() if status.is_used or status.controls
    }


def lacking(statuses: Statuses, name: str) -> list[Control]:
    """Return the controls that a database needs before it joins.

    These are whatever all members agree on, and holds and limits that were made for all of them.
    """
    members = members_among(statuses)
    if name in members:
        return []
    missing = {
        key: control
        for status in members.values()
        for key, control in status.controls.items()
        if status.has(key) and not statuses[name].has(key)
        if control["is_for_all"] or _all_have(members, key, control["value"])
    }
    # The policy comes last, because it may refuse rules that are older than itself.
    return sorted(missing.values(), key=lambda control: control["kind"] == "policy")


def _all_have(statuses: Statuses, key: tuple[str, str], value: object) -> bool:
    return all(
        status.has(key) and status.controls[key]["value"] == value for status in statuses.values()
    )


async def hand_over(databases: Databases) -> dict[str, list[str]]:
    """Copy the fleet's controls to each database that is about to join. Returns their labels."""
    statuses = (await gather(databases, lambda _, conn: read(conn))).check_all().results
    needed = {name: lacking(statuses, name) for name in databases}
    for name in filter(needed.get, needed):
        with named_errors(name):
            async with responsive(databases[name]) as conn, conn.transaction():
                for control in needed[name]:
                    await _copy(conn, control, list(databases))
    return {name: [control["label"] for control in rows] for name, rows in needed.items()}


async def _copy(conn: Connection, control: Control, names: list[str]) -> None:
    statement = _COPIES.get(control["kind"], "fleet/copy_queue")
    try:
        await run.count(conn, statement, {**control, "databases": names})
    except (Conflict, ValidationError) as error:
        raise Conflict(
            f"{control['label']} can't be copied: {error.message}",
            hint="end or change it, then run again: awa migrate",
        ) from error


def differences(statuses: Statuses) -> Iterator[str]:
    """Describe each control on which the databases differ, without a full stop."""
    for key in dict.fromkeys(key for status in statuses.values() for key in status.controls):
        having = {
            name: status.controls[key] for name, status in statuses.items() if status.has(key)
        }
        # A schedule may be declared for only one database.
        without = [
            name
            for name, status in statuses.items()
            if name not in having and (key[0] != "schedule" or key in status.controls)
        ]
        if not having:
            continue
        first, *others = having.values()
        label = first["label"][0].upper() + first["label"][1:]
        if without:
            yield f"{label} applies in {', '.join(having)}, but not in {', '.join(without)}"
        elif any(other["value"] != first["value"] for other in others):
            yield f"{label} differs between {', '.join(having)}"


def dropped(statuses: Statuses, listed: Container[str]) -> list[str]:
    """Return the members that are no longer listed, although nobody has removed them."""
    recorded = dict.fromkeys(name for status in statuses.values() for name in status.members)
    return [name for name in recorded if name not in listed]
