"""The commands of `awa`, for checking those in the documentation."""

from collections.abc import Iterator, Sequence
from typing import Any

import typer

from awa.apps.commands.main import app


def commands() -> Iterator[tuple[str, Any]]:
    """Yield all commands with their full names."""
    yield from _below("awa", typer.main.get_command(app))


def _below(path: str, command: Any) -> Iterator[tuple[str, Any]]:
    inner = getattr(command, "commands", None)
    if inner is None:
        yield path, command
        return
    for name, found in inner.items():
        yield from _below(f"{path} {name}", found)


def check_command(words: Sequence[str]) -> None:
    """Check that this `awa` command and its options exist."""
    known = dict(commands())
    root = typer.main.get_command(app)
    anywhere = {option for parameter in root.params for option in parameter.opts}
    plain = [word for word in words if word not in anywhere - {"--help"}]
    if plain[:2] == ["awa", "help"]:
        topic = " ".join(["awa", *plain[2:]])
        assert any(f"{path} ".startswith(f"{topic} ") for path in known), (
            f"no such command: {topic}"
        )
        return
    path = max((p for p in known if plain[: len(p.split())] == p.split()), key=len, default=None)
    assert path, f"no such command: {' '.join(words)}"
    options = {o for p in known[path].params for o in (*p.opts, *p.secondary_opts)}
    given = {word.partition("=")[0] for word in plain if word.startswith("-")}
    assert given - options - {"--help", "-"} == set(), words
