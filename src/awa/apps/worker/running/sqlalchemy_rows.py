"""Keep the rows that a job has only read usable after the rollback of their session.

The application may have cached them. A row with a session must expire, or later jobs would get its
old values. A row without one can't be loaded again, so it keeps its values, or gets them back.

SQLAlchemy has no documented way to spare a row in a rollback, except `expunge`, which cascades. So
the rows leave the identity map meanwhile. If that map loses those methods, all rows just expire.
"""

from collections.abc import Container, Iterable
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet, finalize

MAP_METHODS: Final = ("safe_discard", "replace")
# In the `info` of a spared row's state: the values of the attributes that Awa has expired.
_VALUES_KEY: Final = "awa_values"

_expired_states: Final[WeakKeyDictionary[Any, WeakSet[Any]]] = WeakKeyDictionary()


def watch_rows() -> None:
    """Listen to the rows that expire, leave a session or join one."""
    from sqlalchemy import event, orm

    event.listen(orm.Mapper, "expire", _forget_values, raw=True)
    event.listen(orm.Session, "persistent_to_detached", _on_leave, raw=True)
    event.listen(orm.Session, "detached_to_persistent", _on_join, raw=True)


def spare_read_rows(session: Any, flushed: Container[Any]) -> list[Any]:
    """Hide the unchanged rows from a rollback. `flushed` has the states of the stored rows."""
    from sqlalchemy import inspect

    if not all(hasattr(session.identity_map, name) for name in MAP_METHODS):
        return []
    deleted = session.deleted
    spared = [
        row
        for row in session.identity_map.values()
        if not ((state := inspect(row)).modified or state in flushed or row in deleted)
    ]
    for state in map(inspect, spared):
        session.identity_map.safe_discard(state)
        state.info.setdefault(_VALUES_KEY, {})
    return spared


def expire_spared_rows(session: Any, rows: list[Any]) -> None:
    """Return the rows to a session that the application has kept, and expire them."""
    from sqlalchemy import inspect

    values = {}
    for state in map(inspect, rows):
        session.identity_map.replace(state)
        values[state] = _values(state, (*state.mapper.column_attrs, *state.mapper.relationships))
    session.expire_all()
    for state, of_row in values.items():
        _keep_values(session, state, of_row)


def _values(state: Any, attributes: Iterable[Any]) -> dict[str, Any]:
    """Return the kept values of a row, updated with these attributes if they are loaded."""
    loaded = {each.key: state.dict[each.key] for each in attributes if each.key in state.dict}
    return {**state.info.get(_VALUES_KEY, {}), **loaded}


def _keep_values(session: Any, state: Any, values: dict[str, Any]) -> None:
    state.info[_VALUES_KEY] = values
    if session not in _expired_states:  # no event says that a session was collected
        finalize(session, _restore_values, _expired_states.setdefault(session, WeakSet()))
    _expired_states[session].add(state)


def _restore_values(states: Iterable[Any]) -> None:
    from sqlalchemy import orm

    for state in states:
        if state.session is not None or (row := state.object) is None:
            continue
        for name, value in list(state.info.get(_VALUES_KEY, {}).items()):
            if name in state.dict or name not in state.unmodified:
                continue
            if getattr(state.mapper.relationships.get(name), "uselist", False):
                # A new collection may read its members' keys or positions, which are still expired.
                state.dict[name] = value
                adapter = orm.collections.collection_adapter(value)
                if getattr(adapter, "invalidated", False):
                    adapter.invalidated = False  # or each change of it would warn
            else:
                orm.attributes.set_committed_value(row, name, value)


def _forget_values(state: Any, names: Iterable[str] | None) -> None:
    if names is None:
        state.info.pop(_VALUES_KEY, None)
    elif values := state.info.get(_VALUES_KEY):
        for name in names:
            values.pop(name, None)


def _on_leave(_session: Any, state: Any) -> None:
    if _VALUES_KEY in state.info:
        _restore_values([state])


def _on_join(session: Any, state: Any) -> None:
    """Expire a spared row's columns. Its relationships stay, because `add` follows them next."""
    if _VALUES_KEY in state.info and (row := state.object) in session:
        columns = [each for each in state.mapper.column_attrs if each.key in state.unmodified]
        if columns:
            values = _values(state, columns)
            session.expire(row, [column.key for column in columns])
            _keep_values(session, state, values)
