"""`client.bulk`: a method for each operation kind, derived from the kind's fields."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from awa.core import lazy
from awa.core.errors import ValidationError

if TYPE_CHECKING:
    from awa.batch import kinds
else:
    kinds = lazy.module("awa.batch.kinds")

R = TypeVar("R")


class Shorthands(Generic[R]):
    """Submits an operation by name: `client.bulk.retry(filter, spread_seconds=600)`.

    Keywords that the kind defines form its spec. The others are options of the submission.
    """

    def __init__(self, submit: Callable[..., R]) -> None:
        self._submit = submit

    def __getattr__(self, op_kind: str) -> Callable[..., R]:
        try:
            fields = kinds.get(op_kind).spec_fields()
        except ValidationError as problem:
            raise AttributeError(str(problem)) from None

        def submit(filter: Any = None, **options: Any) -> R:
            spec = {name: options.pop(name) for name in fields if name in options}
            return self._submit(op_kind, spec, filter, **options)

        return submit

    def __dir__(self) -> list[str]:
        return list(kinds.KINDS)
