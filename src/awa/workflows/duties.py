"""The leader's work for workflows."""

from awa.core.engine.leases import Duty
from awa.core.settings import Settings
from awa.workflows.service import ADVANCE_MAX_ROWS, advance_unread


def duties(settings: Settings) -> list[Duty]:
    """Return the duties of workflows."""
    # A workflow often has several unread rows, so a full batch has fewer workflows than rows.
    return [Duty("workflows", 0.2, ADVANCE_MAX_ROWS // 10, advance_unread)]
