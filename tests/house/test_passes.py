"""Which tests run in which pass."""

import re
from functools import cache
from types import SimpleNamespace

import pytest

from tests.fixtures import passes
from tests.house.walk import files, name_of
from tests.selection import choose


def test_statements_differ_by_their_parts_but_not_by_their_values():
    def checksum(part, value):
        return passes.checksum_of(f"/* awa:a/b */ SELECT /* awa:a/{part} */ {value}".encode())

    assert checksum("one", 1) == checksum("one", 2) != checksum("two", 1)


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


def test_selection_names_tests_of_measured_files_and_takes_new_files_whole(tmp_path, monkeypatch):
    monkeypatch.setattr(passes, "SELECTION", tmp_path / "chosen.txt")
    monkeypatch.setattr(passes, "read_selection", cache(passes.read_selection.__wrapped__))
    chosen = ["tests/a.py::one[x::y # z]", "tests/a.py::renamed", "tests/removed.py::one"]
    left_out = ["tests/a.py::one[x]", "tests/b.py::one"]
    passes.write_selection(chosen + left_out, chosen)
    tests = [chosen[0], *left_out, "tests/a.py::new", "tests/new.py::one"]
    assert list(filter(passes.is_selected, tests)) == [chosen[0], "tests/new.py::one"]


def test_choice_prefers_cheap_tests_and_keeps_each_folder_and_required_tests():
    def measured(name, cost_s, reached, shared=()):
        return choose.Measured(f"{name}.py::test", cost_s, frozenset(shared), (frozenset(reached),))

    tests = [
        measured("jobs/required", 9, "a"),
        measured("jobs/expensive", 9, "abcd"),
        measured("jobs/in_a_browser", 0.1, "bcd", ["browser"]),
        measured("jobs/needless", 0.1, "b"),
        measured("jobs/wide", 1, "bcd"),
        measured("cron/cheap", 1, "a"),
        measured("cron/expensive", 2, "a"),
    ]
    selection = choose.Selection(tests, {"browser": 5})
    choose.choose(selection, tests, tests[:1])
    assert (selection.tests, selection.shares()) == ([tests[0], tests[4], tests[5]], [1.0])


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
