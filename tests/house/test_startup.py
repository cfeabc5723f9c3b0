"""Programs load the parts of Awa and the large libraries only when they use them."""

import ast
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest

import awa

SOURCE = Path(awa.__file__).parent
PACKAGES = [path for path in sorted(SOURCE.rglob("__init__.py")) if "lazy." in path.read_text()]
MAKERS = ("lazy.module", "lazy.name", "lazy.hint")


def loaded_by(program: str) -> set[str]:
    report = "\nimport sys; print(*sys.modules)"
    output = subprocess.check_output([sys.executable, "-c", program + report], text=True)
    return set(output.splitlines()[-1].split())


def lazy_blocks(tree: ast.Module) -> list[ast.If]:
    blocks = [node for node in tree.body if isinstance(node, ast.If)]
    return [block for block in blocks if ast.unparse(block.test) == "TYPE_CHECKING"]


def mistakes(source: str) -> list[str]:
    """Return the lazy names that differ from their import, or whose use wouldn't load them."""
    tree = ast.parse(source)
    imported, deferred, hints = {}, {}, set()
    for block in lazy_blocks(tree):
        for line in block.body:
            for one in getattr(line, "names", ()):
                path = f"{line.module}.{one.name}" if hasattr(line, "module") else one.name
                imported[one.asname or one.name] = path
        for line in block.orelse:
            if ast.unparse(line).partition(" = ")[2].startswith(MAKERS):
                if line.value.func.attr == "hint":
                    hints.add(line.targets[0].id)
                deferred[line.targets[0].id] = ".".join(one.value for one in line.value.args)
    loading, annotations = set(), {one for block in lazy_blocks(tree) for one in ast.walk(block)}
    for node in ast.walk(tree):
        if isinstance(node, ast.Call | ast.Attribute):
            loading.add(node.func if isinstance(node, ast.Call) else node.value)
        if isinstance(node, ast.AnnAssign) and ast.unparse(node.annotation) == "TypeAlias":
            annotations.update(ast.walk(node.value))
        for field in ("annotation", "returns"):
            if annotation := getattr(node, field, None):
                annotations.update(ast.walk(annotation))
    return [name for name, path in deferred.items() if imported.get(name) != path] + [
        f"{node.id} in line {node.lineno}"
        for node in ast.walk(tree)
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load) and node.id in imported
        if node not in annotations and not (node.id in deferred.keys() - hints and node in loading)
    ]


def test_lazy_names_match_their_imports_and_are_only_called_or_asked_for_attributes():
    example = "if TYPE_CHECKING:\n from a import B, C\nelse:\n B = lazy.name('a', 'b')\n"
    assert mistakes(example + "B.c, B()\nx is B\nC()") == ["B", "B in line 6", "C in line 7"]
    sources = {path: path.read_text() for path in SOURCE.rglob("*.py")}
    found = {str(path): mistakes(text) for path, text in sources.items() if "lazy." in text}
    assert {path: names for path, names in found.items() if names} == {}


@pytest.mark.parametrize("path", PACKAGES, ids=lambda path: path.parent.name)
def test_package_has_the_names_that_type_checkers_see(path):
    package = import_module(".".join(path.parent.relative_to(SOURCE.parent).parts))
    declared = {}
    for block in lazy_blocks(ast.parse(path.read_text())):
        exec(ast.unparse(block.body), declared)
    for name in {*declared, *getattr(package, "__all__", ())} - {"__builtins__"}:
        assert name in dir(package)
        assert getattr(package, name) is declared.get(name, getattr(package, name))
    assert not hasattr(package, "Clint")
