"""Find the traits that failed attempts have more often than comparable successful ones.

An attempt is only compared with attempts of its own kind, queue and database, so that a tenant
isn't blamed for using a kind that fails for everybody. The test is Fisher's exact test over these
strata, with Bonferroni's correction. docs/internals/monitoring.md#causes-of-failures has the
reasons.

A set of attempts is an integer with one bit for each of them.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from math import ceil, exp, inf, lgamma, log, nextafter, sqrt
from typing import Final, NamedTuple

# The greatest probability that pure noise gives a finding.
FALSE_FINDING_RATE: Final = 0.001
FAILURES_MIN_COUNT: Final = 3
# A finding covers this share of the failures, and multiplies the odds of failing by this ratio.
FAILURES_MIN_SHARE: Final = 0.1
ODDS_MIN_RATIO: Final = 3.0
# A further trait of a finding must keep this share of its failures.
KEPT_MIN_SHARE: Final = 0.9
FINDINGS_MAX_COUNT: Final = 5
TRAITS_MAX_COUNT: Final = 3
TESTED_MAX_TRAITS: Final = 10
# Attempts are reported in batches, so those that end this soon after a failure ran beside it.
SAME_TIME_S: Final = 60.0
# The greatest p-value with which the attempts of the same time confirm a finding.
CONFIRMING_MAX_P: Final = 0.05

# If several traits fit equally well, this order decides which one is reported.
_SORTS: Final = ("context", "tags", "arg", "release", "kind", "queue")
PLACES: Final = ("kind", "queue")
_CHERNOFF_EXPONENTS: Final = (0.25, 0.5, 0.75, 1, 1.5, 2, 3, 5, 10, 30)


class Trait(NamedTuple):
    """A value of a job, with `by` as in `count_jobs`."""

    by: str
    value: str | bool

    @property
    def sort(self) -> str:
        """The first word of `by`."""
        return self.by.partition(":")[0]


@dataclass(frozen=True, slots=True)
class Attempt:
    """The first failed attempt of a job in the period, or its successful one."""

    has_failed: bool
    at_s: float
    kind: str
    queue: str
    traits: Iterable[Trait] = ()
    """Its scope, its tags, its release and its arguments."""
    duration_s: float = 0.0
    database: str = ""
    has_args: bool = True
    is_alike: bool = True
    """True if it was drawn from the kinds and queues that have failures."""
    is_any: bool = True
    """True if it was drawn from all kinds and queues."""
    has_runtime: bool = True
    """False if it isn't known which worker ran it, and so which release."""
    job_state: str = ""
    job_attempts: int = 1
    last_release: str | None = None
    """The release that ran the job's last attempt, which may be after the period."""
    also_failed_on: Sequence[str | None] = ()
    """The other releases on which the job has failed with the same cause."""

    @property
    def release(self) -> str | None:
        """The release that ran the attempt."""
        return next((str(trait.value) for trait in self.traits if trait.by == "release"), None)

    def has_all(self, traits: Iterable[Trait]) -> bool:
        """Return whether the attempt has all of these traits."""
        return {*self.traits, Trait("kind", self.kind), Trait("queue", self.queue)} >= set(traits)


@dataclass(frozen=True, slots=True)
class Contrast:
    """Traits that stand out together. Other jobs have succeeded at the same time."""

    traits: tuple[Trait, ...]
    failure_share: float
    success_share: float
    """Weighted by the failures of each stratum."""
    success_counts: tuple[int, int]
    """Without weights: the successes with these traits, and all successes."""
    p_value: float
    release: str | None
    """The release among the traits, if the same jobs succeeded on another at the same time."""
    tested_shares: tuple[float, float] | None
    """The two shares among the tested attempts, if those among all attempts hide the difference."""
    own_failures: Sequence[Attempt]
    """The failures with these traits that no earlier finding explains."""


class _Table(NamedTuple):
    """The attempts of one stratum, by outcome and by whether they have a trait.

    Formulas call the four counts a, b, c and d, as is usual for a contingency table.
    """

    failed_with: int
    failed_without: int
    succeeded_with: int
    succeeded_without: int


