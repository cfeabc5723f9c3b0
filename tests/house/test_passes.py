"""Which tests run in which pass."""

import re
from types import SimpleNamespace

import pytest

from tests.fixtures import passes
from tests.house.walk import files, name_of


def test_server_pass_reaches_all_sql_several_times():
    reached = {f"common{n}": ["a"] for n in range(9)} | {"wide": ["a", "b"], "rare": ["c"]}
    assert passes.for_server(reached) == {"wide", "rare", "common0", "common1"}


def test_storage_pass_covers_each_file_that_calls_the_storage():
    reached = {
        "one.py::claims": ["claim_lane", "a"],
        "one.py::claims_alike": ["claim_lane", "a"],
        "one.py::claims_otherwise": ["claim_lane", "b"],
        "one.py::pauses": ["c"],
        "two.py::claims": ["claim_lane", "a"],
    }
    chosen = passes.for_storage(reached)
    assert reached.keys() - chosen == {"one.py::claims_alike", "one.py::pauses"}


def test_each_pattern_of_the_python_pass_has_a_file():
    names = [name_of(path) for path in files("test_*.py")]
    assert [one for one in passes.OF_PYTHON if not any(map(re.compile(one).match, names))] == []


@pytest.mark.parametrize(("size", "long"), [(1, "12345"), (2, "1245"), (6, ""), (9, "")])
def test_sample_leaves_evenly_spaced_cases_in_any_order(size, long):
    marker = pytest.mark.sample(size).mark
    cases = [
        SimpleNamespace(nodeid=f"t[{n}]", get_closest_marker=lambda _: marker) for n in "351204"
    ]
    assert [case.nodeid for case in passes.beyond_samples(cases)] == [f"t[{n}]" for n in long]


@pytest.mark.parametrize("slow", [0, 1, 5, 11])
def test_order_keeps_every_test_and_starts_with_slow_ones(slow):
    class Item(int):
        def get_closest_marker(self, name):
            return self >= 11 - slow

    ordered = passes.slow_ones_first([Item(n) for n in range(11)], 4)
    assert sorted(ordered) == list(range(11))
    assert ordered[0] == (11 - slow if slow else 0)
