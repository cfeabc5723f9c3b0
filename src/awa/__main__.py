"""`python -m awa` and the installed program `awa`."""

import gc
import io
import os
import sys

from awa.apps.commands.main import main


def _use_utf8() -> None:
    """Write UTF-8 to files and pipes in every locale, and read it where the locale is ASCII."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and stream.encoding.lower() != "utf-8":
            encoding = stream.encoding if stream.isatty() else "utf-8"
            stream.reconfigure(encoding=encoding, errors="backslashreplace")
    if sys.getfilesystemencoding() == "ascii":
        sys.argv[1:] = [os.fsencode(word).decode(errors="surrogateescape") for word in sys.argv[1:]]


_use_utf8()
# Modules are never freed, so the garbage collector needn't scan them. Commands end sooner.
gc.freeze()

if __name__ == "__main__":
    sys.exit(main())
