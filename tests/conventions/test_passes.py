"""Which tests run in which pass."""

from itertools import chain
from types import SimpleNamespace

import pytest

from tests.conventions.internals import uses_by_module
from tests.conventions.walk import files, name_of
from tests.fixtures import passes
from tests.selection import choose


@pytest.mark.parametrize(
    ("file", "own_markers", "fixtures", "markers"),
    [
        ("batch/test_new.py", "", "databases", "selected server storage"),
        ("batch/test_new.py", "", "", "selected"),
        ("batch/test_new.py", "slow", "databases", "selected"),
        ("batch/test_new.py", "", "databases chromium", "selected"),
        ("batch/test_new.py", "long", "databases", ""),
        ("batch/test_undo.py", "", "databases", "server storage"),
        ("contrib/test_new.py", "", "databases", "selected newest"),
        ("contrib/test_new.py", "long", "databases", "newest"),
        ("contrib/test_new.py", "soak", "databases", ""),
    ],
)
def test_folder_and_markers_choose_the_passes(file, own_markers, fixtures, markers):
    added = passes.markers_of_passes(
        f"tests/{file}::test_new", set(own_markers.split()), set(fixtures.split())
    )
    assert list(added) == markers.split()


def test_selection_names_tests_of_measured_files_and_takes_new_files_whole(tmp_path, monkeypatch):
    monkeypatch.setattr(passes, "SELECTION", tmp_path / "chosen.txt")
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


def test_each_path_of_a_pass_has_a_file():
    names = [name_of(path).removeprefix("tests/") for path in files("test_*.py")]
    paths = chain(passes.SQL_FOLDERS, *passes.TESTS_OF_INTERNALS.values())
    assert [path for path in paths if not any(name.startswith(path) for name in names)] == []


def test_newest_pass_covers_each_module_that_uses_internals():
    modules = [module for module, uses in uses_by_module().items() if uses]
    assert modules
    covered = tuple(passes.TESTS_OF_INTERNALS)
    assert [module for module in modules if not module.startswith(covered)] == []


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
