"""A command that Awa suggests to its user."""

import shlex
from dataclasses import dataclass
from typing import Self
from uuid import UUID


@dataclass(frozen=True, slots=True)
class Command:
    """The words that follow `awa`, each quoted for the shell.

    It has no prefix and no database, because only the output knows those. See `toolkit/hints.py`.
    """

    words: tuple[str, ...]

    @classmethod
    def of(cls, *arguments: str | int | UUID) -> Self:
        """Return the command with these arguments, which aren't quoted yet."""
        return cls(tuple(shlex.quote(str(argument)) for argument in arguments))

    def plus(self, *arguments: str | int | UUID) -> Self:
        """Return the command with more arguments."""
        return type(self)(self.words + self.of(*arguments).words)

    def plus_option(self, option: str, value: str) -> Self:
        """Return the command with `option=value`, so that the value may begin with a dash."""
        return type(self)((*self.words, f"{option}={shlex.quote(value)}"))

    def plus_name(self, name: str) -> Self:
        """Return the command with a last argument that may begin with a dash."""
        return self.plus("--", name) if name.startswith("-") else self.plus(name)

    def is_any_of(self, *names: str) -> bool:
        """Return whether the command begins with one of these names, such as "rule end"."""
        return any(self.words[: len(name)] == tuple(name) for name in map(str.split, names))

    def __str__(self) -> str:
        return " ".join(("awa", *self.words))
