"""Copy an exception to another process, with its class, attributes, causes and traceback.

Pickle alone calls the constructor with `args`, which fails for the errors of most API clients. It
also drops slots and causes, and gives up at the first lock or socket. So each attribute travels
separately, and only the values that can't leave their process are replaced.
"""

import io
import pickle
import pkgutil
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from traceback import walk_tb
from types import FunctionType, MemberDescriptorType, TracebackType
from typing import Any, Final, NamedTuple, NoReturn

from awa.core.errors import text_of

_STAND_IN: Final = "_awa_stand_in"
# Setting `__cause__` also sets `__suppress_context__`, so the order matters.
_FIELDS: Final = ("args", "__cause__", "__context__", "__suppress_context__")


class PackedException(NamedTuple):
    """An exception in a form that any process can unpickle. It refers to others by their index."""

    kind: _Class
    text: str
    pickled: bytes | None  # only this restores the state of a class from an extension module
    group: tuple[str, list[int]] | None
    attributes: dict[str, bytes]
    frames: list[tuple[str, str, int]]  # file, function and line


class NotCopied:
    """Stands in for a value that can't leave its process."""

    def __init__(self, description: str) -> None:
        self._description = description

    def __repr__(self) -> str:
        return f"<{self._description}, which can't be copied from another process>"

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(f"{self!r} has no attribute {name!r}")

    def __reduce__(self) -> tuple[Any, ...]:
        return NotCopied, (self._description,)


def pack_exception(problem: BaseException) -> list[PackedException]:
    """Return an exception, followed by all exceptions that it refers to."""
    found = [problem]
    indexes = {id(problem): 0}

    def index_of(other: BaseException) -> int:
        if id(other) not in indexes:
            indexes[id(other)] = len(found)
            found.append(other)
        return indexes[id(other)]

    return [_pack(other, index_of) for other in found]  # the list grows meanwhile


def unpack_exception(packed: list[PackedException]) -> BaseException:
    """Return a copy of the exception that `pack_exception` has received."""
    copies: dict[int, BaseException] = {}
    pending = list(range(len(packed)))
    while pending:  # a group can only be created after its members
        index = pending.pop()
        _, members = packed[index].group or ("", [])
        if missing := [member for member in members if member not in copies]:
            pending += [index, *missing]
        elif index not in copies:
            copies[index] = _create(packed[index], [copies[member] for member in members])
    for index, copy in copies.items():
        _set_attributes(copy, packed[index].attributes, copies)
        copy.with_traceback(_traceback(packed[index].frames))
    return copies[0]


def _pack(problem: BaseException, index_of: Callable[[BaseException], int]) -> PackedException:
    pickled = group = None
    if isinstance(problem, BaseExceptionGroup):
        group = problem.message, [index_of(member) for member in problem.exceptions]
    else:
        with suppress(Exception):  # the attributes are enough for a class written in Python
            pickled = pickle.dumps(problem)
    values = vars(problem).copy()
    for name, field in _fields(type(problem)).items():
        with suppress(AttributeError):  # an empty slot
            values[name] = field.__get__(problem)
    attributes = {name: _dump(value, index_of) for name, value in values.items()}
    frames = [
        (frame.f_code.co_filename, frame.f_code.co_name, line or 0)
        for frame, line in walk_tb(problem.__traceback__)
    ]
    kind = _Class.of(type(problem))
    return PackedException(kind, text_of(problem), pickled, group, attributes, frames)


def _fields(kind: type) -> dict[str, Any]:
    """Return the descriptors of the attributes outside of `__dict__`, such as slots and `errno`."""
    fields = {name: vars(BaseException)[name] for name in _FIELDS}
    for base in kind.__mro__:
        for name, field in vars(base).items():
            if isinstance(field, MemberDescriptorType) and name != "__weakref__":
                fields.setdefault(name, field)
    if issubclass(kind, AttributeError):
        del fields["obj"]  # any object of the application, however large
    return fields


def _dump(value: object, index_of: Callable[[BaseException], int]) -> bytes:
    stream = io.BytesIO()
    try:
        _Pickler(stream, index_of).dump(value)
    except Exception:
        return pickle.dumps(NotCopied(type(value).__name__))
    return stream.getvalue()


class _Pickler(pickle.Pickler):
    """Pickles as much of a value as possible, such as a response without its connection."""

    def __init__(self, stream: io.BytesIO, index_of: Callable[[BaseException], int]) -> None:
        super().__init__(stream)
        self._index_of = index_of

    def persistent_id(self, value: Any) -> int | None:
        return self._index_of(value) if issubclass(type(value), BaseException) else None

    def reducer_override(self, value: Any) -> Any:
        with suppress(Exception):
            pickle.dumps(value)
            return NotImplemented
        if isinstance(value, type):
            return _Class.find, (_Class.of(value),)
        # The finalizer of an incomplete copy could fail, or remove the original's files.
        if not hasattr(type(value), "__del__"):
            with suppress(Exception):
                return value.__reduce_ex__(pickle.DEFAULT_PROTOCOL)
        if isinstance(value, Mapping) and hasattr(value, "copy"):  # a view, like aiohttp's headers
            return _identity, (value.copy(),)
        return NotCopied, (type(value).__name__,)


