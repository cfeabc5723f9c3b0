"""Derive an option of `awa bulk` from each field of a spec."""

import inspect
import json
import re
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from functools import cache
from typing import Annotated, Any, Final

import typer

from awa.batch.kinds import Kind
from awa.batch.kinds.edit_args import PYTHON_VALUE, is_plain_number
from awa.core.errors import invalid_field
from awa.core.json import loads_strictly
from awa.core.logs import Log
from awa.toolkit.cli.search import complete_queue
from awa.toolkit.cli.values import future_time, json_value, seconds, wrong

_FRACTION: Final = re.compile(r"-?(0|[1-9][0-9]*)(?=[.eE])(\.[0-9]+)?([eE][-+]?[0-9]{1,3})?")
_MORE_PAIRS: Final = re.compile(r"[,\n]\s*[^\s=,]+\s*=")
# `--queue` and `--kind` select jobs in other commands, so a destination is `--to`.
_NAMES: Final = {"queue": "--to", "kind": "--to", "tags": "--tag"}
# The titles of these fields ask for seconds, but their options take a duration with a unit.
_DURATION_TITLES: Final = {
    "shift_seconds": "Or delay by",
    "spread_seconds": "Period over which to distribute the jobs",
}
# For each form of value: its type in Python, its name in the help, and how to write it. All
# are lists, so that a second value is noticed.
_FORMS: Final[dict[str, tuple[Any, str | None, str]]] = {
    "boolean": (bool, None, ""),
    "integer": (list[int] | None, "N", ""),
    "string": (list[str] | None, "NAME", ""),
    "limit": (list[str] | None, "N|none", ""),
    "per": (list[str] | None, "VALUE", "Such as arg:product or tag:order."),
    "payload": (list[str] | None, "JSON", "Any JSON value, or @file."),
    "choice": (list[str] | None, "CHOICE", ""),
    "duration": (list[str] | None, "DURATION", "Such as 10m or 1h30m."),
    "time": (list[str] | None, "TIME", "Such as 'tomorrow 09:00', 18:00 or 2h, in local time."),
    "array": (list[str] | None, "A,B", "Can be repeated."),
    "names": (list[str] | None, "OLD=NEW", "Can be repeated."),
    "object": (list[str] | None, "NAME=VALUE", "VALUE is JSON, or else text. Can be repeated."),
}

log = Log("awa.cli")


@dataclass(frozen=True, slots=True)
class SpecOption:
    """An option that sets a field of the spec."""

    kind: type[Kind]
    field: str
    form: str
    title: str
    required: bool

    @property
    def key(self) -> str:
        """The name of the command's parameter."""
        return f"spec_{self.field}"

    @property
    def name(self) -> str:
        """The name of the option, such as `--run-at`."""
        default = f"--{self.field.removesuffix('_seconds').replace('_', '-')}"
        return _NAMES.get(self.field, default)

    def parameter(self, panel: str = "The change", note: str = "") -> inspect.Parameter:
        """Return the parameter for typer."""
        type_, metavar, advice = _FORMS[self.form]
        sentences = [f"{self.title}.", advice, note]
        if self.required:
            sentences.append("Required.")
        option = typer.Option(
            self.name,
            metavar=metavar,
            help=" ".join(filter(None, sentences)),
            autocompletion=complete_queue if self.field == "queue" else None,
            rich_help_panel=panel,
        )
        return inspect.Parameter(
            self.key,
            inspect.Parameter.KEYWORD_ONLY,
            annotation=Annotated[type_, option],
            default=False if type_ is bool else None,
        )

    def read(self, option_value: Any, now: datetime) -> Any:
        """Return the value of the field. Raises ValidationError."""
        name = self.name
        if self.form not in {"boolean", "array", "names", "object"}:
            if len(set(option_value)) > 1:
                raise wrong(
                    name, f"{name} is given {len(option_value)} times, but takes only one value"
                )
            option_value = option_value[0]
        match self.form:
            case "duration":
                return seconds(option_value, name)
            case "limit":
                return self.kind.parse_form({self.field: option_value}).to_json()[self.field]
            case "payload":
                return json_value(option_value, name)
            case "time":
                return future_time(option_value, name, now).isoformat()
            case "object" if any(
                _MORE_PAIRS.search(_text_of(pair) or "") for pair in _pairs(option_value)
            ):
                problem = f"{name} is ambiguous: the comma may be in a value, or between arguments"
                hint = f"""quote the text, as in {name} 'url="a,b=1"', or repeat {name} for each"""
                raise wrong(name, problem, hint)
            case "array" | "names" | "object":
                texts = _pairs(option_value) if self.field == "set" else option_value
                if len(texts) > len(option_value):
                    log.warning('a comma in --set separates arguments; to keep it, write A="a,b=1"')
                return read_repeated(self.kind, self.field, texts)
        return option_value

    def write(self, value: Any) -> Any:
        """Return what the option must receive for a value of the field, as input for `read`."""
        match value:
            case _ if self.form == "payload":
                return [json.dumps(value, ensure_ascii=False)]
            case None:
                return ["none"]
            case bool() | list():
                return value
            case dict() if self.form == "names":
                return [f"{old}={new}" for old, new in value.items()]
            case dict():
                return [
                    f"{key}={json.dumps(item, ensure_ascii=False)}" for key, item in value.items()
                ]
            case int() | float() if self.form == "duration":
                return [f"{value}".removesuffix(".0") + "s"]
        return [str(value) if self.form == "limit" else value]

    def words(self, option_value: Any) -> list[str]:
        """Return the words of the command line for a result of `write`."""
        if self.form == "boolean":
            return [self.name] if option_value else []
        return [word for value in option_value for word in (self.name, str(value))]


