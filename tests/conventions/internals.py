"""Find the uses of other programs' private and undocumented parts in the source.

A private name counts as Awa's own if Awa defines it anywhere, unless it is read from an import, or
inherited from a library's class. So a library's attribute that shares its name with one of Awa's
can go unnoticed.
"""

import ast
import sys
from collections.abc import Iterator
from functools import cache

from tests.conventions.walk import SOURCE

# The modules of libraries that their documentation describes, besides their top levels.
DOCUMENTED_MODULES = (
    *("asgiref.sync", "celery.exceptions", "celery.result", "kombu.exceptions"),
    *("django.apps", "django.conf", "django.contrib", "django.core", "django.db", "django.utils"),
    *("django.core.exceptions", "django.core.management.base", "django.core.management.commands"),
    *("django.db.models.signals", "django.shortcuts", "django.template.response", "django.urls"),
    *("asgiref.local", "django.core.cache", "django.utils.timezone", "jinja2.runtime"),
    *("django.utils.module_loading", "opentelemetry.trace", "pydantic.fields", "typer.core"),
    *("fastapi.exceptions", "fastapi.openapi.utils", "fastapi.responses", "fastapi.routing"),
    *("fastapi.sse", "prometheus_client.core", "prometheus_client.registry", "psycopg.abc"),
    *("psycopg.adapt", "psycopg.conninfo", "psycopg.errors", "psycopg.pq", "psycopg.pq.abc"),
    *("psycopg.rows", "psycopg.sql", "psycopg2.extensions", "sentry_sdk.scope", "sqlalchemy.exc"),
)
DOCUMENTED_PACKAGES = ("psycopg.types.", "rich.", "starlette.")
# Python documents these, despite their underscores.
DOCUMENTED_NAMES = {
    *("_asdict", "_field_defaults", "_fields", "_make", "_replace"),
    *("_current_frames", "_exit", "_getframe"),
}
# These look public, but are undocumented, or documented as liable to change.
UNSTABLE_NAMES = {
    *("co_code", "get_referents", "get_referrers", "getrefcount", "opmap", "opname"),
    *("body_field", "dependant", "original_router", "__pydantic_decorators__"),
    *("single_thread_executor", "thread_sensitive_context", "write_paused", "dedup"),
}


@cache
def uses_by_module() -> dict[str, set[str]]:
    """Return the uses of each module that has any."""
    trees = {
        path.relative_to(SOURCE).as_posix(): ast.parse(path.read_text())
        for path in SOURCE.rglob("*.py")
    }
    own = {name for tree in trees.values() for name in defined_in(tree)}
    return {module: uses for module, tree in trees.items() if (uses := uses_in(tree, own))}


def defined_in(tree: ast.AST) -> Iterator[str]:
    """Yield the names of functions, classes, variables, slots and the attributes of `self`."""
    for node in ast.walk(tree):
        match node:
            case ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name):
                yield name
            case ast.Name(name, ast.Store()) | ast.Attribute(ast.Name("self"), name, ast.Store()):
                yield name
        match node:
            case ast.Assign([ast.Name("__slots__")], ast.Tuple(slots)):
                yield from (slot.value for slot in slots if isinstance(slot, ast.Constant))


def uses_in(tree: ast.AST, own: set[str]) -> set[str]:
    """Return the private names, undocumented modules and replaced attributes of a module."""
    imported = dict(_foreign_imports(tree))
    uses = {use for path in imported.values() if (use := _unstable_import(path))}
    for node in ast.walk(tree):
        match node:
            case ast.Attribute(owner, name, ast.Store()) if _root(owner) in imported:
                if not name.endswith(("hook", "showwarning")) and _root(owner) != "sys":  # settable
                    uses.add(f"{ast.unparse(node)}=")
            case (
                ast.Attribute(owner, name)
                | ast.Call(ast.Name("getattr" | "hasattr" | "setattr"), [owner, ast.Constant(str(name)), *_])
                | ast.Call(ast.Attribute(_, "__setattr__"), [owner, ast.Constant(str(name)), *_])
            ):  # fmt: skip
                is_foreign = name not in own or _root(owner) in imported
                if name in UNSTABLE_NAMES or (is_foreign and _is_private(name)):
                    uses.add(name)
            case ast.Call(function, _, keywords) if _root(function) in imported:
                names = {one.arg for one in keywords if one.arg} - own  # as in dataclasses.replace
                uses.update(filter(_is_private, names))
            case ast.ClassDef(bases=[base, *_]) if _root(base) in imported:
                if imported[_root(base)][0].partition(".")[0] not in ("abc", "typing"):
                    uses.update(_inherited(node))
    return uses


def _foreign_imports(tree: ast.AST) -> Iterator[tuple[str, tuple[str, str]]]:
    """Yield each name that is imported from outside Awa, with its module and its name there."""
    for node in ast.walk(tree):
        match node:
            case ast.Import(names):
                for name in names:
                    if name.name.partition(".")[0] != "awa":
                        yield name.asname or name.name, (name.name, "")
            case ast.ImportFrom(str(module), names, 0) if module.partition(".")[0] != "awa":
                yield from ((name.asname or name.name, (module, name.name)) for name in names)


def _unstable_import(path: tuple[str, str]) -> str | None:
    module, name = path
    package, *inner = module.split(".")
    if package == "unittest" or any(map(_is_private, (package, *inner))):
        return module
    if _is_private(name) or name in UNSTABLE_NAMES:
        return name
    is_documented = module in DOCUMENTED_MODULES or module.startswith(DOCUMENTED_PACKAGES)
    return None if is_documented or not inner or package in sys.stdlib_module_names else module


def _inherited(kind: ast.ClassDef) -> Iterator[str]:
    """Yield the private members that a class takes from its base class."""
    own = set(defined_in(kind))
    for node in ast.walk(kind):
        match node:
            case ast.Attribute(ast.Name("self"), name) if _is_private(name) and name not in own:
                yield name
            case ast.Attribute(ast.Call(ast.Name("super")), name) if _is_private(name):
                yield name


def _root(node: ast.expr) -> str:
    while isinstance(node, ast.Attribute | ast.Subscript):
        node = node.value
    return node.id if isinstance(node, ast.Name) else ""


def _is_private(name: str) -> bool:
    is_special = name.endswith("__") or name.startswith("_awa")
    return name.startswith("_") and not is_special and name not in DOCUMENTED_NAMES
