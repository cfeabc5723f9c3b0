"""Operations that span databases. Each database runs its part as an ordinary operation.

The functions take the databases in place of a connection. Their results have the usual columns as
totals, `databases` with each part, and `unreachable` with the errors of the others.
"""

from awa.batch.fleet.operations import (
    approve,
    cancel,
    change,
    counted,
    get,
    items_page,
    operations_page,
    pause,
    reject,
    resume,
)
from awa.batch.fleet.previews import preview, preview_undo
from awa.batch.fleet.submissions import submit, submit_missing, undo

__all__ = [
    "approve",
    "cancel",
    "change",
    "counted",
    "get",
    "items_page",
    "operations_page",
    "pause",
    "preview",
    "preview_undo",
    "reject",
    "resume",
    "submit",
    "submit_missing",
    "undo",
]
