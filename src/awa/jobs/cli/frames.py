"""Leave Awa's own frames out of tracebacks and stacks, which may come from another machine."""

import re
from pathlib import Path
from typing import Final

_PACKAGE: Final = re.escape(str(Path(__file__).parents[2]))
# An application may be in a folder named awa. The demo's handlers are application code.
_OWN_PATH: Final = re.compile(
    rf"(?:{_PACKAGE}|(?:.*[\\/])?(?:site-packages|dist-packages)[\\/]awa)[\\/](?!apps[\\/]demo)"
)
# The lines of a frame's code are indented further. An exception group adds bars to the margin.
_FRAME: Final = re.compile(r'(?m)^([ |]+)File "(?P<path>.*)", line \d+.*\n(?:\1 .*\n)*')


def is_own(place: str) -> bool:
    """Return whether a text that begins with a path is about a file of Awa."""
    return _OWN_PATH.match(str(Path(place).absolute())) is not None


def without_own_frames(traceback: str) -> str:
    """Return a formatted traceback with only the frames of the application and its libraries."""
    return _FRAME.sub(lambda frame: "" if is_own(frame["path"]) else frame[0], traceback)