def contrasts(attempts: Iterable[Attempt]) -> list[Contrast]:
    """Return what stands out. Each finding is about attempts that earlier ones don't explain."""
    sample = _Sample(sorted(attempts, key=lambda attempt: attempt.at_s))
    findings: list[Contrast] = []
    unexplained = sample.everything
    # Kinds and queues come last, for the failures that no other trait explains.
    for are_places in (False, True):
        candidates = [
            trait
            for trait in sample.having
            if (trait.sort in PLACES) is are_places
            # A release that ran alone would cover the failures that other traits explain.
            and (trait.by != "release" or sample.fails_alone([trait], unexplained))
        ]
        suspects: list[tuple[list[Trait], float, int]] = []
        others = unexplained
        while len(findings) + len(suspects) < FINDINGS_MAX_COUNT:
            first = sample.strongest(candidates, others, sample.failures_min)
            if first is None:
                break
            trait, p_value = first
            traits = sample.refined(trait, others)
            suspects.append((traits, p_value, others))
            others &= ~sample.with_all(traits)
        # No suspect is compared with another, so two tenants that fail together are both found.
        for traits, p_value, among in suspects:
            tested = [trait for trait in traits if (trait.sort in PLACES) is are_places]
            if sample.fails_alone(tested or traits, others | sample.with_all(traits) & among):
                findings.append(sample.described(traits, p_value, among))
                unexplained &= ~sample.with_all(traits)
    return sorted(findings, key=_rank)


def have_recovered(failures: Iterable[Attempt]) -> bool:
    """Return whether the jobs of these failures have completed, apart from cancelled ones."""
    return {failure.job_state for failure in failures} - {"cancelled"} == {"completed"}


def _has_place(traits: Iterable[Trait]) -> bool:
    return any(trait.sort in PLACES for trait in traits)


def _rank(finding: Contrast) -> tuple[bool, bool, float]:
    is_indirect = finding.tested_shares is not None
    return have_recovered(finding.own_failures), is_indirect, -finding.failure_share


