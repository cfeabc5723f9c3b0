"""The result backend."""

import base64
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final

from celery import VERSION, states
from celery.backends.base import BaseBackend
from celery.canvas import maybe_signature
from celery.exceptions import ChordError, TaskRevokedError, WorkerLostError
from celery.exceptions import TimeoutError as CeleryTimeout
from celery.result import GroupResult, allow_join_result, result_from_tuple
from celery.utils.functional import _regen, maybe_list
from celery.utils.time import get_exponential_backoff_interval
from kombu import serialization
from kombu.exceptions import EncodeError
from kombu.utils.encoding import ensure_bytes

from awa.contrib.celery import effects
from awa.contrib.celery.database import UNKNOWN_SIZE, Database, database_of, is_ours
from awa.contrib.celery.effects import Part, Result
from awa.contrib.celery.internals.transport import joins_transactions, without_secrets
from awa.core.db import run
from awa.core.errors import DatabaseError

# Between two reads, `get` waits for a twentieth of the time that it has waited so far, and at
# least three times as long as the last read took.
PAUSE_SHARE: Final = 0.05
PAUSE_READS: Final = 3
PAUSE_MIN_S: Final = 0.002
PAUSE_MAX_S: Final = 0.5
# Celery reads the tasks of a group one by one. If it does, the next ones are read in advance.
READ_AHEAD_TASKS: Final = 250
READ_AHEAD_MAX_AGE_S: Final = 0.05
REMEMBERED_MAX_TASKS: Final = 20_000
_GROUP: Final = "GROUP"

Meta = dict[str, Any]


class _ReadAhead:
    """Prefetches states in batches while the caller reads tasks in their publishing order."""

    def __init__(self, read: Callable[[Collection[str]], dict[str, Meta]]) -> None:
        self._read = read
        self._next: dict[str, str] = {}
        self._last_published = self._last_read = ""
        self._unused: dict[str, Meta | None] = {}
        self._read_s = 0.0

    def published(self, task_id: str) -> None:
        if len(self._next) >= REMEMBERED_MAX_TASKS:
            self._next.clear()
        self._next[self._last_published] = self._last_published = task_id

    def drop(self, task_id: str) -> None:
        self._unused.pop(task_id, None)

    def read(self, task_id: str) -> Meta | None:
        is_recent = time.monotonic() - self._read_s < READ_AHEAD_MAX_AGE_S
        is_in_order = is_recent and self._next.get(self._last_read) == task_id
        self._last_read = task_id
        if is_in_order:
            with suppress(KeyError):
                return self._unused.pop(task_id)
        keys = [task_id]
        while is_in_order and len(keys) < READ_AHEAD_TASKS and (key := self._next.get(keys[-1])):
            keys.append(key)
        metas = self._read(set(keys))
        self._unused = {key: metas.get(key) for key in keys if key != task_id}
        self._read_s = time.monotonic()
        return metas.get(task_id)


