"""Group error messages by their wording, and tell codes from ids among their values.

The wording is a message without its values: numbers, addresses and single quoted words. A quoted
sentence belongs to the wording, because API clients quote the reason that a provider gave.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from typing import Final

ID: Final = "…"
MESSAGE_MAX_CHARS: Final = 300  # the statements that read errors cut them here
WORD_MAX_CHARS: Final = 100
FEW_MAX_VALUES: Final = 8
CODE_MAX_VALUES: Final = 50

_VALUE: Final = re.compile(
    r"""(
        (?<!\w) (?: b?'[^'\s]*' | "[^"\s]*" | `[^`]*` )
      | (?<==) \( [^)]* \)                                # a key in an error of PostgreSQL
      | (?<!\w) (?: \w+:/ | [\w.-]* ) / [^\s'"]+          # a URL or a path
      | (?<!\w) (?= [\w.:+-]*[\d@] | (?:\w+[_-])?[a-f]{6,}\b )
        -?\w+ (?: [.:@+/-]+\w+ | ,\ ?\d\w* )*             # an address, an id, or numbers
    )""",
    re.VERBOSE,
)
_IP_ADDRESS: Final = re.compile(
    r"\b(?:\d{1,3}(?:\.\d{1,3}){3}|(?=[\da-f:]*::|(?:[\da-f]+:){7})[\da-f]+:[\da-f:]*[\da-f])\b"
)
_DIGIT: Final = re.compile(r"\d")


class Wording:
    """Messages that differ only in their values.

    The parts of a message are text and values in turn. `codes` has the number of distinct values
    for each position that tells messages apart. Other positions that vary hold ids.
    """

    def __init__(self, parts: dict[str, list[str]], repeats: Mapping[str, int]) -> None:
        self._parts = parts
        self._jobs = sum(repeats[message] for message in parts)
        values: dict[int, Counter[str]] = defaultdict(Counter)
        for index, column in enumerate(zip(*parts.values(), strict=True)):
            # A service has many addresses, and they repeat as often as codes do.
            if len({address for value in column for address in _IP_ADDRESS.findall(value)}) > 1:
                for of_message in parts.values():
                    of_message[index] = _IP_ADDRESS.sub(ID, of_message[index])
            if len({of_message[index] for of_message in parts.values()}) > 1:
                for message, of_message in parts.items():
                    values[index][of_message[index]] += repeats[message]
        self._values = dict(values)
        # In a cause of two jobs, nothing shows that a value is an id.
        is_pair = len(repeats) == self._jobs == 2
        self.codes = {
            index: len(seen) for index, seen in values.items() if is_pair or self._is_code(seen)
        }

    def forms(self) -> Iterator[tuple[str, str]]:
        """Yield each message, and the message without its ids."""
        ids = self._values.keys() - self.codes.keys()
        for message, parts in self._parts.items():
            form = parts.copy()
            for index in ids:
                if not self._is_common_name(index, parts[index]):
                    form[index] = ID
            yield message, "".join(form)

    def _is_code(self, values: Counter[str]) -> bool:
        """Return whether the values repeat. An id has a value of its own for most jobs."""
        if len(values) <= FEW_MAX_VALUES:
            return len(values) < self._jobs
        return len(values) <= min(CODE_MAX_VALUES, self._jobs / 2)

    def _is_common_name(self, index: int, value: str) -> bool:
        is_common = self._values[index][value] > max(2, self._jobs / FEW_MAX_VALUES)
        return is_common and not _DIGIT.search(value)


def wordings(repeats: Mapping[str, int]) -> list[Wording]:
    """Group messages, which are given with the number of times that each was read."""
    groups: dict[tuple[str, ...], dict[str, list[str]]] = defaultdict(dict)
    for message, parts in _split(repeats):
        groups[tuple(parts[::2])][message] = parts
    return [Wording(parts, repeats) for parts in groups.values()]


def _split(messages: Mapping[str, int]) -> Iterator[tuple[str, list[str]]]:
    """Yield the parts of each message.

    Where a long message was cut depends on the length of its values. So all messages that begin
    with the wording of a cut message end where that message ends.
    """
    rows = []
    for message in messages:
        is_whole = len(message) < MESSAGE_MAX_CHARS
        parts = _VALUE.split(message if is_whole else _without_last_word(message))
        rows.append(("\0".join(parts[::2]), is_whole, message, parts))
    cut_wording = None
    cut_parts = [""]
    for wording, is_whole, message, parts in sorted(rows):
        if cut_wording is None or not wording.startswith(cut_wording):
            cut_wording = None if is_whole else wording
            cut_parts = parts
        if cut_wording is None:
            yield message, parts
        else:
            yield message, [*parts[: len(cut_parts) - 1], cut_parts[-1] + ID]


def _without_last_word(message: str) -> str:
    end = max(message.rfind(" "), message.rfind('",'), len(message) - WORD_MAX_CHARS)
    return message[: end + 1]
