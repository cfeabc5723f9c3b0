"""Look through the decorators, partials and callable objects around a task's function.

`functools.wraps` makes a wrapper report the parameters of the function inside it, even if it
supplies some of them itself. Only its source code shows what it does with a call.
"""

import ast
import inspect
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache, partial
from inspect import Parameter, Signature
from textwrap import dedent
from types import CodeType, FunctionType, MethodType
from typing import Any, Final

from awa.core.arguments.type_hints import is_untyped
from awa.core.errors import invalid_field
from awa.core.support.annotations import signature_of

LAYERS_MAX: Final = 100
POSITIONAL: Final = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
VARIADIC: Final = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
_METHOD_HINT: Final = (
    "make it a function without `self`, or register the method of an object: "
    "client.task(mailer.send)"
)


def layers(function: Any) -> list[Any]:
    """Return a callable and those that it wraps, the outermost first."""
    chain = [function]
    while len(chain) < LAYERS_MAX and (inner := _wrapped_by(chain[-1])) is not None:
        chain.append(inner)
    return chain


def _wrapped_by(layer: Any) -> Any:
    if isinstance(layer, MethodType):
        return layer.__func__
    if isinstance(layer, partial):
        return layer.func
    return getattr(layer, "__wrapped__", None) or _call_method(layer)


def _call_method(layer: object) -> MethodType | None:
    call = inspect.getattr_static(type(layer), "__call__", None)
    return MethodType(call, layer) if type(call) is FunctionType else None


@dataclass(slots=True)
class Wrapping:
    """The arguments of a function, as its wrappers use them."""

    signature: Signature
    """The parameters that a caller of the outermost wrapper can pass."""
    sees_shape: bool = False
    """True if it can matter which arguments are positional, and which are left out."""
    positional: set[str] = field(default_factory=set)
    """The parameters that a wrapper expects by position."""
    supplied: set[str] = field(default_factory=set)
    """The parameters that a wrapper may fill in."""
    by_keyword: set[str] = field(default_factory=set)
    """The parameters that a wrapper looks for among the keywords."""
    withheld: set[str] = field(default_factory=set)
    """The parameters whose default would get in the way of the value that a wrapper fills in."""


def wrapping(function: Callable[..., Any]) -> Wrapping:
    """Return what the wrappers of a function do. Without any, it has only its signature."""
    *outer, innermost = layers(function)
    wrappers = Wrapping(signature_of(innermost))
    for layer in reversed(outer):
        if isinstance(layer, MethodType):
            wrappers.signature = signature_of(
                MethodType(_stand_in(wrappers.signature), layer.__self__)
            )
        elif isinstance(layer, partial):
            applied = partial(_stand_in(wrappers.signature), *layer.args, **layer.keywords)
            wrappers.signature = signature_of(applied)
            wrappers.supplied |= layer.keywords.keys()
        else:
            if hasattr(layer, "__wrapped__"):
                _add_wrapper(wrappers, layer)
            if isinstance(declared := getattr(layer, "__signature__", None), Signature):
                wrappers.signature = declared
    return wrappers


def _stand_in(signature: Signature) -> Callable[..., None]:
    def function() -> None: ...

    function.__signature__ = signature  # type: ignore[attr-defined]
    return function


def _add_wrapper(wrappers: Wrapping, layer: Any) -> None:
    wrapper = layer if type(layer) is FunctionType else _call_method(layer)
    if wrapper is None:  # written in C, like the wrapper of `functools.cache`
        wrappers.sees_shape = True
        return
    outer = signature_of(wrapper, follow_wrapped=False)
    inner = wrappers.signature
    kinds = [parameter.kind for parameter in outer.parameters.values()]
    if set(kinds).isdisjoint(VARIADIC):
        if all(parameter.kind not in VARIADIC for parameter in inner.parameters.values()):
            wrappers.signature = _annotated_like(outer, inner)
        return
    use = _use_of_arguments(wrapper.__code__)
    wrappers.sees_shape |= tuple(kinds) != VARIADIC or not use.only_passes_on
    wrappers.supplied |= inner.parameters.keys() if use.adds_unnamed else use.keywords
    _add_keywords(wrappers, outer, use)
    named = _positional(outer)
    leading = [count for callee, count in use.leading if _is_wrapped(layer, callee)]
    with suppress(ValueError):  # a default would precede a required parameter
        wrappers.signature = _seen_outside(inner, outer, min(leading, default=len(named)))
    outside = _positional(wrappers.signature)
    if Parameter.VAR_KEYWORD not in kinds:
        wrappers.positional.update(outside)
    elif use.indexed or named != outside[: len(named)]:
        wrappers.positional.update(outside[: len(named) + use.indexed])


