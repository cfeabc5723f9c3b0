"""The fields of a trial in the form that submits an operation."""

from typing import Final

from awa.batch.trial import new_trial, read_trial
from awa.core.errors import invalid_field
from awa.toolkit.http.forms import Form

FIELDS: Final = ("trial", "min_success")


def trial_option(form: Form, op_kind: str) -> dict[str, float] | None:
    """Return the option `trial`. Raises `ValidationError`."""
    jobs, share = (form.get(name).strip() for name in FIELDS)
    if not jobs and not share:
        return None
    digits = jobs.replace(",", "")
    if not (digits.isascii() and digits.isdecimal() and len(digits) < 10):
        raise invalid_field("trial.jobs", f"expected a number of jobs, got {jobs[:40]!r}")
    option = read_trial(int(digits), share)
    new_trial(op_kind, option)
    return option
