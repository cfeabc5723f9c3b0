"""Write an operation as the `awa bulk` command that submits it."""

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from awa.batch.cli.bulk_options import options_of_kind, read_spec
from awa.batch.kinds import KINDS, Kind
from awa.core.errors import ValidationError
from awa.core.query.searching.filter_arguments import search_words

# The kinds for dead letters are spelled as options of the kinds that skip them.
_FOR_OTHERS: Final = {kind.for_dead_letters: name for name, kind in KINDS.items()}
KINDS_WITH_COMMAND: Final = [kind for name, kind in KINDS.items() if name not in _FOR_OTHERS]


def command_name(op_kind: str) -> str:
    """Return the name of a kind's command."""
    return KINDS[op_kind].command_name or op_kind.replace("_", "-")


def bulk_words(
    op_kind: str,
    selection: Mapping[str, Any] | str,
    spec: Mapping[str, Any],
    reason: str | None = None,
) -> list[str]:
    """Return the words after `awa` for a filter (or `@file`) and a spec.

    A plan token needs exactly the same filter and spec, so JSON is used for what a search or the
    options can't express. `reason` is the `--reason` that the caller adds.
    """
    words = ["bulk", command_name(_FOR_OTHERS.get(op_kind, op_kind)), *search_words(selection)]
    if op_kind in _FOR_OTHERS:
        words += ["--dead-letters", "only"]
    return words + _changing(KINDS[op_kind], spec, reason)


def _changing(kind: type[Kind], spec: Mapping[str, Any], reason: str | None) -> list[str]:
    options = [option for option in options_of_kind(kind) if option.field in spec]
    with suppress(ValidationError):
        option_values = {option.key: option.write(spec[option.field]) for option in options}
        if kind.parse(read_spec(kind, option_values, reason)).to_json() == spec:
            return [word for option in options for word in option.words(option_values[option.key])]
    return ["--spec", _json(spec)]


def _json(value: Mapping[str, Any]) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
