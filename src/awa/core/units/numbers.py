"""Read whole numbers as people type them."""

import re
from typing import Final

DIGITS_MAX_COUNT: Final = 19  # as in a bigint
_SEPARATORS: Final = ", \N{NO-BREAK SPACE}\N{NARROW NO-BREAK SPACE}"
_WHOLE: Final = re.compile(rf"[0-9]+|[1-9][0-9]{{0,2}}([{_SEPARATORS}])[0-9]{{3}}(?:\1[0-9]{{3}})*")


def whole_number(text: str) -> int | None:
    """Parse `1500` or `1,500`. Returns None for any other text, such as `1,5` or `1.500`."""
    if not _WHOLE.fullmatch(text := text.strip()):
        return None
    digits = "".join(filter(str.isdecimal, text))
    return int(digits) if len(digits) <= DIGITS_MAX_COUNT else None
