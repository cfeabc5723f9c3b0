"""Run the last release's examples and tests on today's code: `make compat`.

This is a program that prepares the release's files, and the pytest plugin that selects among them.
Test files that haven't changed are left out, because the ordinary test runs cover them. The shared
fixtures are today's, because they know the internals.
"""

import ast
import inspect
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path
from types import ModuleType

import pytest

from tests.upgrades.releases import OLDER_COMMIT, ROOT

ACCEPTED = "tests/upgrades/accepted.toml"
FROM_TODAY = (
    "tests/conftest.py",
    "tests/selection/crosschecked.txt",
    "tests/upgrades/compat.py",
    ACCEPTED,
)
EXAMPLES = "tests/docs/test_code_blocks.py"
ABOUT_THE_PROJECT = re.compile(
    r"tests/(bench|concurrency|conventions|docs|guarantees|soak|stress|upgrades)/"
)
PUBLIC = re.compile(r"awa(\.(asgi|bridge|events|testing|contrib(\.\w+)?))?")


def main(options: list[str]) -> int:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        subprocess.run(["tar", "-x", "-C", name], input=git("archive", OLDER_COMMIT), check=True)
        shutil.rmtree(folder / "src")
        (folder / "src").symlink_to(ROOT / "src")
        moves = moved_files()
        follow_moves(folder, {old: new for old, new in moves.items() if old.startswith("src/")})
        follow_renames(folder)
        shutil.copytree(ROOT / "tests/fixtures", folder / "tests/fixtures", dirs_exist_ok=True)
        for file in FROM_TODAY:
            shutil.copy(ROOT / file, folder / file)
        command = [sys.executable, "-m", "pytest", "-p", "tests.upgrades.compat", "-rfEs"]
        command += [*options, f"{EXAMPLES}::test_code_blocks_run", *changed(folder, moves)]
        return subprocess.call(command, cwd=folder)


def git(*arguments: str) -> bytes:
    return subprocess.check_output(["git", "-C", str(ROOT), *arguments])


def moved_files() -> dict[str, str]:
    """Return today's path of each Python file that has been moved since the release."""
    options = ("--reverse", "--format=", "--name-status", "--find-renames", "--diff-filter=R")
    origins: dict[str, str] = {}
    for line in git("log", *options, f"{OLDER_COMMIT}..", "--", "*.py").decode().splitlines():
        _, old, new = line.split("\t")
        origins[new] = origins.pop(old, old)
    return {old: new for new, old in origins.items()}


def follow_moves(folder: Path, moves: dict[str, str]) -> None:
    """Rewrite the names of moved modules, so that the old test files can be imported."""
    names = {module_of(old): module_of(new) for old, new in moves.items()}

    def renamed(found: re.Match[str]) -> str:
        old = next((name for name in names if f"{found[0]}.".startswith(f"{name}.")), None)
        return found[0].replace(old, names[old], 1) if old else found[0]

    def imports(found: re.Match[str]) -> str:
        if not any(f"{found[1]}.{word}" in names for word in re.findall(r"\w+", found[2])):
            return found[0]
        statements = []
        for words in map(str.split, found[2].split(",")):
            old = f"{found[1]}.{words[0]}"
            package, _, name = names.get(old, old).rpartition(".")
            statements.append(f"from {package} import {name} as {words[-1]}")
        return "\n".join(statements)

    for file in folder.glob("tests/**/*.py"):
        text = re.sub(r"\bawa(\.\w+)+", renamed, file.read_text())
        file.write_text(re.sub(r"(?m)^from (awa\.[\w.]+) import ([\w, ]+)$", imports, text))


def follow_renames(folder: Path) -> None:
    """Replace the internal names that ACCEPTED lists as renamed."""
    renames = tomllib.loads((ROOT / ACCEPTED).read_text()).get("renamed", {})
    for file in folder.glob("tests/**/*.py"):
        text = file.read_text()
        for old, new in renames.items():
            text = re.sub(rf"\b{re.escape(old)}\b", new, text)
        file.write_text(text)


def module_of(path: str) -> str:
    return path.removeprefix("src/").removesuffix(".py").replace("/", ".")


def changed(folder: Path, moves: dict[str, str]) -> list[str]:
    """Return the test files of which a statement, or one of their helpers', is gone or edited."""

    @cache
    def differs(path: str) -> bool:
        return not statements_of(folder / path) <= statements_of(ROOT / moves.get(path, path))

    def with_helpers(path: str) -> list[str]:
        helpers = re.findall(r"(?m)^from (tests\.[\w.]+) import", (folder / path).read_text())
        return [path, *(f"{name.replace('.', '/')}.py" for name in helpers)]

    paths = sorted(str(file.relative_to(folder)) for file in folder.glob("tests/**/test_*.py"))
    paths = [path for path in paths if not ABOUT_THE_PROJECT.match(moves.get(path, path))]
    return [path for path in paths if any(map(differs, with_helpers(path)))]


def statements_of(file: Path) -> set[str]:
    body = ast.parse(file.read_text()).body if file.exists() else []
    return {ast.dump(node) for node in body if not isinstance(node, ast.Import | ast.ImportFrom)}


def is_internal(module: str) -> bool:
    return module.startswith("awa.") and not PUBLIC.fullmatch(module)


@cache
def internal_names(file: Path) -> set[str]:
    return {
        alias.asname or alias.name
        for node in ast.walk(ast.parse(file.read_text()))
        if isinstance(node, ast.ImportFrom) and is_internal(node.module or "")
        for alias in node.names
    }


def needs_internals(item: pytest.Function) -> bool:
    source = inspect.getsource(item.function)
    uses_name = internal_names(item.path) & set(re.findall(r"(?<![.\w])\w+", source))
    knows_the_layout = "chromium" in item.fixturenames
    return bool(uses_name or knows_the_layout or re.search(r'setattr\(\s*f?"awa\.', source))


class OldModule(pytest.Module):
    """A test file that is skipped if it imports an internal name that no longer exists."""

    def collect(self):
        try:
            return super().collect()
        except (self.CollectError, AttributeError) as error:
            match error.__cause__ or error:
                case ImportError(name=str(name)) | AttributeError(obj=ModuleType(__name__=name)):
                    # Another test file lacks its names if it has been skipped halfway.
                    if is_internal(name) or name.startswith("tests."):
                        pytest.skip(f"{self.nodeid} needs {name}", allow_module_level=True)
            raise


def pytest_pycollect_makemodule(module_path: Path, parent: pytest.Collector) -> OldModule:
    return OldModule.from_parent(parent, path=module_path)


def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    items[:] = [one for one in items if one.nodeid.startswith(EXAMPLES) or not needs_internals(one)]
    for difference in tomllib.loads((ROOT / ACCEPTED).read_text()).get("difference", ()):
        for item in items:
            if any(fnmatchcase(item.nodeid, f"tests/{test}*") for test in difference["tests"]):
                item.add_marker(pytest.mark.xfail(reason=difference["reason"], run=False))


@pytest.fixture(autouse=True)
def _any_wording(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """The examples must run, but the wording of what they print isn't promised."""
    if request.node.nodeid.startswith(EXAMPLES):
        monkeypatch.setattr(request.module, "missing_line", lambda *_: None)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
