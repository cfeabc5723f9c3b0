"""Compare a form with what its page showed, so that it never overwrites somebody else's change.

The macro `ui.shown` sends the values of the page along. A field that comes without one, as from a
script, always counts as edited.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from awa.core.errors import Conflict
from awa.toolkit.http.forms import Form
from awa.toolkit.pauses import pause_words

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


def edited(form: Form, names: Iterable[str]) -> dict[str, str]:
    """Return the texts of those fields that differ from what the page showed."""
    texts = {name: form.get(name).strip() for name in names}
    return {name: text for name, text in texts.items() if text != shown(form, name)}


def refuse_overwriting(form: Form, current: Mapping[str, str], labels: Mapping[str, str]) -> None:
    """Raise Conflict if somebody else has given an edited field another value meanwhile."""
    names = [name for name, text in edited(form, current).items() if text != current[name]]
    refuse_changes(form, {name: current[name] for name in names}, labels)


def refuse_changes(form: Form, current: Mapping[str, str], labels: Mapping[str, str]) -> None:
    """Raise Conflict if a value is no longer the one that the page showed."""
    changes = [
        f"“{labels[name]}” from {shown(form, name) or 'none'} to {text or 'none'}"
        for name, text in current.items()
        if shown(form, name) not in (None, text)
    ]
    if changes:
        raise Conflict(
            f"Nothing was saved, because of a change in the meantime: {' and '.join(changes)}."
        )


def refuse_another_pause(form: Form, row: Mapping[str, Any] | None) -> None:
    """Raise Conflict if a row has a pause that the page didn't show. See `ui.resume_button`."""
    times = shown(form, "pauses")
    if times is None or row is None or row["paused_at"] is None:
        return
    if str(row["paused_at"].timestamp()) not in times.split():
        raise Conflict(
            f"It was paused again in the meantime, {pause_words(row)}. That pause still applies."
        )