class Backend(BaseBackend):
    """`awa://` and `awa+postgresql://…`."""

    supports_native_join = True
    supports_autoexpire = True
    supports_result_compression = True

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._ahead = _ReadAhead(self._read)

    def __reduce__(self, args: Any = (), kwargs: Any = None) -> Any:
        """Keep the URL when a result is pickled for another process."""
        return super().__reduce__(args, {**(kwargs or {}), "url": self.url})

    def on_task_call(self, producer: Any, task_id: str) -> None:
        self._ahead.published(str(task_id))

    @property
    def _database(self) -> Database:
        return database_of(self.url)

    def as_uri(self, include_password: bool = False) -> str:
        url: str = self.url or "awa://"
        if is_ours(url):
            return url
        return f"awa+{url if include_password else without_secrets(url)}"

    def exception_safe_to_retry(self, exc: BaseException) -> bool:
        return isinstance(exc, DatabaseError)

    def _store_result(
        self,
        task_id: str,
        result: Any,
        state: str,
        traceback: str | None = None,
        request: Any = None,
        **_: Any,
    ) -> Any:
        # Celery's conversion of the time for a ready state costs as much as storing the result.
        meta = self._get_result_meta(result, states.PENDING, traceback, request) | {"status": state}
        if state in states.READY_STATES:
            meta["date_done"] = self._now().isoformat()
        self._store(str(task_id), state, meta | {"task_id": str(task_id)})
        return result

    def _now(self) -> datetime:
        """Return the time in the form that this version of Celery stores."""
        now = datetime.now(self.app.timezone if VERSION >= (5, 5) else UTC)
        return now if VERSION >= (5, 4) else now.replace(tzinfo=None)

    def _store(self, key: str, state: str, value: Meta) -> None:
        self._ahead.drop(key)
        result = Result(state, ensure_bytes(self.encode(value)), float(self.expires or 0) or None)
        database = self._database
        if (recorded := database.recording()) is not None:
            if key not in recorded.results or recorded.results[key].state != states.SUCCESS:
                recorded.results[key] = result
            return
        attempt = database.attempt()
        row = (key, attempt and attempt.job_id, *result)
        database.call(lambda conn: effects.store_results(conn, [row], is_final=False))

    def _read(self, keys: Collection[str]) -> dict[str, Meta]:
        """Return what is stored, or is about to be stored by the running task."""
        recorded = self._database.recording()
        unwritten = {} if recorded is None else recorded.results
        metas = {key: self.decode(unwritten[key].value) for key in keys if key in unwritten}
        if rest := [key for key in keys if key not in unwritten]:
            for key, state, value, error in self._database.rows("awa.celery_read", task_ids=rest):
                metas[key] = self._ended(key, state, error) if value is None else self.decode(value)
        return metas

    def _ended(self, task_id: str, state: str, error: str) -> Meta:
        """Return the state of a task whose job was ended by an operator or by the leader."""
        problem = (TaskRevokedError if state == states.REVOKED else WorkerLostError)(error)
        meta: Meta = {"result": self.prepare_exception(problem), "traceback": None, "children": []}
        return {"task_id": task_id, "status": state, "date_done": None, **meta}

    def _get_task_meta_for(self, task_id: str) -> Any:
        meta = self._ahead.read(str(task_id))
        return self.meta_from_decoded(meta) if meta else {"status": states.PENDING, "result": None}

    def _forget(self, task_id: str) -> None:
        self._ahead.drop(str(task_id))
        if (recorded := self._database.recording()) is not None:
            recorded.results.pop(str(task_id), None)
        self._database.rows("awa.celery_forget", task_id=str(task_id))

    def _save_group(self, group_id: str, result: Any) -> Any:
        self._store(f"{_GROUP} {group_id}", _GROUP, {"result": result.as_tuple()})
        return result

    def _restore_group(self, group_id: str) -> Meta | None:
        saved = self._read([f"{_GROUP} {group_id}"]).get(f"{_GROUP} {group_id}")
        return saved and {"result": result_from_tuple(saved["result"], self.app)}

    def _delete_group(self, group_id: str) -> None:
        self._forget(f"{_GROUP} {group_id}")

    def wait_for_pending(
        self, result: Any, callback: Any = None, propagate: bool = True, **options: Any
    ) -> Any:
        self._ensure_not_eager()
        for _, meta in self.get_many([result.id], **options):
            # An earlier task of the canvas raises its own error, instead of a ChordError.
            if meta["status"] in states.PROPAGATE_STATES and options.get("on_interval"):
                options["on_interval"]()
            result._maybe_set_cache(meta)
        return result.maybe_throw(propagate=propagate, callback=callback)

    def get_many(
        self,
        task_ids: Collection[str],
        *,
        timeout: float | None = None,
        interval: float | None = None,
        on_message: Callable[[Meta], object] | None = None,
        on_interval: Callable[[], object] | None = None,
        **_: Any,
    ) -> Iterator[tuple[str, Meta]]:
        """Yield the states of tasks as they end."""
        waiting = {str(task_id): task_id for task_id in task_ids}
        reported = dict[str, Meta]()
        began_s = time.monotonic()
        called_s = 0.0
        while waiting:
            read_s = time.monotonic()
            metas = self._read_with_retries(list(waiting))
            least_s = max((time.monotonic() - read_s) * PAUSE_READS, PAUSE_MIN_S)
            for key, meta in metas.items():
                if on_message is not None and reported.get(key) != meta:
                    reported[key] = dict(meta)
                    on_message(self.meta_from_decoded(dict(meta)))
                if meta["status"] in states.READY_STATES:
                    yield waiting.pop(key), self.meta_from_decoded(meta)
            if not waiting:
                return
            waited_s = time.monotonic() - began_s
            if on_interval and waited_s - called_s >= (interval or PAUSE_MAX_S):
                on_interval()  # reads the states of all earlier tasks of a canvas
                called_s = time.monotonic() - began_s
            if timeout is not None and waited_s >= timeout:
                raise CeleryTimeout("The operation timed out.")
            pause_s = min(max(waited_s * PAUSE_SHARE, least_s), interval or PAUSE_MAX_S)
            time.sleep(pause_s if timeout is None else min(pause_s, timeout - waited_s))

    def _read_with_retries(self, keys: Collection[str]) -> dict[str, Meta]:
        """Read states, and retry database errors if `result_backend_always_retry` is set."""
        retries = 0
        while True:
            try:
                return self._read(keys)
            except DatabaseError:
                if not self.always_retry or (retries := retries + 1) > self.max_retries:
                    raise
            least_ms = self.base_sleep_between_retries_ms
            most_ms = self.max_sleep_between_retries_ms
            time.sleep(get_exponential_backoff_interval(least_ms, retries, most_ms, True) / 1000)

    @property
    def _chords(self) -> Database:
        """The database that counts the parts of chords.

        The broker's database is preferred, because it can count a part when its job ends.
        """
        conf = self.app.conf
        urls = conf.broker_read_url, conf.broker_write_url
        return database_of(next(filter(is_ours, urls), self.url))

    def apply_chord(self, header_result_args: Any, body: Any, **_: Any) -> None:
        group_id, results = header_result_args[:2]
        # A generator may wait for earlier tasks, so its tasks can't be collected.
        if not isinstance(results, _regen):
            header = self.app.GroupResult(*header_result_args)
            if any(isinstance(result, GroupResult) for result in header.results):
                self.save_group(header.id, header)  # the body gets nested lists
            elif self._publishes_to_chords():
                self._chords.begin_header(header.id)
                return
        self.set_chord_size(group_id, UNKNOWN_SIZE)

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        options = self.app.conf.broker_transport_options
        joins = self._publishes_to_chords() and joins_transactions(options)
        self._chords.size_chord(group_id, chord_size, 0, joins=joins)

    def add_to_chord(self, group_id: str, result: Any) -> None:
        # The task's transaction would lock the chord, and workers couldn't end its other parts.
        self._chords.size_chord(group_id, None, 1, joins=False)

    def _publishes_to_chords(self) -> bool:
        url = self.app.conf.broker_write_url
        return is_ours(url) and self._chords.is_same(database_of(url))

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        if not request.group or not request.id:
            return
        value = ensure_bytes(self.encode([self.encode_result(result, state)]))
        part = Part(request.group_index, state, value)
        try:
            *content, body = serialization.dumps(request.chord, self.app.conf.task_serializer)
        except EncodeError:  # the task was published with another serializer
            *content, body = serialization.dumps(request.chord, "pickle")
        inherited = {"parent_id": request.id, "root_id": request.root_id}
        if self.app.conf.task_inherit_parent_priority:
            inherited["priority"] = (request.delivery_info or {}).get("priority")
        data = base64.b64encode(ensure_bytes(body)).decode()
        if (attempt := self._chords.attempt()) is not None:
            if attempt.headers:
                inherited["headers"] = attempt.headers
            attempt.effects.parts[request.group, request.id] = part
            attempt.effects.bodies[request.group] = [data, content, inherited]
            return
        # The task has run in a worker of another broker, during a switch.
        end = partial(effects.end_part, group_id=request.group, task_id=request.id, part=part)
        for group_id, failed_id in self._chords.call(end):
            if self.join_chord(group_id, failed_id, [data, content, inherited]):
                ids = {"group_ids": [group_id]}
                self._chords.call(partial(run.count, name="celery/end_joins", params=ids))

    def join_chord(
        self,
        group_id: str,
        failed_id: str | None,
        encoded: list[Any],
        parts: Sequence[Any] | None = None,
    ) -> bool:
        """Publish the body of a complete chord and return True, or report its failure.

        The last part passes `parts`, and gets the errors, because errbacks must not run inside it.
        A job may lack some of that part's context, and copies its headers.
        """
        accept = serialization.prepare_accept_content(self.app.conf.accept_content)
        data, content, inherited = encoded
        signature = serialization.loads(base64.b64decode(data), *content, accept=accept)
        body = maybe_signature(signature, app=self.app)
        options = {k: v for k, v in inherited.items() if body.options.get(k) is None}
        options.pop("headers", None)
        is_in_part = parts is not None
        if parts is None:
            parts = self._chords.rows("celery/parts", group_id=group_id)
            if headers := inherited.get("headers"):
                for call in (body, *(maybe_list(body.options.get("link_error")) or ())):
                    call["options"]["headers"] = headers | (call["options"].get("headers") or {})
        if not parts or (failed_id is not None and all(p[1] == states.SUCCESS for p in parts)):
            return False  # the body has run, or another job starts it after a retry
        try:
            values = [self._value_of(*part) for part in parts]
            if (nested := self.restore_group(group_id, cache=False)) is not None and any(
                isinstance(result, GroupResult) for result in nested.results
            ):
                with allow_join_result():
                    values = nested.join_native(timeout=self.app.conf.result_chord_join_timeout)
            body.apply_async((values,), **options)
        except DatabaseError:
            raise
        except Exception as problem:
            if is_in_part:
                raise
            wrapped = ChordError(f"Callback error: {problem!r}")
            error = problem if isinstance(problem, ChordError) else wrapped
            self.chord_error_from_stack(body, error)
            return False
        return True

    def _value_of(self, task_id: str, state: str, value: bytes | None) -> Any:
        if value is None:
            raise ChordError(f"Dependency {task_id} was erased")
        (result,) = self.decode(value)
        if state == states.SUCCESS:
            return result
        problem = self.exception_to_python(result)
        raise ChordError(f"Dependency {task_id} raised {problem!r}") from problem
