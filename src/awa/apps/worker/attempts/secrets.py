"""Keep the hidden values of a job out of its errors, which everybody may read."""

from awa.apps.worker.attempts.attempt import Attempt
from awa.apps.worker.attempts.results import AttemptResult
from awa.core.query.redaction.masking import hide_in_error


def without_secrets(attempt: Attempt, ending: AttemptResult) -> AttemptResult:
    """Return the end of an attempt with the hidden values replaced in its error."""
    if not (ending.error and attempt.secrets().mask.names):
        return ending
    return ending._replace(error=hide_in_error(ending.error, attempt.secrets().hide))
