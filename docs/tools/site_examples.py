"""A Griffe extension that shows the "Example" section of a docstring as code on the site."""

from typing import Any

import griffe


class ExamplesAsCode(griffe.Extension):
    """Griffe recognises doctests only under "Examples". Elsewhere, `>>>` begins a quotation."""

    def on_instance(self, *, obj: griffe.Object, **kwargs: Any) -> None:
        if obj.docstring is not None:
            obj.docstring.value = obj.docstring.value.replace("\nExample:\n", "\nExamples:\n")
