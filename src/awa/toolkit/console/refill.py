"""Put what was sent back into a form of a rendered page, with each message beside its field.

It works on the HTML, so that a form needs no code of its own for this.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from html.parser import HTMLParser
from itertools import accumulate
from typing import Final
from urllib.parse import unquote, urlsplit

from markupsafe import Markup, escape

from awa.toolkit.console.shown import PREFIX, shown
from awa.toolkit.http.admission import CSRF_FIELD
from awa.toolkit.http.forms import Form

# A button names its page, and so does a refilled form, whose address is the form's action.
PAGE_FIELD: Final = "form_page"
_MESSAGE: Final = Markup('<span class="problem" id="{}" role="alert">{}</span>')


@dataclass(eq=False, slots=True)
class _Tag:
    """A start tag, and its place in the page. `after` is HTML to insert after the element."""

    name: str
    attributes: dict[str, str | None]
    start: int
    end: int
    options: list[_Tag] = field(default_factory=list)
    content: str = ""
    """The text of an option or a text area."""
    after: str = ""
    element_end: int = 0

    def get(self, name: str) -> str:
        return self.attributes.get(name) or ""

    def switch(self, name: str, is_on: bool) -> None:
        self.attributes.pop(name, None)
        if is_on:
            self.attributes[name] = None

    def html(self) -> str:
        pairs = self.attributes.items()
        words = (name if value is None else f'{name}="{escape(value)}"' for name, value in pairs)
        return f"<{' '.join([self.name, *words])}>"


@dataclass(slots=True)
class PageForm:
    """A form in a page, with its controls and the folds around it or them."""

    page: str
    tag: _Tag
    folds: list[_Tag]
    controls: list[_Tag] = field(default_factory=list)

    @classmethod
    def find(cls, page: str, action: str, sent: Form) -> PageForm | None:
        """Return the form that posts to a path. Its hidden fields tell it from similar ones."""
        forms = [
            form
            for form in _Forms(page).forms
            if form.tag.get("method") == "post"
            and unquote(urlsplit(form.tag.get("action")).path) == action
        ]
        same = [form for form in forms if form._has_subject_of(sent)]
        # The hidden fields of a confirmation, such as its time, change with each load.
        return next(iter(same), forms[0] if len(forms) == 1 else None)

    def _has_subject_of(self, sent: Form) -> bool:
        return all(
            tag.get("value") in sent.many(name)
            for tag in self.controls
            if tag.get("type") == "hidden"
            and not (name := tag.get("name")).startswith((PREFIX, CSRF_FIELD, PAGE_FIELD))
        )

    def field_for(self, name: str) -> str:
        """Return the visible field that an error is about, such as `rate` for `spec.rate_limit`.

        Returns "" if there is none.
        """
        visible = [tag.get("name") for tag in self.controls if tag.get("type") != "hidden"]
        last = name.rpartition(".")[2]
        names = (name, last, name.partition(".")[0], last.partition("_")[0])
        return next(filter(visible.__contains__, names), "")

    def refilled(self, sent: Form, messages: Mapping[str, str], hidden: Mapping[str, str]) -> str:
        """Return the page. `messages` are by field, or "" for the form. `hidden` adds fields.

        Hidden fields get their sent values too, because they say what the user has seen.
        """
        left = {name: sent.many(name) for name in sent}
        unplaced = dict(messages)
        for control in self.controls:
            _fill(control, left.get(control.get("name"), []))
            if control.get("type") != "hidden" and control.get("name") in unplaced:
                _mark(control, unplaced.pop(control.get("name")))
        for fold in self.folds:
            fold.switch("open", True)
        self.tag.switch("data-kept", True)
        self.tag.after = "".join(
            Markup('<input type="hidden" name="{}" value="{}">').format(*pair)
            for pair in hidden.items()
        ) + "".join(_MESSAGE.format("problem", text) for text in unplaced.values())
        options = (option for control in self.controls for option in control.options)
        return self._with([self.tag, *{*self.folds}, *self.controls, *options])

    def with_edits(self, sent: Form) -> str:
        """Return the page with what the user has changed. All else stays as it is stored now."""
        if not self._has_subject_of(sent):
            return self.page
        edits = [
            control
            for control in self.controls
            if control.get("type") != "hidden"
            and "".join(sent.many(name := control.get("name"))) != (shown(sent, name) or "")
        ]
        return replace(self, controls=edits).refilled(sent, {}, {}) if edits else self.page

    def _with(self, tags: list[_Tag]) -> str:
        edits = []
        for tag in tags:
            edits.append((tag.start, tag.end, tag.html()))
            if tag.name == "textarea":  # browsers drop a line break at its start
                edits.append((tag.end, tag.element_end, f"\n{escape(tag.content)}</textarea>"))
            end = tag.element_end or tag.end
            edits.append((end, end, tag.after))
        parts = []
        done = 0
        for start, end, text in sorted(edits):
            parts += [self.page[done:start], text]
            done = end
        return "".join([*parts, self.page[done:]])


def _fill(control: _Tag, values: list[str]) -> None:
    if control.get("type") in ("checkbox", "radio"):
        control.switch("checked", control.attributes.get("value", "on") in values)
    elif not values or control.get("type") == "password" or control.get("name") == CSRF_FIELD:
        return
    elif control.name == "select":
        for option in control.options:
            value = option.attributes.get("value", option.content.strip())
            option.switch("selected", value in values)
    elif control.name == "textarea":
        control.content = values.pop(0)
    else:
        control.attributes["value"] = values.pop(0)


def _mark(control: _Tag, message: str) -> None:
    message_id = f"problem-{control.get('name')}"
    described_by = f"{message_id} {control.get('aria-describedby')}".strip()
    control.attributes |= {"aria-invalid": "true", "aria-describedby": described_by}
    control.switch("autofocus", True)
    control.after = _MESSAGE.format(message_id, message)


class _Forms(HTMLParser):
    """Finds the forms of a page."""

    def __init__(self, page: str) -> None:
        super().__init__()
        self.forms: list[PageForm] = []
        self._page = page
        self._lines = [0, *accumulate(len(line) + 1 for line in page.split("\n"))]
        self._folds: list[_Tag] = []
        self._form: PageForm | None = None
        self._open: dict[str, _Tag] = {}
        self.feed(page)

    def _place(self) -> int:
        line, column = self.getpos()
        return self._lines[line - 1] + column

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        start = self._place()
        found = _Tag(tag, dict(attrs), start, start + len(self.get_starttag_text() or ""))
        if tag == "details":
            self._folds.append(found)
        elif tag == "form":
            self._form = PageForm(self._page, found, list(self._folds))
            self.forms.append(self._form)
        elif tag == "option" and "select" in self._open:
            self._open["select"].options.append(found)
            self._open[tag] = found
        elif self._form and tag in ("input", "select", "textarea") and found.get("name"):
            self._form.controls.append(found)
            self._form.folds += self._folds
            self._open[tag] = found

    def handle_data(self, data: str) -> None:
        if tag := self._open.get("option") or self._open.get("textarea"):
            tag.content += data

    def handle_endtag(self, tag: str) -> None:
        if tag == "details":
            self._folds.pop()
        elif tag == "form":
            self._form = None
        elif tag in self._open:
            self._open.pop(tag).element_end = self._place() + len(f"</{tag}>")