def _add_keywords(wrappers: Wrapping, outer: Signature, use: _Use) -> None:
    names = wrappers.signature.parameters.keys()
    read = use.read | {
        name
        for name, parameter in outer.parameters.items()
        if parameter.kind is parameter.KEYWORD_ONLY
    }
    wrappers.by_keyword |= names if use.reads_unnamed else names & (read | use.keywords)
    wrappers.withheld |= use.keywords - (use.required - use.tested)
    if use.adds_unnamed:
        wrappers.withheld |= names - (read - use.tested)


def _positional(signature: Signature) -> list[str]:
    return [
        name for name, parameter in signature.parameters.items() if parameter.kind in POSITIONAL
    ]


def _annotated_like(outer: Signature, inner: Signature) -> Signature:
    """Return the parameters of a wrapper that names them all, with the types of the function."""
    inner_by_name = dict(inner.parameters)
    if len(outer.parameters) == len(inner_by_name):
        inner_by_name = (
            dict(zip(outer.parameters, inner_by_name.values(), strict=True)) | inner_by_name
        )
    parameters = [
        parameter.replace(
            annotation=counterpart.annotation,
            default=counterpart.default
            if parameter.default is parameter.empty
            else parameter.default,
        )
        for name, parameter in outer.parameters.items()
        for counterpart in [inner_by_name.get(name, parameter)]
    ]
    try:
        return outer.replace(parameters=parameters)
    except ValueError:  # a default would precede a required parameter
        return inner


def _seen_outside(inner: Signature, outer: Signature, leading: int) -> Signature:
    """Return the parameters of a wrapper that passes `leading` arguments before its `*args`."""
    named = _positional(outer)
    surplus = leading - len(named)
    filled = [name for name in _positional(inner) if name not in named][: max(surplus, 0)]
    extra = [
        parameter for name, parameter in outer.parameters.items() if name not in inner.parameters
    ]
    parameters = [
        *[parameter for parameter in extra if parameter.kind in POSITIONAL][: max(-surplus, 0)],
        *[parameter for name, parameter in inner.parameters.items() if name not in filled],
    ]
    if all(parameter.kind is not parameter.VAR_KEYWORD for parameter in parameters):
        parameters += [parameter for parameter in extra if parameter.kind is parameter.KEYWORD_ONLY]
    return inner.replace(parameters=parameters)


def _is_wrapped(layer: Any, callee: str) -> bool:
    """Return whether an expression in a wrapper names the function that it wraps."""
    if type(layer) is not FunctionType:
        return getattr(layer, callee.removeprefix("self."), None) is layer.__wrapped__
    cells = dict(zip(layer.__code__.co_freevars, layer.__closure__ or (), strict=True))
    return callee in cells and cells[callee].cell_contents is vars(layer)["__wrapped__"]


@dataclass(slots=True)
class _Use:
    """The uses of `*args` and `**kwargs` in a wrapper's code."""

    only_passes_on: bool = False
    indexed: int = 0  # how many of `args` it reads by position
    keywords: set[str] = field(default_factory=set)  # those that it adds
    adds_unnamed: bool = False
    appends: bool = False  # as in `callee(*args, session)`
    read: set[str] = field(default_factory=set)  # the keywords that it looks up
    required: set[str] = field(default_factory=set)  # of these, with `kwargs[…]`
    tested: set[str] = field(default_factory=set)  # with `in` or `setdefault`
    reads_unnamed: bool = False
    # For each `callee(a, b, *args)`, the callee and the number of arguments before `*args`.
    leading: list[tuple[str, int]] = field(default_factory=list)

    def add_keyword(self, key: ast.expr) -> None:
        if isinstance(key, ast.Constant):
            self.keywords.add(str(key.value))
        else:
            self.adds_unnamed = True

    def add_call(self, call: ast.Call, args: str | None, kwargs: str | None) -> None:
        written = [ast.unparse(argument) for argument in (*call.args, *call.keywords)]
        if f"*{args}" not in written and f"**{kwargs}" not in written:
            return
        self.keywords.update(argument.arg for argument in call.keywords if argument.arg)
        self.adds_unnamed |= any(
            argument[:2] == "**" and argument[2:] != kwargs for argument in written
        )
        if f"*{args}" in written:
            count = written.index(f"*{args}")
            self.leading.append((ast.unparse(call.func), count))
            self.appends |= count + 1 < len(call.args)

    def add_lookup(self, node: ast.AST, kwargs: str | None) -> bool:
        """Note the keyword that a node reads or writes, and return whether there is one."""
        match node:
            case ast.Subscript(ast.Name(name), key, context) if name == kwargs:
                groups = [] if isinstance(context, ast.Store) else [self.read, self.required]
            case ast.Compare(key, [ast.In() | ast.NotIn()], [ast.Name(name)]) if name == kwargs:
                groups = [self.read, self.tested]
            case ast.Call(
                ast.Attribute(ast.Name(name), "get" | "pop" | "setdefault" as method), [key, *_]
            ) if name == kwargs:
                groups = [self.tested if method == "setdefault" else self.read]
            case ast.Call(ast.Attribute(ast.Name(name), "update")) if name == kwargs:
                return True
            case _:
                return False
        if isinstance(key, ast.Constant):
            for group in groups:
                group.add(str(key.value))
        else:
            self.reads_unnamed |= any(group is self.read for group in groups)
        return True


