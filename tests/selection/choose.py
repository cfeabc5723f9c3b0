"""Choose the tests of `make test` from a recording: `python -m tests.selection.choose`.

It begins with the required tests. Then it adds the test that reaches the most new code per second,
until the chosen tests reach SHARE of what all tests reach, by each of the MEASURES.
"""

import heapq
import re
import sys
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import chain
from pathlib import PurePosixPath

from tests.fixtures import passes
from tests.selection import recording
from tests.upgrades.releases import OLDER_COMMIT

SHARE = 0.98
MEASURES = ("lines", "lines in the tests' own process", "SQL functions")
# The cheapest test that matches each pattern is required, and so is one test of each folder.
REQUIRED = (
    rf"tests/upgrades/test_releases.py::test_filled_database.*{OLDER_COMMIT[:8]}",
    r"tests/concurrency/test_kill.py::test_no_job_is_lost",
    r"tests/toolkit/console/browser/test_pages.py::test_every_page_is_accessible",
)
# So are the project's rules that are cheap to check. They reach little, but often fail.
RULES = re.compile(r"tests/(conventions/|docs/test_(architecture|links|readme|\w*reference))")
RULE_MAX_S = 7.0
# While a test waits, other processes can use the core.
WAITING_WEIGHT = 0.05


@dataclass(frozen=True, eq=False)
class Measured:
    """A test with its cost, the fixtures that it shares, and what it reaches by each measure."""

    name: str
    cost_s: float
    shared: frozenset[str]
    reached: tuple[frozenset[str], ...]


class Selection:
    """The tests chosen so far."""

    def __init__(self, everything: Iterable[Measured], shared_costs_s: dict[str, float]) -> None:
        by_measure = zip(*(test.reached for test in everything), strict=True)
        self.totals = [len(frozenset().union(*reached)) for reached in by_measure]
        self.tests: list[Measured] = []
        self._seen: list[set[str]] = [set() for _ in self.totals]
        self._unpaid_s = dict(shared_costs_s)

    def shares(self) -> list[float]:
        return [len(seen) / total for seen, total in zip(self._seen, self.totals, strict=True)]

    def cost_s(self, test: Measured) -> float:
        return test.cost_s + sum(self._unpaid_s.get(fixture, 0) for fixture in test.shared)

    def add(self, test: Measured) -> None:
        self.tests.append(test)
        for fixture in test.shared:
            self._unpaid_s.pop(fixture, None)
        for seen, reached in zip(self._seen, test.reached, strict=True):
            seen.update(reached)

    def fill(self, candidates: list[Measured], share: float) -> None:
        """Add the best tests until each measure has this share, or no test adds anything."""
        # A test's value falls as others are chosen, so only the best one needs to be judged again.
        best = [(-float("inf"), number) for number in range(len(candidates))]
        while best:
            _, number = heapq.heappop(best)
            test, unpaid = candidates[number], len(self._unpaid_s)
            if not (value := self._gain(test, share) / self.cost_s(test)):
                continue
            if best and value < -best[0][0]:
                heapq.heappush(best, (-value, number))
                continue
            self.add(test)
            if len(self._unpaid_s) < unpaid:  # other tests have become cheaper
                best = sorted((-float("inf"), number) for _, number in best)

    def drop_needless(self, candidates: list[Measured]) -> None:
        """Remove those of these tests whose code others reach too, the most expensive first."""
        by_measure = zip(*(test.reached for test in self.tests), strict=True)
        counts = [Counter(chain(*reached)) for reached in by_measure]
        for test in sorted(candidates, key=lambda test: -test.cost_s):
            measures = list(zip(counts, test.reached, strict=True))
            if all(seen[code] > 1 for seen, reached in measures for code in reached):
                self.tests.remove(test)
                for seen, reached in measures:
                    seen.subtract(reached)

    def _gain(self, test: Measured, share: float) -> float:
        return sum(
            len(reached - seen) / total
            for reached, seen, total in zip(test.reached, self._seen, self.totals, strict=True)
            if len(seen) < share * total
        )


def choose(selection: Selection, candidates: list[Measured], required: list[Measured]) -> None:
    for test in required:
        selection.add(test)
    selection.fill(candidates, SHARE)
    selection.drop_needless(selection.tests[len(required) :])
    for folder in sorted(set(map(_folder_of, candidates)) - set(map(_folder_of, selection.tests))):
        inside = [test for test in candidates if _folder_of(test) == folder]
        selection.add(min(inside, key=selection.cost_s))


def main() -> None:
    results = dict(sorted(recording.read_results().items()))
    imported = frozenset(results.pop(recording.COLLECTION)["own_lines"])
    everything = [_measured(result, imported) for result in results.values()]
    candidates = [
        test
        for test in everything
        if results[test.name]["outcome"] != "skipped"
        and "long" not in results[test.name]["markers"]
    ]
    shared_costs_s = {
        fixture: _cost_s(*cost)
        for result in results.values()
        for fixture, cost in result["shared_costs"].items()
    }
    selection = Selection(everything, shared_costs_s)
    choose(selection, candidates, _required(candidates))
    passes.write_selection(results, [test.name for test in selection.tests])

    cpu_s = sum(results[test.name]["cpu_s"] for test in selection.tests)
    print(f"Chose {len(selection.tests)} of {len(results)} tests, with {cpu_s:.0f} s of CPU time.")
    for measure, share, total in zip(MEASURES, selection.shares(), selection.totals, strict=True):
        print(f"They reach {share:.1%} of {total} {measure}.")


def _measured(result: dict, imported: frozenset[str]) -> Measured:
    """Leave out the lines that run during imports, because they need no test."""
    own_lines = frozenset(map(sys.intern, result["own_lines"])) - imported
    lines = own_lines | frozenset(map(sys.intern, result["program_lines"])) - imported
    return Measured(
        result["test"],
        _cost_s(result["cpu_s"], result["wall_s"]),
        frozenset(result["shared"]),
        (lines, own_lines, frozenset(result["functions"])),
    )


def _required(candidates: list[Measured]) -> list[Measured]:
    required = [test for test in candidates if RULES.match(test.name) and test.cost_s < RULE_MAX_S]
    for pattern in REQUIRED:
        if not (matching := [test for test in candidates if re.match(pattern, test.name)]):
            sys.exit(f"No recorded test matches {pattern}.")
        required.append(min(matching, key=lambda test: test.cost_s))
    return required


def _cost_s(cpu_s: float, wall_s: float) -> float:
    return max(cpu_s, 0.001) + WAITING_WEIGHT * max(wall_s, 0)


def _folder_of(test: Measured) -> PurePosixPath:
    return PurePosixPath(test.name.partition("::")[0]).parent


if __name__ == "__main__":
    main()
