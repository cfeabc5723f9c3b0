"""Write the SQL that is derived from filter fields, ties and actions. `make schema` calls this.

Each part stands between the lines `-- generated: name` and `-- end generated`.
"""

import re
import textwrap
from collections.abc import Callable, Container, Iterator
from pathlib import Path
from typing import Final

from awa import batch
from awa.core.query.field import Trait
from awa.core.query.fields import FIELDS, fields_with
from awa.core.query.filter import NOT_IN_EXCLUSIONS
from awa.core.query.ties import COLUMNS, HARMLESS_KEYS, TIES
from awa.rules.defining.actions import REFUSED_FIELDS
from awa.rules.defining.definitions import DEFINITIONS, Admitting, Holding

FILES: Final = [
    Path(__file__).parents[1] / "sql" / f"{name}.sql" for name in ("actions", "match_rules", "ties")
]
LINE_MAX_CHARS: Final = 100
# The columns in which the jobs of a flood are usually alike.
_LABELS: Final = {"kind", "tags", "queue", "priority", "state"}
_PART: Final = re.compile(r"^( *)-- generated: (\w+)\n.*?-- end generated$", re.M | re.S)
# Lines may be broken after a comma and before these words, but not inside a literal.
_PIECE: Final = re.compile(r"(?! )(?:'[^']*'|\S|(?<!,) (?!(?:AND|OR|WHERE|THEN) ))+")


def source(file: Path) -> str:
    """Return the text of a file with its parts up to date."""
    return _PART.sub(_renewed, file.read_text())


def write() -> None:
    """Renew the files."""
    for file in FILES:
        file.write_text(source(file))


def _renewed(part: re.Match[str]) -> str:
    indent, name = part.groups()
    lines = [f"-- generated: {name}"]
    for clause in _PARTS[name]():
        first, *pieces = _PIECE.findall(clause)
        lines.append(first)
        for piece in pieces:
            if len(f"{indent}{lines[-1]} {piece}") > LINE_MAX_CHARS:
                lines.append("   ")
            lines[-1] += f" {piece}"
    return textwrap.indent("\n".join([*lines, "-- end generated"]), indent)


def _field_sets() -> Iterator[str]:
    sets = {
        "all": set(FIELDS),
        "personal": fields_with(Trait.PERSONAL),
        "excludes": fields_with(Trait.EXCLUDES),
        "public": fields_with(Trait.PUBLIC),
        "not_waiting": fields_with(Trait.NOT_WAITING),
        "not_in_rules": set(REFUSED_FIELDS),
        "not_in_holds": {name for name, field in FIELDS.items() if not field.can_hold},
        "not_in_exclusions": set(NOT_IN_EXCLUSIONS),
        "labels": {name for name, field in FIELDS.items() if set(field.columns) <= _LABELS}
        - {"exclude"},
        "ties": set(TIES),
    }
    for name, fields in sets.items():
        yield f"WHEN {_literal(name)} THEN ARRAY[{', '.join(map(_literal, sorted(fields)))}]"


def _columns() -> Iterator[str]:
    yield ", ".join(
        f"{name} {field.rule_type}" for name, field in FIELDS.items() if field.rule_type
    )


def _field_conditions(without: Container[str] = ()) -> Iterator[str]:
    for name, field in FIELDS.items():
        if field.rule_type and Trait.OWN_MATCH not in field.traits and name not in without:
            template = field.rule_sql or field.sql
            condition = template.replace("$value", f"f.{name}").replace("%%", "%")
            yield f"AND (f.{name} IS NULL OR {condition})"


def _conditions() -> Iterator[str]:
    yield from _field_conditions()
    for name, action in DEFINITIONS.items():
        for applied in batch.skipped_by_rules(action.spec):
            named = f"r.filter ?| {_literal(TIES[applied.tie].named_by)}"
            named += f" OR f.ties @> {_literal([applied.tie])}"
            yield f"AND (r.action <> {_literal(name)} OR {applied.when} IS NOT TRUE OR {named})"


def _own_keys() -> Iterator[str]:
    of_ties = (key for name, tie in TIES.items() if name != "labelled" for key in tie.keys)
    yield ", ".join(map(_literal, sorted([*of_ties, *HARMLESS_KEYS])))


def _job_parameters() -> Iterator[str]:
    yield ", ".join(f"p_{name} {type_}" for name, type_ in COLUMNS.items())


def _job_columns() -> Iterator[str]:
    key = "(awa.stored_keys(p_id)).concurrency_key"  # looked up only if a condition reads it
    yield ", ".join([*(f"p_{name} AS {name}" for name in COLUMNS), key])


def _ties() -> Iterator[str]:
    for name, tie in TIES.items():
        yield f"WHEN {_literal(name)} THEN {tie.sql}"


def _literal(value: object) -> str:
    """Return a value as SQL. The items of a list must be plain names."""
    match value:
        case bool():
            return "true" if value else "false"
        case int() | float():
            return str(value)
        case str():
            return "'" + value.replace("'", "''") + "'"
        case list() | tuple():
            return _literal("{" + ",".join(value) + "}") + "::text[]"
    raise TypeError(f"{value!r} has no SQL literal")


def _actions() -> Iterator[str]:
    actions = sorted(DEFINITIONS.values(), key=lambda definition: definition.rank)
    for action in actions:
        spec = action.spec
        row = (
            spec.name,
            action.rank,
            not issubclass(spec, Holding),
            issubclass(spec, Admitting),
            action.is_watched,
            action.fields,
            action.needs,
            action.example,
            [name for name, field in spec.model_fields.items() if field.is_required()],
            not spec.undo_moves_jobs,
        )
        yield f"({', '.join(map(_literal, row))}){'' if action is actions[-1] else ','}"


def _numbers() -> Iterator[str]:
    for action in DEFINITIONS.values():
        for name, schema in action.spec.model_json_schema()["properties"].items():
            value = schema.get("anyOf", [schema])[0]
            if value.keys() >= {"minimum", "maximum"}:
                bounds = map(
                    _literal, (value["minimum"], value["maximum"], value["type"] == "integer")
                )
                check = f"awa.is_number(p_value, {', '.join(bounds)})"
                yield f"WHEN p_field = {_literal(name)} THEN {check}"


def _changes() -> Iterator[str]:
    for name, action in DEFINITIONS.items():
        if action.change:
            call = action.change.replace("$jobs", "p_ids, p_lanes, p_seqs, p_slots")
            call = call.replace("$spec", "p_spec")
            yield f"WHEN {_literal(name)} THEN RETURN QUERY SELECT * FROM {call};"


def _done() -> Iterator[str]:
    for name, action in DEFINITIONS.items():
        if action.is_done:
            is_done = action.is_done.replace("$spec", "r.spec")
            yield f"WHEN {_literal(name)} THEN ({is_done}) IS TRUE"


_PARTS: Final[dict[str, Callable[[], Iterator[str]]]] = {
    "field_sets": _field_sets,
    "columns": _columns,
    "conditions": _conditions,
    "exclusions": lambda: _field_conditions(without=NOT_IN_EXCLUSIONS),
    "actions": _actions,
    "numbers": _numbers,
    "changes": _changes,
    "done": _done,
    "awa_keys": _own_keys,
    "job_parameters": _job_parameters,
    "job_columns": _job_columns,
    "ties": _ties,
}