def _identity(value: object) -> object:
    return value


class _Unpickler(pickle.Unpickler):
    def __init__(self, data: bytes, copies: Mapping[int, BaseException]) -> None:
        super().__init__(io.BytesIO(data))
        self._copies = copies

    def persistent_load(self, index: int) -> BaseException:
        return self._copies[index]


class _Class(NamedTuple):
    """A class, which may have been created at run time."""

    module: str
    qualname: str
    name: str
    bases: list[_Class]
    constants: dict[str, object]

    @classmethod
    def of(cls, kind: type) -> _Class:
        constants = {
            name: value
            for name, value in vars(kind).items()
            if type(value) in (str, int, float, bool, type(None)) and not name.startswith("__")
        }
        module = "__main__" if kind.__module__ == "__mp_main__" else kind.__module__
        bases = [cls.of(base) for base in kind.__bases__]
        return cls(module, kind.__qualname__, kind.__name__, bases, constants)

    def find(self, text: str | None = None) -> type:
        """Return the class in this process, or else a stand-in whose instances have this text."""
        with suppress(Exception):  # importing a module can raise anything
            found = pkgutil.resolve_name(f"{self.module}:{self.qualname}")
            if isinstance(found, type):
                return found
        bases = [base.find() for base in self.bases]
        siblings: list[type] = type.__subclasses__(bases[0])
        equal = [kind for kind in siblings if self._describes(kind)]
        return equal[0] if len(equal) == 1 else self.stand_in(equal or bases, text)

    def _describes(self, kind: type) -> bool:
        return kind.__name__ == self.name and _Class.of(kind) == self

    def stand_in(self, bases: list[type], text: str | None) -> type:
        """Return a new class with these names and constants. `find` never returns it again."""
        names = {"__module__": self.module, "__qualname__": self.qualname, _STAND_IN: True}
        methods = {} if text is None else {"__str__": lambda _: text}
        return type(self.name, tuple(bases), {**self.constants, **names, **methods})


def _create(packed: PackedException, members: list[BaseException]) -> Any:
    """Return an exception of the right class, or of the nearest one that can be instantiated."""
    arguments = () if packed.group is None else (packed.group[0], members)
    for kind in _candidates(packed):
        if packed.pickled is not None:
            with suppress(Exception):
                if type(copy := pickle.loads(packed.pickled)) is kind:
                    return copy
        for base in kind.__mro__:
            if not isinstance(base.__new__, FunctionType):  # which may require arguments
                with suppress(Exception):
                    return base.__new__(kind, *arguments)
    raise AssertionError("BaseException can always be instantiated")


def _candidates(packed: PackedException) -> Iterator[Any]:
    """Yield the class of an exception, and then stand-ins that derive from its ancestors."""
    with suppress(Exception):  # a class can refuse subclasses
        yield packed.kind.find(packed.text)
    ancestors = packed.kind.bases.copy()
    while ancestors:
        ancestor = ancestors.pop(0)
        ancestors += ancestor.bases
        with suppress(Exception):
            if issubclass(base := ancestor.find(), BaseException):
                yield packed.kind.stand_in([base], packed.text)


def _set_attributes(
    copy: BaseException, attributes: Mapping[str, bytes], copies: Mapping[int, BaseException]
) -> None:
    fields = _fields(type(copy))
    for name, data in attributes.items():
        try:
            value = _Unpickler(data, copies).load()
        except Exception:
            value = NotCopied(name)
        if isinstance(value, NotCopied):
            if name in vars(copy):  # its class has its own way to pickle it
                continue
            value = (value,) if name == "args" else value
        if name not in fields:
            vars(copy)[name] = value
        # An empty field of a built-in class reads as None, but setting None changes the text.
        elif value is not None or fields[name].__objclass__.__module__ != "builtins":
            with suppress(AttributeError):  # read-only, like the members of a group
                fields[name].__set__(copy, value)


def _traceback(frames: list[tuple[str, str, int]]) -> TracebackType | None:
    """Return a traceback through these lines, whose frames have no variables."""
    traceback = None
    for file, function, line in reversed(frames):
        code = _empty.__code__.replace(co_filename=file, co_name=function, co_firstlineno=line)
        traceback = TracebackType(traceback, FunctionType(code, {})().gi_frame, -1, line)
    return traceback


def _empty() -> Iterator[None]:
    """Provide a frame that has no caller, and so keeps nothing in memory."""
    yield
