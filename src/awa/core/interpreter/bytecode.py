"""Read what only the bytecode shows. Each version of Python may rename its instructions."""

import dis
from collections.abc import Iterable
from functools import lru_cache
from types import CodeType, FrameType, TracebackType
from typing import Final

_RAISE: Final = dis.opmap.get("RAISE_VARARGS")
_AWAITING: Final = ("YIELD_VALUE", "RESUME", "JUMP_BACKWARD_NO_INTERRUPT", "END_SEND")


def is_at_raise(traceback: TracebackType) -> bool:
    """Return whether this entry is at a `raise` statement. False if that instruction is unknown."""
    return traceback.tb_frame.f_code.co_code[traceback.tb_lasti] == _RAISE


def discards_result(frames: Iterable[FrameType]) -> bool:
    """Return whether the innermost frames only return or discard the value that they await.

    False if those instructions are unknown.
    """
    uses = (_after_await(frame.f_code, frame.f_lasti) for frame in frames)
    return next((use for use in uses if use != "RETURN_VALUE"), "POP_TOP") == "POP_TOP"


@lru_cache
def _after_await(code: CodeType, offset: int) -> str:
    later = (
        instruction.opname
        for instruction in dis.get_instructions(code)
        if instruction.offset > offset
    )
    return next((name for name in later if name not in _AWAITING), "")


@lru_cache
def has_import(code: CodeType) -> bool:
    """Return whether a function has an `import` statement."""
    return any("IMPORT" in instruction.opname for instruction in dis.get_instructions(code))
