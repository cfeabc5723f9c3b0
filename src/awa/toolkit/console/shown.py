"""Compare a form with what its page showed, so that it never overwrites somebody else's change.

The macro `ui.shown` sends the values of the page along. A field that comes without one, as from a
script, always counts as edited.
"""

from collections.abc import Mapping
from typing import Final

from awa.core.errors import Conflict
from awa.toolkit.http.forms import Form

PREFIX: Final = "shown."


def shown(form: Form, name: str) -> str | None:
    """Return the value that the page showed, or None if the form doesn't tell."""
    return form.get(PREFIX + name) if PREFIX + name in form else None


def as_texts(values: Mapping[str, object]) -> dict[str, str]:
    """Return stored values as their fields send them. A checked box sends "true"."""
    return {
        name: "" if value is None or value is False else "true" if value is True else str(value)
        for name, value in values.items()
    }


def edited(form: Form, current: Mapping[str, str]) -> dict[str, str]:
    """Return the texts of those fields of `current` that differ from what the page showed."""
    texts = {name: form.get(name).strip() for name in current}
    return {name: text for name, text in texts.items() if text != shown(form, name)}


def refuse_overwriting(form: Form, current: Mapping[str, str], labels: Mapping[str, str]) -> None:
    """Raise Conflict if somebody else has given an edited field another value meanwhile."""
    changes = [
        f"“{labels[name]}” from {shown(form, name) or 'none'} to {current[name] or 'none'}"
        for name, text in edited(form, current).items()
        if shown(form, name) is not None and current[name] not in (shown(form, name), text)
    ]
    if changes:
        raise Conflict(
            f"Nothing was saved. Somebody has changed {' and '.join(changes)} meanwhile."
        )
