"""A worker finds the keys that its types would drop, and no others."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import InitVar, dataclass
from typing import Annotated, Any, Literal, TypedDict

import pydantic
import pytest
from pydantic import AliasChoices, AliasPath, BaseModel, Field
from pydantic.alias_generators import to_camel

from awa.core.arguments.payload import known_keys_of


class Plain(BaseModel):
    a: int = 0


@dataclass
class Data:
    a: int
    seed: InitVar[int] = 0


class Typed(TypedDict):
    a: int


class Strict(Plain, extra="forbid"): ...


class Open(Plain, extra="allow"): ...


class Camel(Plain, alias_generator=to_camel, populate_by_name=True):
    page_size: int = 0


class Aliased(Plain):
    b: int = Field(0, validation_alias=AliasChoices("old", AliasPath("deep", "b")))

    @pydantic.computed_field(alias="Twice")
    def twice(self) -> int:
        return 2 * self.a


class Reshaped(Plain):
    @pydantic.model_validator(mode="before")
    @classmethod
    def rename(cls, values):
        return {"a": values["new"]}


class Tree(Plain):
    children: list[Tree] = []


class Cat(Plain):
    kind: Literal["cat"]


class Dog(Plain):
    kind: Literal["dog"]
    new: int = 0


NEW = {"a": 1, "new": 1}
CAT = NEW | {"kind": "cat"}


@pytest.mark.parametrize(
    ("hint", "value", "unknown"),
    [
        *[(hint, NEW, "new") for hint in (Plain, Data, Typed, Strict, Camel, Plain | int | None)],
        *[(hint, NEW, None) for hint in (Open, Reshaped, dict, Any, dict[str, int], Plain | Dog)],
        (Annotated[Plain, pydantic.AfterValidator(lambda value: value)], NEW, "new"),
        (Annotated[Plain, pydantic.BeforeValidator(lambda value: value)], NEW, None),
        *[(kind[Plain], [{}, NEW], "1.new") for kind in (list, Sequence, Iterable)],
        (tuple[int, Plain], [1, NEW], "1.new"),
        (tuple[Plain, ...], [{}, NEW], "1.new"),
        *[(kind[str, Plain], {"key": NEW}, "key.new") for kind in (dict, Mapping)],
        (pydantic.RootModel[list[Plain]], [NEW], "0.new"),
        (Tree, {"children": [{"children": [NEW]}]}, "children.0.children.0.new"),
        (Dog | Cat, CAT, "new"),
        (Annotated[Dog | Cat, Field(discriminator="kind")], CAT, "new"),
        (Camel, {"pageSize": 1, "page_size": 1}, None),
        (Aliased, {"old": 1, "deep": {"b": 1}, "Twice": 0}, None),
        (Data, {"a": 1, "seed": 1}, None),
        (Plain, [NEW], None),
    ],
)
def test_unknown_keys_are_found_at_any_depth(hint, value, unknown):
    known = known_keys_of(pydantic.create_model("Holder", held=(hint, ...)))
    assert known.unknown({"held": value}, None) == ([f"held.{unknown}"] if unknown else [])


@pytest.mark.parametrize(
    "details", [7, {"parts": 7}, {"parts": {"children": {"parts": {"root": {"parts": 7}}}}}]
)
def test_malformed_details_are_ignored(details):
    assert known_keys_of(Tree).unknown({"children": [NEW]}, details) == ["children.0.new"]
