"""Which tests run on the canonical storage and on PostgreSQL 15."""

import pytest

from tests.fixtures import passes
from tests.house.walk import ROOT

DATABASE = {"pg_binaries"}


@pytest.mark.parametrize(
    ("folder", "fixtures", "markers", "first", "expected"),
    [
        ("a_new_feature", DATABASE, set(), True, {"storage", "server"}),
        ("a_new_feature", DATABASE, set(), False, {"storage"}),
        ("a_new_feature", DATABASE | {"new_api"}, set(), True, {"server"}),
        ("a_new_feature", DATABASE | {"chromium"}, set(), True, set()),
        ("a_new_feature", DATABASE, {"soak"}, True, set()),
        ("a_new_feature", set(), set(), True, set()),
        ("apps/maintenance", DATABASE, set(), True, {"storage", "server"}),
        ("contrib", DATABASE, set(), True, set()),
    ],
)
def test_folder_and_fixtures_decide(folder, fixtures, markers, first, expected):
    test = f"tests/{folder}/test_it.py::test_it"
    assert passes.passes_of(test, fixtures, markers, first=first) == expected


def test_names_in_the_rule_exist(request, server_url):
    assert set(request.fixturenames) >= DATABASE
    paths = (*passes.UPPER_LAYERS, *passes.ALSO["storage"], *passes.ALSO["server"])
    assert [path for path in paths if not (ROOT / path).exists()] == []


@pytest.mark.parametrize("slow", [0, 1, 5, 11])
def test_order_keeps_every_test_and_starts_with_slow_ones(slow):
    class Item(int):
        def get_closest_marker(self, name):
            return self >= 11 - slow

    ordered = passes.slow_ones_first([Item(n) for n in range(11)], 4)
    assert sorted(ordered) == list(range(11))
    assert ordered[0] == (11 - slow if slow else 0)
