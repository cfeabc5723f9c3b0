"""Operations that span databases. Each database runs its part as an ordinary operation.

The functions take the databases in place of a connection. Their results have the usual columns as
totals, `databases` with each part, and `unreachable` with the errors of the others.
"""

from awa.batch.fleet.operations import (
    cancel,
    change,
    get,
    items_page,
    operations_page,
    pause,
    resume,
)
from awa.batch.fleet.previews import preview, preview_undo
from awa.batch.fleet.submissions import submit, submit_missing, undo

__all__ = [
    "cancel",
    "change",
    "get",
    "items_page",
    "operations_page",
    "pause",
    "preview",
    "preview_undo",
    "resume",
    "submit",
    "submit_missing",
    "undo",
]
