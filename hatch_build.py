"""Describe the package with the README. An index has none of the files that it links to."""

import re
from pathlib import Path
from typing import Any

from hatchling.metadata.plugin.interface import MetadataHookInterface

_LOCAL = r"\[([^\]]*)\]\((?![a-z]+:|#)([^)#]*)[^)]*\)"
_NOTE = "\nPaths such as `docs/README.md` name files of the source distribution.\n"


class Description(MetadataHookInterface):
    """Leaves out local pictures, and turns local links into their text and path."""

    def update(self, metadata: dict[str, Any]) -> None:
        """Set the long description."""
        readme = Path(self.root, "README.md").read_text(encoding="utf-8")
        text = re.sub(_LOCAL, r"\1 (`\2`)", re.sub(rf"!{_LOCAL}\n*", "", readme))
        metadata["readme"] = {"content-type": "text/markdown", "text": text + _NOTE}
