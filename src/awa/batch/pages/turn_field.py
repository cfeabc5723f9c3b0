"""The form's question whether a cancellation goes ahead of the operations that take its jobs."""

from typing import Final

import pydantic

from awa.batch.request.options import Options
from awa.batch.submit.turns import Rivals
from awa.core.errors import invalid_field
from awa.toolkit.http.forms import Form

TURN_FIELD: Final = "turn"
# The answer applies to the operations that the page has named, and not to newer ones.
_RIVALS_FIELD: Final = "rivals"
_RIVALS: Final = pydantic.TypeAdapter(Rivals)
_GOES_FIRST: Final = {"first": True, "after": False}


def write(rivals: Rivals) -> str:
    """Return the value of the hidden field."""
    return _RIVALS.dump_json(rivals).decode()


def options(form: Form, priority: int) -> Options:
    """Return the options that carry out the answer. Raises `ValidationError` if it is missing."""
    if _RIVALS_FIELD not in form:
        return {}
    unanswered = invalid_field(TURN_FIELD, "Choose one of the two. Nothing was submitted.")
    if (goes_first := _GOES_FIRST.get(form.get(TURN_FIELD))) is None:
        raise unanswered
    try:
        rivals = _RIVALS.validate_json(form.get(_RIVALS_FIELD))
    except pydantic.ValidationError:
        raise unanswered from None
    return rivals.options(goes_first=goes_first, priority=priority)
