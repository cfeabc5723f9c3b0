"""Give each job its own application context of Flask, if one was pushed before the worker started.

That context is the scope of `g` and of Flask-SQLAlchemy's session, so jobs that shared it would
discard each other's writes. So would the steps of a workflow that run at the same time.
"""

import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Any, Final

from awa.core.tasks.batching import RUNS_ALONE

FLASK_MODULE: Final = "flask"


def own_flask_context(*, inherits_g: bool = False) -> AbstractContextManager[object, Any]:
    """Return a new context for the application whose context the job has inherited, if any."""
    flask: Any = sys.modules.get(FLASK_MODULE)
    # Another thread may still be importing Flask. In awa.testing, jobs use the test's context.
    if not hasattr(flask, "has_app_context") or not flask.has_app_context() or RUNS_ALONE.get():
        return nullcontext()
    return _new_context(flask, {name: flask.g.get(name) for name in flask.g} if inherits_g else {})


@contextmanager
def _new_context(flask: Any, inherited: dict[str, object]) -> Iterator[None]:
    with flask.current_app.app_context() as own:
        vars(own.g).update(inherited)
        try:
            yield
        finally:
            # Flask refuses to pop a context below one that the job has left, as a factory may.
            while flask.globals.app_ctx.g is not own.g:
                flask.globals.app_ctx.pop()
            # The teardown functions must not close what the job still uses.
            for name, value in inherited.items():
                if own.g.get(name) is value:
                    own.g.pop(name, None)
