"""`awa job edit-args`: change the arguments of a single job."""

import json
from typing import Annotated, Any

import typer

from awa import batch

Texts = list[str] | None
Set = Annotated[
    Texts,
    typer.Option("--set", metavar="PATH=VALUE", help="Such as bucket=new or retry.limit=3."),
]
Remove = Annotated[Texts, typer.Option("--remove", metavar="PATH", help="An argument to remove.")]
Rename = Annotated[
    Texts, typer.Option("--rename", metavar="OLD=NEW", help="An argument to rename.")
]


def read_edits(**options: Texts) -> dict[str, Any]:
    """Return the spec of the options, each of which may be repeated. Raises ValidationError."""
    return {
        field: batch.read_repeated(batch.KINDS["edit_args"], field, [_one(field, t) for t in texts])
        for field, texts in options.items()
        if texts
    }


def _one(field: str, text: str) -> str:
    """Quote a text value, so that a comma in it doesn't begin another pair."""
    path, equals, value = text.partition("=")
    if field != "set" or not equals or value.lstrip().startswith(('"', "{", "[")):
        return text
    return f"{path}={json.dumps(value)}" if "," in value or "\n" in value else text
