"""Keep stored texts from sending commands to the reader's terminal."""

import re
from typing import Final

_CONTROL: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028\u2029]")
_VALID_IN_JSON: Final = re.compile(r"[\x7f-\x9f\u2028\u2029]")


def printable(text: str) -> str:
    """Replace the control characters, except for tabs and line breaks."""
    return _CONTROL.sub("\ufffd", text)


def escaped_json(text: str) -> str:
    """Escape the control characters that JSON allows. The values stay the same."""
    return _VALID_IN_JSON.sub(lambda match: f"\\u{ord(match[0]):04x}", text)