@cache
def _use_of_arguments(code: CodeType) -> _Use:
    """Read the source of a wrapper. Without it, assume that the wrapper may do anything."""
    try:
        tree = ast.parse(dedent(inspect.getsource(code))).body[0]
    except OSError, SyntaxError:
        tree = None
    if not isinstance(tree, ast.FunctionDef | ast.AsyncFunctionDef):
        return _Use(adds_unnamed=True, keywords={c for c in code.co_consts if isinstance(c, str)})
    args, kwargs = (
        argument.arg if argument else None for argument in (tree.args.vararg, tree.args.kwarg)
    )
    use = _Use()
    mentions = 0
    callees = []
    unexplained: Counter[str | None] = Counter()  # mentions that neither pass on nor look up
    spreads = False
    for node in ast.walk(tree):
        unexplained[kwargs] -= use.add_lookup(node, kwargs)
        match node:
            case ast.Name(name, context) if name in (args, kwargs):
                mentions += 1
                unexplained[name] += 1
                use.adds_unnamed |= isinstance(context, ast.Store)
            case ast.Subscript(ast.Name(name), ast.Constant(int(index))) if name == args:
                use.indexed = max(use.indexed, index + 1)
            case ast.Assign([ast.Tuple(targets)], ast.Name(name)) if name == args:
                use.indexed = max(
                    use.indexed, sum(isinstance(target, ast.Name) for target in targets)
                )
            case ast.Subscript(ast.Name(name), key, ast.Store()) if name == kwargs:
                use.add_keyword(key)
            case ast.Call(ast.Attribute(ast.Name(name), "setdefault" | "update")) if name == kwargs:
                use.keywords.update(keyword.arg for keyword in node.keywords if keyword.arg)
                use.add_keyword(node.args[0] if node.args else ast.Constant(None))
            case ast.Call(callee):
                use.add_call(node, args, kwargs)
                written = [ast.unparse(argument) for argument in (*node.args, *node.keywords)]
                spreads |= any(argument.startswith("*") for argument in written)
                if f"*{args}" in written or args is None:
                    unexplained.subtract(
                        argument.lstrip("*") for argument in written if argument[0] == "*"
                    )
                if ast.unparse(node) == f"{ast.unparse(callee)}(*{args}, **{kwargs})":
                    callees.append(ast.unparse(callee))
    # It hands `kwargs` as a whole to other code, which has no `args` to look at instead.
    use.reads_unnamed |= unexplained[kwargs] > 0 and not (unexplained[args] > 0 or use.appends)
    rebuilds_call = spreads and args is not None and not use.leading  # as `mock.patch` does
    use.adds_unnamed |= use.appends or rebuilds_call
    use.only_passes_on = len(set(callees)) == 1 and mentions == 2 * len(callees)
    return use


def refuse_method(function: Any) -> None:
    """Raise ValidationError for a method that is still in its class body, without an object."""
    name = getattr(function, "__qualname__", "")
    owner = name.rpartition(".")[0]
    if not isinstance(function, classmethod):
        if not owner or owner.endswith(">"):
            return
        match list(wrapping(function).signature.parameters.values()):
            case [Parameter(name="self" | "cls") as first, *_] if is_untyped(first):
                pass
            case _:
                return
    raise invalid_field(
        "handler", f"{name} is a method, and a job has no object to call it on", hint=_METHOD_HINT
    )
