"""Read what a person has chosen for `hold_jobs`. None leaves the choice to `sql/holds.sql`."""

from collections.abc import Container

from awa.batch.rows import Operation


def from_form(form: Container[str]) -> bool | None:
    """Return the state of a form's checkbox, unless that is the state which the form proposed."""
    is_checked = "hold_jobs" in form
    return None if is_checked == ("hold_proposed" in form) else is_checked


def chosen_for(operation: Operation) -> bool | None:
    """Return the choice of an operation's submitter."""
    if operation["hold_is_default"] is None:  # an older record, in which only true was a choice
        return operation["hold_jobs"] or None
    return None if operation["hold_is_default"] else operation["hold_jobs"]
