"""The headers `argsrepr` and `kwargsrepr`, which result backends store and workers log.

A job doesn't keep them, because they would repeat values that were masked or edited. It keeps only
those that the caller has given, usually to hide a secret.
"""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any, Final

from celery.utils.saferepr import saferepr

_REPR_MAX_CHARS: Final = 4096


def shown_of(app: Any, headers: Mapping[str, Any], body: Any) -> dict[str, Any]:
    """Return what `reprs_of` needs besides the arguments. `body` is None if it is unknown."""
    if not isinstance(body, tuple | list):
        return {}
    args, kwargs = body[:2]
    shown: dict[str, Any] = {"is_list": True} if isinstance(args, list) else {}
    for name, built in reprs_of(app, args, kwargs, shown).items():
        if isinstance(header := headers.get(name), str) and header != built:
            shown[f"secret_{name}"] = header[:_REPR_MAX_CHARS]
    return shown


def reprs_of(app: Any, args: Any, kwargs: Any, shown: Mapping[str, Any]) -> dict[str, str]:
    """Return the two headers."""
    levels = _levels(app)
    amqp = app.amqp
    args = list(args) if shown.get("is_list") else tuple(args)
    built = {
        "argsrepr": _repr_of(args, amqp.argsrepr_maxsize, levels),
        "kwargsrepr": saferepr(kwargs, amqp.kwargsrepr_maxsize, levels) if kwargs else "{}",
    }
    return {name: shown.get(f"secret_{name}", text) for name, text in built.items()}


def _repr_of(args: Sequence[Any], max_chars: int, levels: Any) -> str:
    """Return Celery's text for positional arguments. For ids, `repr` gives it much faster."""
    if all(type(arg) is int for arg in args) and len(text := repr(args)) < (max_chars or 0):
        return text
    return str(saferepr(args, max_chars, levels))


@lru_cache(maxsize=16)
def _levels(app: Any) -> Any:
    return app.conf.get("task_repr_maxlevels", 3)
