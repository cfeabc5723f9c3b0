"""The token that binds a bulk change of schedules to its preview.

A token can only narrow a change to the very schedules that were previewed, so it needs neither a
signature nor an expiry.
"""

import base64
import hashlib
import json
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final, NamedTuple

from awa.core.errors import invalid_field

PREFIX: Final = "awas1."
SUBJECT_CHARS: Final = 16


class Plan(NamedTuple):
    """The previewed schedules of one database."""

    last_at: datetime
    """The latest `awa.schedule_arrival` among them. A change leaves out later arrivals."""
    checksum: int
    """The sum of their `awa.schedule_checksum`."""


EMPTY: Final = Plan(datetime.fromtimestamp(0, UTC), 0)


def write(subject: Sequence[str | None], plans: Mapping[str, Plan]) -> str:
    """Return the token for a subject, which is an action with its selection and targets."""
    parts = [[name, plan.last_at.isoformat(), plan.checksum] for name, plan in plans.items()]
    content = json.dumps([_digest(subject), parts]).encode()
    return PREFIX + base64.urlsafe_b64encode(content).decode().rstrip("=")


def read(
    token: object, subject: Sequence[str | None], databases: Collection[str]
) -> dict[str, Plan]:
    """Return the plan of each database, which is empty if the preview didn't reach it.

    Raises ValidationError unless the token was written for this subject and these databases.
    """
    text = str(token).strip()
    with suppress(ValueError, TypeError, OverflowError, RecursionError):
        _, parts = json.loads(base64.urlsafe_b64decode(text.removeprefix(PREFIX) + "=="))
        plans = {name: Plan(datetime.fromisoformat(at), int(total)) for name, at, total in parts}
        if write(subject, plans) == text and plans.keys() <= set(databases):
            return {name: plans.get(name, EMPTY) for name in databases}
    raise invalid_field(
        "plan_token",
        "is not from a preview of this change; no schedule was changed",
        hint="pass the whole token with the same action, selection and databases, or preview again",
    )


def _digest(subject: Sequence[str | None]) -> str:
    return hashlib.sha256(json.dumps(subject).encode()).hexdigest()[:SUBJECT_CHARS]