class _Sample:
    """The attempts as sets of bits: `everything`, the `failed`, and those `having` each trait."""

    def __init__(self, attempts: Sequence[Attempt]) -> None:
        self._attempts = attempts
        self.everything = (1 << len(attempts)) - 1
        self.failed = _bits(i for i, attempt in enumerate(attempts) if attempt.has_failed)
        self.failures_min = max(
            FAILURES_MIN_COUNT, ceil(FAILURES_MIN_SHARE * self.failed.bit_count())
        )
        self._with_args = _bits(i for i, attempt in enumerate(attempts) if attempt.has_args)
        positions: dict[Trait, set[int]] = defaultdict(set)
        for i, attempt in enumerate(attempts):
            for trait in (
                *attempt.traits,
                Trait("kind", attempt.kind),
                Trait("queue", attempt.queue),
            ):
                positions[trait].add(i)
        # Chosen without looking at the outcomes, or the correction would be too small.
        self.having = {
            trait: _bits(indexes)
            for trait, indexes in positions.items()
            if len(indexes) >= FAILURES_MIN_COUNT
        }
        tested = sum(bits.bit_count() >= self.failures_min for bits in self.having.values())
        self._tests = max(1, tested)
        self._alike = _strata((a.database, a.kind, a.queue) if a.is_alike else () for a in attempts)
        self._any = _strata((a.database,) if a.is_any else () for a in attempts)

    def with_all(self, traits: Iterable[Trait]) -> int:
        """Return the attempts that have all of these traits."""
        attempts = self.everything
        for trait in traits:
            attempts &= self.having[trait]
        return attempts

    def strongest(
        self, candidates: Iterable[Trait], among: int, failures_min: float
    ) -> tuple[Trait, float] | None:
        """Return the trait that stands out most among some attempts, and its corrected p-value."""
        scored = []
        for trait in candidates:
            if (self.having[trait] & self.failed & among).bit_count() < failures_min:
                continue
            compared = self._release_evidence(trait, among) if trait.by == "release" else among
            tables = self._tables([trait], compared)
            if _multiplies_odds(tables):
                order = (-round(_z_score(tables), 6), _SORTS.index(trait.sort), repr(trait))
                scored.append((order, trait, tables))
        for _, trait, tables in sorted(scored)[:TESTED_MAX_TRAITS]:
            p_value = _p_value(tables) * self._tests
            if p_value <= FALSE_FINDING_RATE:
                return trait, p_value
        return None

    def refined(self, first: Trait, among: int) -> list[Trait]:
        """Add the traits that stand out among the attempts that have the earlier ones."""
        traits = [first]
        failures = (self.with_all(traits) & self.failed & among).bit_count()
        failures_min = max(self.failures_min, KEPT_MIN_SHARE * failures)
        while len(traits) < TRAITS_MAX_COUNT:
            among &= self.with_all(traits)
            more = self.strongest(self.having, among, failures_min)
            if more is None:
                break
            next_trait, _ = more
            # A release says when the jobs began to fail, even if no other release ran beside it.
            if next_trait.by != "release" and not self.fails_alone([next_trait], among):
                break
            traits.append(next_trait)
        for trait in list(traits):  # drop a trait that others imply, such as a tenant's region
            others = [other for other in traits if other != trait]
            if others and self.with_all(others) == self.with_all(traits):
                traits = others
        return sorted(traits, key=lambda trait: _SORTS.index(trait.sort))

    def described(self, traits: list[Trait], p_value: float, among: int) -> Contrast:
        """Return a finding. The successes of a stratum weigh as much as its failures."""
        failures = self.failed & self._known(traits)
        weighted = weights = 0.0
        for table in self._tables(traits, self.everything):
            weight = table.failed_with + table.failed_without
            successes = table.succeeded_with + table.succeeded_without
            weighted += weight * table.succeeded_with / successes
            weights += weight
        found = failures & self.with_all(traits)
        of_failures = found.bit_count() / failures.bit_count()
        of_successes = weighted / weights if weights else 0.0
        is_evident = of_failures * (1 - of_successes) > (
            ODDS_MIN_RATIO * of_successes * (1 - of_failures)
        )
        release = [trait for trait in traits if trait.by == "release"]
        same_work = among & self.with_all(set(traits) - set(release))
        return Contrast(
            tuple(traits),
            of_failures,
            of_successes,
            self._success_counts(traits),
            p_value,
            str(release[0].value) if release and self.fails_alone(release, same_work) else None,
            None if is_evident else self._tested_shares(traits, among),
            [attempt for _, attempt in self._members(found & among)],
        )

    def fails_alone(self, traits: list[Trait], among: int) -> bool:
        """Return whether other attempts succeeded while those with these traits failed.

        The middle half of the failures comes first, because it leaves out stray failures and the
        successes at both ends of an outage. The time is widened while too few others ran.
        """
        own = self.with_all(traits) & among
        failures = [attempt for _, attempt in self._members(own & self.failed)]
        if not failures:
            return False
        quartiles = [failures[n * (len(failures) - 1) // 4] for n in range(5)]
        first, early, middle, late, last = (failure.at_s for failure in quartiles)
        strata = self._any if _has_place(traits) else self._alike
        among &= sum(stratum for stratum in strata if stratum & own & self.failed)
        first = min(first, middle - quartiles[2].duration_s)
        # If others failed just before, the outage began with them.
        succeeded = (attempt.at_s for _, attempt in self._members(among & ~self.failed))
        first = nextafter(max((at for at in succeeded if at < first), default=-inf), inf)
        spans = [(early, late), (first, last)]
        successes = (attempt for _, attempt in self._members(own & ~self.failed))
        if not any(success.at_s > last and success.job_attempts == 1 for success in successes):
            spans.append((first, last + SAME_TIME_S))
        halves = [(early, middle), (middle, late)]  # the middle can lie between two outages
        for start, end in (*halves, *spans):
            during = _bits(i for i, attempt in self._members(among) if start <= attempt.at_s <= end)
            tables = self._tables(traits, during)
            if not _multiplies_odds(tables):
                if (during & self.failed & ~own).bit_count() >= FAILURES_MIN_COUNT:
                    return False
            elif (start, end) in spans and _p_value(tables) <= CONFIRMING_MAX_P:
                return True
        return False

    def _success_counts(self, traits: list[Trait]) -> tuple[int, int]:
        """Return how many successes have these traits, and how many were examined for them."""
        successes = self._known(traits) & ~self.failed
        if _has_place(traits):  # the other successes were drawn because of their kind and queue
            successes &= _bits(i for i, attempt in enumerate(self._attempts) if attempt.is_any)
        return (successes & self.with_all(traits)).bit_count(), successes.bit_count()

    def _tested_shares(self, traits: list[Trait], among: int) -> tuple[float, float] | None:
        """Return the shares of the tested failures and successes that have these traits.

        With Cochran's weights for the strata, they differ in the direction that the test found.
        """
        for trait in traits:
            if trait.by == "release":
                among = self._release_evidence(trait, among)
        of_failures = of_successes = weights = 0.0
        for a, b, c, d in self._tables(traits, among):
            weight = (a + b) * (c + d) / (a + b + c + d)
            of_failures += weight * (a / (a + b))
            of_successes += weight * (c / (c + d))
            weights += weight
        return (of_failures / weights, of_successes / weights) if weights else None

    def _release_evidence(self, release: Trait, among: int) -> int:
        """Return the attempts that can show whether a release causes its failures.

        A job counts once, so a release on which the same jobs fail as well would look healthy.
        Successes on unknown workers are left out too, because they may be the release's own.
        """
        failures = [one for _, one in self._members(self.having[release] & among & self.failed)]
        elsewhere = Counter(other for failure in failures for other in failure.also_failed_on)
        no_better = {other for other, jobs in elsewhere.items() if 2 * jobs > len(failures)}
        return _bits(
            i
            for i, attempt in self._members(among)
            if attempt.release not in no_better and (attempt.has_runtime or attempt.has_failed)
        )

    def _members(self, attempts: int) -> Iterator[tuple[int, Attempt]]:
        """Yield the attempts of a set with their positions, the oldest first."""
        return ((i, attempt) for i, attempt in enumerate(self._attempts) if attempts >> i & 1)

    def _known(self, traits: Iterable[Trait]) -> int:
        """Return the attempts of which it is known whether they have these traits."""
        return self._with_args if any(trait.sort == "arg" for trait in traits) else self.everything

    def _tables(self, traits: list[Trait], among: int) -> list[_Table]:
        """Return the tables of the strata that have both failures and successes."""
        having = self.with_all(traits)
        among = among & self._known(traits)
        tables = []
        for stratum in self._any if _has_place(traits) else self._alike:
            failed = stratum & among & self.failed
            succeeded = stratum & among & ~self.failed
            if failed and succeeded:
                parts = (failed & having, failed & ~having, succeeded & having, succeeded & ~having)
                tables.append(_Table(*(part.bit_count() for part in parts)))
        return tables


def _bits(positions: Iterable[int]) -> int:
    return sum(1 << position for position in positions)


def _strata(keys: Iterable[tuple[str, ...]]) -> list[int]:
    """Group attempts by their keys. An attempt whose key is empty is left out."""
    strata: dict[tuple[str, ...], int] = defaultdict(int)
    for i, key in enumerate(keys):
        if key:
            strata[key] |= 1 << i
    return list(strata.values())


def _multiplies_odds(tables: Sequence[_Table]) -> bool:
    """Return whether the Mantel-Haenszel odds ratio is above `ODDS_MIN_RATIO`."""
    concordant = sum(a * d / (a + b + c + d) for a, b, c, d in tables)
    discordant = sum(b * c / (a + b + c + d) for a, b, c, d in tables)
    return concordant > ODDS_MIN_RATIO * discordant


def _z_score(tables: Sequence[_Table]) -> float:
    """Return the Cochran-Mantel-Haenszel statistic. It is too rough to test small samples."""
    excess = variance = 0.0
    for a, b, c, d in tables:
        n = a + b + c + d
        excess += a - (a + b) * (a + c) / n
        variance += (a + b) * (c + d) * (a + c) * (b + d) / (n * n * (n - 1))
    return excess / sqrt(variance) if variance else -inf


def _p_value(tables: Sequence[_Table]) -> float:
    """Return an upper bound for the chance of so many failures with a trait that doesn't matter.

    Their number is hypergeometric in each stratum. Chernoff's bound for the sum avoids a
    convolution, and holds for any sample size.
    """
    bounds = [0.0] * len(_CHERNOFF_EXPONENTS)
    for a, b, c, d in tables:
        all_ways = _log_choose(a + b + c + d, a + b)
        chances = [
            (x - a, _log_choose(a + c, x) + _log_choose(b + d, a + b - x) - all_ways)
            for x in range(max(0, a - d), a + min(b, c) + 1)
        ]
        for i, exponent in enumerate(_CHERNOFF_EXPONENTS):
            terms = [chance + exponent * more for more, chance in chances]
            top = max(terms)
            bounds[i] += top + log(sum(exp(term - top) for term in terms))
    return exp(min(0.0, *bounds))


def _log_choose(n: int, k: int) -> float:
    return lgamma(n + 1) - lgamma(k + 1) - lgamma(n - k + 1)
