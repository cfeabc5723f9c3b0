"""Recognize a recorded call that new code writes in another way.

The journal only has a digest, which workers of all releases must compute alike. So after a
mismatch, a replay tries the other spellings of its call.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain, combinations, islice
from typing import Any, Final, TypeAlias

from awa.core.support.annotations import signature_of
from awa.workflows.values.storing import call_digest, combined, digest_of

Arguments: TypeAlias = tuple[tuple[Any, ...], Mapping[str, Any]]
Named: TypeAlias = Mapping[str, Any]

SPELLINGS_MAX: Final = 1_000
DIGESTS_MAX: Final = 500_000  # of all spellings of a fan-out


def as_recorded(
    function: Callable[..., Any], call: Arguments, digest: int | None
) -> Arguments | None:
    """Return the arguments of a step in the spelling that has this digest, if there is one."""
    (args, kwargs) = call
    positions = []
    defaults = {}
    with suppress(ValueError, TypeError):  # some built-in functions have no signature
        parameters = signature_of(function).parameters.values()
        positions = [
            param.name for param in parameters if param.kind <= param.POSITIONAL_OR_KEYWORD
        ]
        defaults = {
            param.name: param.default for param in parameters if param.default is not param.empty
        }
    positions += map(str, range(len(positions), len(args)))  # of *args
    by_name = {**dict(zip(positions, args, strict=False)), **kwargs}
    for (named,), omits in _spellings([by_name], defaults):
        for count in range(len(positions) + 1):
            if count and positions[count - 1] not in named:
                break
            keywords = dict(named)
            positional = tuple(map(keywords.pop, positions[:count]))
            if call_digest(positional, keywords, omits) == digest:
                return positional, keywords
    return None


def are_recorded(calls: Sequence[Named | bytes], defaults: Named, digest: int) -> bool:
    """Return whether a spelling of consecutive calls of a task has this digest. Each call is given
    by its arguments, or only by their digest.
    """
    with_arguments = [call for call in calls if not isinstance(call, bytes)]
    for spelled, omits in _spellings(with_arguments, defaults) if with_arguments else ():
        digests = (digest_of(named, omits) for named in spelled)
        if (
            combined([call if isinstance(call, bytes) else next(digests) for call in calls])
            == digest
        ):
            return True
    return False


def _spellings(
    calls: list[Named], defaults: Named
) -> Iterator[tuple[list[Named], Callable[[str], bool]]]:
    """Yield the calls with and without each default argument, and the fields to leave out."""
    fields: dict[str, None] = {}
    digest_of(calls, fields.setdefault)  # which collects them, and omits none
    choices = [*fields, *defaults]
    subsets = chain.from_iterable(combinations(choices, size) for size in range(len(choices) + 1))
    for chosen in islice(subsets, min(SPELLINGS_MAX, 2 + DIGESTS_MAX // len(calls))):
        toggled = {name: defaults[name] for name in chosen if name in defaults}
        yield [_toggle(call, toggled) for call in calls], chosen.__contains__


def _toggle(call: Named, defaults: Named) -> Named:
    """Pass these defaults if the call leaves them out, and leave them out if it passes them."""
    both = call.keys() & defaults.keys()
    passed = {name for name in both if digest_of(call[name]) == digest_of(defaults[name])}
    return {name: value for name, value in {**defaults, **call}.items() if name not in passed}
