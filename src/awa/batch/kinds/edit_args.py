"""The kind `edit_args`: set, remove and rename arguments of jobs that aren't running or done."""

import json
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from itertools import pairwise
from typing import Annotated, Any, ClassVar, Final, Self

from psycopg.types.json import Jsonb
from pydantic import BeforeValidator, Field, ValidationInfo, model_validator
from pydantic_core import PydanticCustomError

from awa.batch.kinds.base import EditingKind, Read, number_of_jobs, register, split_list
from awa.batch.kinds.calls import SAMPLE, Comparison
from awa.batch.kinds.changes import Changes
from awa.batch.kinds.effects import Effect, values
from awa.batch.kinds.sources import EDITABLE_OR_RUNNING
from awa.core.errors import FieldProblem, Forbidden, invalid_field
from awa.core.json import STRICT, dumps, has_nul, loads, loads_strictly
from awa.core.jsonb import restore_floats, shortest_form
from awa.core.pydantic_errors import checked_by
from awa.core.query.redaction.masking import hidden_from_filters, hidden_in_output
from awa.core.states import WAITING_STATES, JobState

PATHS_MAX_COUNT: Final = 100
PATH_MAX_CHARS: Final = 500
PATH_MAX_NAMES: Final = 20
NAMED_MAX_PATHS: Final = 3
VALUES_MAX_BYTES: Final = 65_536

_NAME: Final = re.compile(r"\s*([^=,\n]+?)\s*=[ \t]*")
_NEXT_PAIR: Final = re.compile(r"\s*(?:[,\n]\s*(?=[^\s=,]+\s*=)|\Z)")
_EXPRESSION: Final = re.compile(r"^\$\.|\[\d*\]|[-+*]$")
PYTHON_VALUE: Final = re.compile(r"(?i)true|false|null|'.*'|(?-i:None)")
_PYTHON: Final = 'write true, false or null in lower case, and a text in double quotes: "True"'
_DIGITS: Final = 'a value such as 1.20 can be a number or a text; write 1.2 or "1.20"'
_COMMA: Final = "the comma can be part of the value, or end it; quote the value, or add a space"


def _check_path(path: str) -> str:
    names = path.split(".")
    if not all(names) or not path.isprintable():
        raise invalid_field("path", f"expected a name or a path such as a.b, got {path[:60]!r}")
    if len(path) > PATH_MAX_CHARS or len(names) > PATH_MAX_NAMES:
        limits = f"{PATH_MAX_NAMES} names and {PATH_MAX_CHARS} characters"
        raise invalid_field("path", f"a path has at most {limits}")
    return path


def _check_apart(paths: Iterable[str]) -> None:
    """Refuse paths of which one contains the other, because their order would matter."""
    for first, second in pairwise(sorted(_check_path(path).split(".") for path in paths)):
        if second[: len(first)] == first:
            both = f"{'.'.join(first)} and {'.'.join(second)}"
            raise invalid_field("path", f"{both} overlap; use one operation for each")


def _check_values(values: dict[str, Any]) -> dict[str, Any]:
    _check_apart(values)
    try:
        json.dumps(values, allow_nan=False)
        values = restore_floats(values)
        text = dumps(shortest_form(values))
    except (TypeError, ValueError, RecursionError) as problem:
        raise invalid_field("set", f"is not valid JSON: {problem}") from None
    if len(text) > VALUES_MAX_BYTES or has_nul(text):
        raise invalid_field("set", f"at most {VALUES_MAX_BYTES:,} bytes, without NUL characters")
    return dict(loads(dumps(values)))  # without subclasses, which the driver refuses


def _check_renames(renames: dict[str, str]) -> dict[str, str]:
    _check_apart([*renames, *renames.values()])
    return renames


def _split_pairs(value: object, info: ValidationInfo) -> object:
    """Read `bucket=new, retries=3` from the text of a form. Other specs must contain an object."""
    if info.context is None or not isinstance(value, str):
        return value
    if value.lstrip().startswith("{"):
        return loads_strictly(value)
    pairs: dict[str, Any] = {}
    at = 0
    text = value.strip()
    while at < len(text):
        if not (name := _NAME.match(text, at)) or name[1] in pairs:
            raise PydanticCustomError("awa", "expected NAME=VALUE, and each name only once")
        if _EXPRESSION.search(name[1]):
            raise PydanticCustomError("awa", "expected a path such as a.b, without $., [0] or +=")
        pairs[name[1]], at = _value_at(text, name.end(), is_json=info.field_name == "set")
    return pairs


def is_plain_number(text: str) -> bool:
    """Return whether a fraction is written as numbers are, unlike a version such as 1.20."""
    return text in (repr(float(text)), f"{float(text):.9f}".rstrip("0"))


def _value_at(text: str, start: int, *, is_json: bool) -> tuple[Any, int]:
    """Return a value, and where the next pair begins. A value that isn't JSON is a text."""
    value = None
    past = start
    with suppress(ValueError, RecursionError):
        value, past = STRICT.raw_decode(text, start)
    if is_json and past > start and (end := _NEXT_PAIR.match(text, past)):
        if isinstance(value, float) and not is_plain_number(text[start:past]):
            raise PydanticCustomError("awa", _DIGITS)
        return value, end.end()
    if text[start : start + 1] in ('"', "{", "["):
        raise PydanticCustomError("awa", "a value that begins with a quote or bracket must be JSON")
    end = _NEXT_PAIR.search(text, start)
    assert end is not None, "the pattern matches the end of the text"
    if is_json and end[0].endswith(","):
        raise PydanticCustomError("awa", _COMMA)
    if is_json and PYTHON_VALUE.fullmatch(text[start : end.start()]):
        raise PydanticCustomError("awa", _PYTHON)
    return text[start : end.start()], end.end()


