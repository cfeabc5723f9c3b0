"""Read what only the bytecode shows. Each version of Python may rename its instructions."""

import dis
from functools import cache, lru_cache
from types import CodeType, TracebackType
from typing import Final

_RAISE: Final = dis.opmap.get("RAISE_VARARGS")


def is_at_raise(traceback: TracebackType) -> bool:
    """Return whether this entry is at a `raise` statement. False if that instruction is unknown."""
    return traceback.tb_frame.f_code.co_code[traceback.tb_lasti] == _RAISE


def tests_identity(code: CodeType, line: int | None) -> bool:
    """Return whether a line may use `is`, `match`, `isinstance` or `type`.

    If their instructions are unknown, every line may.
    """
    return not _knows_tests() or line in _lines_with_tests(code)


@lru_cache
def _lines_with_tests(code: CodeType) -> set[int | None]:
    return {
        instruction.positions.lineno
        for instruction in dis.get_instructions(code)
        if instruction.positions is not None
        and (
            instruction.opname.startswith(("IS_OP", "MATCH_"))
            or instruction.opname.endswith("_NONE")
            or (
                instruction.opname == "LOAD_GLOBAL" and instruction.argval in ("isinstance", "type")
            )
        )
    }


@cache
def _knows_tests() -> bool:
    def example(first: object, second: object) -> object:
        if first is None:
            return first is second
        match second:
            case int():
                return isinstance(first, int)
        return type(first)

    start = example.__code__.co_firstlineno
    return {start + line for line in (1, 2, 4, 5, 6)} <= _lines_with_tests(example.__code__)
