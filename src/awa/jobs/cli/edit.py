"""`awa job edit-args`: change the arguments of a single job."""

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
        field: batch.read_repeated(batch.KINDS["edit_args"], field, texts)
        for field, texts in options.items()
        if texts
    }