def read_spec(
    kind: type[Kind], option_values: Mapping[str, Any], reason: str | None
) -> dict[str, Any]:
    """Return the spec for the values of a command's parameters. Raises ValidationError."""
    spec = {}
    now = datetime.now(UTC)
    for option in options_of_kind(kind):
        if (value := option_values.get(option.key)) is not None and value is not False:
            spec[option.field] = option.read(value, now)
        elif option.required:
            raise wrong(option.name, f"missing option {option.name} ({option.title.lower()})")
    if spec.keys() == {"spread_seconds"} and "shift_seconds" in kind.model_fields:
        spec["shift_seconds"] = 0
    if reason is not None and "reason" in kind.model_fields:
        spec["reason"] = reason
    return spec


def read_repeated(kind: type[Kind], field: str, texts: Iterable[str]) -> Any:
    """Return the list or object of a repeated option. Each text is read as in the kind's form,
    except that all of `--set NAME=VALUE` after the name is one value.
    """
    texts = (_quoted(_plain_number(text)) for text in texts) if field == "set" else texts
    parts = [kind.parse_form({field: text}).to_json()[field] for text in texts]
    if all(isinstance(part, list) for part in parts):
        return [item for part in parts for item in part]
    names = Counter(name for part in parts for name in part)
    if twice := [name for name, times in names.items() if times > 1]:
        raise invalid_field(field, f"names {twice[0]} twice")
    return {name: value for part in parts for name, value in part.items()}


def _pairs(texts: Iterable[str]) -> list[str]:
    """Split `a=1,b=2`. A value with an equals sign, such as a URL's query, keeps its commas."""
    pairs: list[str] = []
    for text in texts:
        pieces = re.split(r",\s*(?=[^\s=,]+\s*=)", text) if _text_of(text) else [text]
        pairs += pieces if all(piece.count("=") == 1 for piece in pieces) else [text]
    return pairs


def _text_of(pair: str) -> str | None:
    """Return the value of NAME=VALUE, unless it is JSON or begins like it."""
    name, equals, value = pair.partition("=")
    if not equals or name.lstrip().startswith("{") or value.lstrip().startswith(('"', "{", "[")):
        return None
    if PYTHON_VALUE.fullmatch(value.strip()):  # which the kind refuses
        return None
    try:
        loads_strictly(value)
    except ValueError:
        return value.strip() if name.endswith(" ") else value
    return None


def _plain_number(pair: str) -> str:
    """Write a value such as 1.20 as the number that it is, with a warning. A form refuses it."""
    name, _, value = (part.strip() for part in pair.partition("="))
    if not _FRACTION.fullmatch(value) or is_plain_number(value):
        return pair
    if Decimal(repr(float(value))) != Decimal(value):  # it would lose digits
        return pair
    log.warning("--set reads the value of %s as a number; for a text, use double quotes", name)
    return f"{name}={float(value)!r}"


def _quoted(pair: str) -> str:
    text = _text_of(pair)
    return pair if text is None else f"{pair.partition('=')[0]}={json.dumps(text)}"


@cache
def options_of_kind(kind: type[Kind]) -> list[SpecOption]:
    """Return an option for each field but `reason`, which the operation's reason fills."""
    schema = kind.model_json_schema()
    return [
        SpecOption(
            kind,
            name,
            form := _form(name, field_schema),
            _DURATION_TITLES.get(name) or _title(field_schema, form),
            name in schema.get("required", ()),
        )
        for name, field_schema in schema["properties"].items()
        if name != "reason"
    ]


def _form(name: str, schema: Mapping[str, Any]) -> str:
    accepted = {**schema, **schema.get("anyOf", [{}])[0]}  # the types other than null
    if name in _FORMS:
        return name
    if "enum" in accepted:
        return "choice"
    if name.endswith("_seconds"):
        return "duration"
    if name.endswith("_at"):
        return "time"
    if accepted.get("additionalProperties") == {"type": "string"}:
        return "names"
    return str(accepted["type"])


def _title(schema: Mapping[str, Any], form: str) -> str:
    title = str(schema["title"])
    if form == "boolean":
        return f"{title}: {schema['oneOf'][-1]['title'].lower()}" if "oneOf" in schema else title
    if form == "choice":
        return f"{title}: {' or '.join({**schema, **schema.get('anyOf', [{}])[0]}['enum'])}"
    return title
