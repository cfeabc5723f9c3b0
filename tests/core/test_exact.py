"""JSON is stored without changes. Values that JSON can't represent are rejected."""

from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from typing import Any

import orjson
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from pydantic import BaseModel, ConfigDict

from awa.core import json
from awa.core.arguments.payload import decoder, encode, encode_all
from awa.core.errors import ValidationError
from awa.core.options import check_options
from awa.core.tasks.prepare import prepare, prepare_alike

NAN, INF = float("nan"), float("inf")


@dataclass
class Measured:
    at: list[float]
    note: str | None = None


class Weighed(BaseModel):
    kilos: float
    note: str | None = None


class InfAsText(BaseModel):
    model_config = ConfigDict(ser_json_inf_nan="strings")
    kilos: float
    note: str | None = None


class InfAsConstant(BaseModel):
    model_config = ConfigDict(ser_json_inf_nan="constants")
    kilos: float


@pytest.mark.parametrize(
    ("args", "place"),
    [
        ({"a": NAN}, "a is nan"),
        ({"a": [1, {"b": None, "c": INF}]}, r"a\[1\].c is inf"),
        ({"a": (1.5, -INF)}, r"a\[1\] is -inf"),
        ({"a": Measured([0.5, NAN])}, r"a.at\[1\] is nan"),
        ({"a": Weighed(kilos=NAN)}, "a.kilos is nan"),
        (Measured([NAN]), r"at\[0\] is nan"),
        (Weighed(kilos=INF), "kilos is inf"),
        (InfAsConstant(kilos=INF), "kilos is inf"),
    ],
)
def test_infinite_and_nan_values_are_rejected_with_their_position(args: Any, place: str) -> None:
    with pytest.raises(ValidationError, match=place) as refused:
        encode(args)
    assert refused.value.fields[0].field == "args"
    options = check_options({"kind": "k"})
    assert prepare_alike([args] * 3, options) is None
    with pytest.raises(ValidationError, match=place):
        prepare(args, options)


def test_infinite_and_nan_values_are_rejected_in_metadata() -> None:
    with pytest.raises(ValidationError, match="rate is nan") as refused:
        check_options({"metadata": {"rate": NAN, "none": None}})
    assert refused.value.fields[0].field == "metadata"


def test_models_can_serialize_infinite_values_as_text() -> None:
    assert encode(InfAsText(kilos=INF)) == b'{"kilos":"Infinity","note":null}'


def test_null_values_are_accepted() -> None:
    args = {"a": None, "b": [1.5, None, "nan", {"c": True}], "d": Measured([0.5])}
    assert orjson.loads(encode(args))["b"] == [1.5, None, "nan", {"c": True}]


@pytest.mark.parametrize("number", [2**63, 2**64, -(2**63) - 1, 10**40])
def test_integers_remain_integers(number: int) -> None:
    text = f'{{"n": {number}}}'
    for read in (json.loads, decoder(dict)):
        assert read(text)["n"] == number
        assert read(text.encode())["n"] == number


@pytest.mark.parametrize("number", [2**64, -(2**63) - 1])
def test_too_large_integers_are_rejected(number: int) -> None:
    with pytest.raises(ValidationError, match="64-bit"):
        encode({"n": number})


@pytest.mark.parametrize("text", ["NaN", "[Infinity]", "[1", '{"a": }', ""])
def test_values_that_are_not_json_are_rejected(text: str) -> None:
    with pytest.raises(orjson.JSONDecodeError):
        json.loads(text)


def test_nesting_depth_is_limited() -> None:
    deep = "[" * 400 + "]" * 400
    assert json.loads(deep) == orjson.loads(deep)
    with pytest.raises(ValueError, match="depth"):
        json.loads("[" * 2_000 + "]" * 2_000)


JSON = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**64 - 1)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
)


@settings(max_examples=50)
@given(st.dictionaries(st.text(), JSON, max_size=5))
def test_any_json_value_is_the_same_after_storage(args: dict[str, Any]) -> None:
    (text,) = encode_all(dict, [args]).texts
    assert json.loads(text) == args
    assert text == encode(args)


@pytest.mark.parametrize("value", [Decimal("1.5"), timedelta(seconds=3), date(2026, 6, 1)])
def test_output_has_unknown_types_as_text_beside_a_long_integer(value) -> None:
    assert json.loads(json.to_text([value, 2**70])) == [str(value), 2**70]
