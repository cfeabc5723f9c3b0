"""Read the annotations of the application's code.

They may name something that is defined later, or imported only for type checkers. `__annotations__`
and `inspect.signature` then raise NameError. Here, such a name becomes a `ForwardRef`.
"""

import inspect
from annotationlib import Format, get_annotations
from collections.abc import Callable
from typing import Any


def signature_of(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
    return inspect.signature(
        function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF
    )


def annotations_of(definition: Callable[..., Any]) -> dict[str, Any]:
    return get_annotations(definition, format=Format.FORWARDREF)
