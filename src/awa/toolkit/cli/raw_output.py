"""Write a file's content to standard output."""

import re
import sys
from typing import Final

_CONTROL: Final = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]|\r(?!\n)|\xc2[\x80-\x9f]")


def safe_to_print(data: bytes) -> bytes:
    """Replace the control characters of UTF-8 text on a terminal. A pipe gets the exact data."""
    return _CONTROL.sub("\ufffd".encode(), data) if sys.stdout.isatty() else data