_FEW: Final = Field(max_length=PATHS_MAX_COUNT)
Values = Annotated[dict[str, Any], _FEW, BeforeValidator(_split_pairs), checked_by(_check_values)]
Paths = Annotated[list[Annotated[str, checked_by(_check_path)]], _FEW, BeforeValidator(split_list)]
Renames = Annotated[dict[str, str], _FEW, BeforeValidator(_split_pairs), checked_by(_check_renames)]


@register
class EditArgs(EditingKind):
    """Arguments are set, removed or renamed. The jobs keep their ID, state and history."""

    name = sql = "edit_args"
    changes = Changes("args")
    title = "Edit arguments"
    summary = "Set, remove or rename arguments of the jobs of a search."
    python_help: ClassVar = {
        "set": 'New values by name or path, such as `{"bucket": "new", "retry.limit": 3}`.',
        "remove": "The names or paths of the arguments to remove.",
        "rename": "New names by old name. Arguments are renamed before the other changes.",
    }
    timeline_phrase = "edit the arguments of {}"
    verb = ("Edit", "Editing", "edited")
    icon = "check"
    holds_by_default = True
    effect = Effect.EDITS
    after = values(
        args="coalesce({new_args}, j.args)",
        has_new_args="true",
        keeps_journal="awa.keeps_journal(j.id, j.kind, j.args, %(edits)s)",
    )
    eligible = WAITING_STATES | {JobState.FAILED, JobState.CANCELLED}
    source = EDITABLE_OR_RUNNING
    changes_args = True

    set: Values | None = Field(
        default=None,
        title="Set",
        description='Such as bucket=new, retry.limit=3. Put a number in quotes for a text: "17".',
        examples=[{"bucket": "new"}],
    )
    remove: Paths | None = Field(
        default=None,
        title="Remove",
        description="Names or paths, separated by commas.",
        examples=[["old"]],
    )
    rename: Renames | None = Field(
        default=None,
        title="Rename",
        description="Such as old_name=new_name. Happens before the other changes.",
        examples=[{"from": "to"}],
    )

    @model_validator(mode="after")
    def _changes_something(self) -> Self:
        if not (self.set or self.remove or self.rename):
            raise _problem("set", "pass at least one of set, remove and rename")
        if both := sorted((self.set or {}).keys() & (self.remove or [])):
            raise _problem("remove", f"{both[0]} is also set")
        return self

    def params(self) -> dict[str, Any]:
        return {}

    def preview_params(self) -> dict[str, Any]:
        self._refuse_hidden_fields()
        return {"edits": Jsonb(self.to_json())}

    def target(self) -> str:
        """Name the paths, but no value, because the words appear in logs and notices."""
        steps = {"renaming": self.rename, "removing": self.remove, "setting": self.set}
        return "by " + " and ".join(f"{verb} {_listed(on)}" for verb, on in steps.items() if on)

    def warnings(self) -> list[str]:
        mask = hidden_in_output.get()
        return [
            f"The value of {old} is hidden. As {new}, everybody who can see the jobs can read it."
            for old, new in (self.rename or {}).items()
            if mask.hides(old) and not any(map(mask.hides, new.split(".")))
        ]

    async def findings(self, read: Read) -> list[str]:
        (row,) = await read("kinds/edit_findings", **SAMPLE)
        return Comparison(row).of_edit(self.set or {}, self.remove or [], self.rename or {}) + [
            f"For {number_of_jobs(row[key])}, the {key} key stays as it is, because it can't be "
            "computed from the new arguments."
            for key in ("unique", "concurrency")
            if row[key]
        ]

    def _refuse_hidden_fields(self) -> None:
        """Raise Forbidden, because a rename would show a hidden value, and the number of jobs that
        have a value already would confirm a guess.
        """
        mask = hidden_from_filters.get()
        renames = self.rename or {}
        named = {
            "set": mask.value(self.set)[1],
            "remove": any(map(mask.hides, self.remove or ())),
            "rename": any(map(mask.hides, [*renames, *renames.values()])),
        }
        if fields := [field for field, is_hidden in named.items() if is_hidden]:
            raise Forbidden(
                "only admins can edit hidden values",
                hint="use a token with the role admin",
                fields=[
                    FieldProblem(path, "names a field whose value is hidden") for path in fields
                ],
                details={"reason": "role"},
            )


def _problem(field: str, message: str) -> PydanticCustomError:
    return PydanticCustomError("awa_bounds", "{message}", {"field": field, "message": message})


def _listed(paths: Mapping[str, Any] | list[str]) -> str:
    named = ", ".join(sorted(paths)[:NAMED_MAX_PATHS])
    more = len(paths) - NAMED_MAX_PATHS
    return f"{named} and {more} more" if more > 0 else named
