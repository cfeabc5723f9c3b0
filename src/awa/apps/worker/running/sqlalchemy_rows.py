"""Roll back a session of SQLAlchemy without expiring the rows that it has only read.

The application may have cached them, and an expired row is unreadable once its session is gone. If
they stayed in the identity map, the session's next job would get their old values. So they are *set
aside*: they leave that map, but can still load their relationships. A row that is changed later
returns to its session, so that the change is committed or rolled back as usual.
"""

from collections.abc import Container
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet

# The states of the rows, by session.
_set_aside: Final[WeakKeyDictionary[Any, WeakSet[Any]]] = WeakKeyDictionary()


def roll_back(session: Any, flushed: Container[Any]) -> None:
    """Roll back a session. `flushed` has the states of the rows that its transaction has stored."""
    from sqlalchemy import inspect

    deleted = session.deleted
    read = [
        row
        for row in session.identity_map.values()
        if not ((state := inspect(row)).modified or state.expired or state in flushed)
        and row not in deleted
    ]
    try:
        _set_rows_aside(session, read)
    finally:
        session.rollback()


def take_back_changed_rows(session: Any) -> None:
    """Return the changed rows to their session, before it commits or expires its rows."""
    from sqlalchemy import inspect

    for state in list(_set_aside.get(session, ())):
        if state.modified and state.session is session and (row := state.object) is not None:
            _set_aside[session].discard(state)
            twin = session.identity_map.get(state.key)
            if twin is not None and twin is not row and not inspect(twin).modified:
                _set_rows_aside(session, [twin])
            session.add(row)


def _set_rows_aside(session: Any, rows: list[Any]) -> None:
    from sqlalchemy import inspect

    for row in rows:
        if row in session:  # a cascade may have expunged it
            session.expunge(row)
    for row in rows:
        session.enable_relationship_loading(row)
        _set_aside.setdefault(session, WeakSet()).add(inspect(row))
