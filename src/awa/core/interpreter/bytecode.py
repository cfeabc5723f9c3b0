"""Read what only the bytecode shows. Each version of Python may rename its instructions."""

import dis
from collections.abc import Callable
from functools import cache, lru_cache
from itertools import pairwise
from types import CodeType, TracebackType
from typing import Final

_RAISE: Final = dis.opmap.get("RAISE_VARARGS")


def is_at_raise(traceback: TracebackType) -> bool:
    """Return whether this entry is at a `raise` statement. False if that instruction is unknown."""
    return traceback.tb_frame.f_code.co_code[traceback.tb_lasti] == _RAISE


def tests_identity(code: CodeType, line: int | None) -> bool:
    """Return whether a line may use `is`, `match`, `isinstance` or `type`, other than for None.

    If their instructions are unknown, every line may.
    """
    return not _knows_tests() or line in _lines_with_tests(code)


def tests_none(code: CodeType, line: int | None) -> bool:
    """Return whether a line has `is None` or `is not None`. Ask `tests_identity` first."""
    return line in _lines_with_none_tests(code)


def _lines(code: CodeType, is_test: Callable[[dis.Instruction, bool], bool]) -> set[int | None]:
    """Return the lines with an instruction that passes. The flag says that it follows a None."""
    return {
        instruction.positions.lineno
        for before, instruction in pairwise(dis.get_instructions(code))
        if instruction.positions is not None
        and is_test(
            instruction,
            (before.opname, before.argval) == ("LOAD_CONST", None)
            and not instruction.is_jump_target,
        )
    }


@lru_cache
def _lines_with_tests(code: CodeType) -> set[int | None]:
    return _lines(
        code,
        lambda instruction, follows_none: (
            (instruction.opname == "IS_OP" and not follows_none)
            or instruction.opname.startswith("MATCH_")
            or (
                instruction.opname == "LOAD_GLOBAL" and instruction.argval in ("isinstance", "type")
            )
        ),
    )


@lru_cache
def _lines_with_none_tests(code: CodeType) -> set[int | None]:
    return _lines(
        code,
        lambda instruction, follows_none: (
            (instruction.opname == "IS_OP" and follows_none) or instruction.opname.endswith("_NONE")
        ),
    )


@cache
def _knows_tests() -> bool:
    def example(first: object, second: object) -> object:
        if first is None:
            return first is second
        match second:
            case int():
                return isinstance(first, int)
        second = second is None
        return type(first)

    code = example.__code__
    tests = {code.co_firstlineno + line for line in (2, 4, 5, 7)}
    if not tests <= _lines_with_tests(code):
        return False
    none_tests = {code.co_firstlineno + line for line in (1, 6)}
    return none_tests <= _lines_with_tests(code) | _lines_with_none_tests(code)
