"""Programs load the parts of Awa and the large libraries only when they use them."""

import ast
import inspect
import py_compile
import subprocess
import sys
import zipfile
from importlib import import_module
from pathlib import Path
from typing import get_type_hints

import pytest
from hypothesis import given
from hypothesis import strategies as st

import awa
from awa.core.db import urls

SOURCE = Path(awa.__file__).parent
PACKAGES = [path for path in sorted(SOURCE.rglob("__init__.py")) if "lazy." in path.read_text()]
EXPORTING = [path for path in sorted(SOURCE.rglob("*.py")) if "lazy.exports(" in path.read_text()]
MAKERS = ("lazy.module", "lazy.name", "lazy.hint")
LARGE = ("psycopg", "pydantic", "prometheus_client", "opentelemetry", "fastapi")
LATER = (*LARGE, "typer", "rich", "awa.apps.worker", "awa.batch.kinds", "awa.core.engine")
TASKS_MAX_MODULES = 100
HELP_MAX_MODULES = 20

DEFINE_TASKS = """
import dataclasses, uuid, awa
client = awa.{client}("postgresql://shop:p%40ss@db.example.org:5432/shop?sslmode=require")

@client.task(queue="email")
async def send(job: awa.Job, to: list[str], order: uuid.UUID | None = None, note=""): ...

@dataclasses.dataclass
class Invoice:
    id: int

@client.task(Invoice)
def bill(job): ...
"""
USE_OWN_POOL = """
import asyncio, awa, psycopg_pool
async def main():
    options = dict(min_size=1, max_size=1, kwargs=dict(autocommit=True), open=False)
    async with psycopg_pool.AsyncConnectionPool({url!r}, **options) as pool:
        async with pool.connection() as conn:
            await conn.execute("SELECT 1")
        await awa.AsyncClient(pool).insert(dict(n=1), kind="k")
asyncio.run(main())
"""
ENQUEUE_IN_THREADS = """
import concurrent.futures, awa
client = awa.Client({url!r})

@client.task
def add(n: int): ...

with concurrent.futures.ThreadPoolExecutor(4) as threads:
    calls = [lambda: add.enqueue_sync(1), client.list_jobs, client.list_rules, client.queue_stats]
    list(threads.map(lambda call: call(), calls))
"""
FORK_DURING_AN_IMPORT = """
import os, threading
from awa.core import lazy
thread = threading.Thread(target=lazy._loading.acquire)
thread.start()
thread.join()
if not (pid := os.fork()):
    stays_held = "unlocked" not in repr(lazy._loading)
    os._exit(stays_held)
assert os.waitpid(pid, 0)[1] == 0
"""


def loaded_by(program: str) -> set[str]:
    report = "\nimport sys; print(*sys.modules)"
    output = subprocess.check_output([sys.executable, "-c", program + report], text=True)
    return set(output.splitlines()[-1].split())


@pytest.mark.parametrize("client", ["AsyncClient", "Client"])
def test_defining_tasks_loads_no_driver_worker_metrics_or_operations(client):
    loaded = loaded_by(DEFINE_TASKS.format(client=client))
    assert {name for name in loaded if name.startswith(LATER)} == set()
    assert len({name for name in loaded if name.startswith("awa.")}) <= TASKS_MAX_MODULES


@pytest.mark.parametrize("option", ["--help", "--version"])
def test_help_loads_no_command(option):
    loaded = loaded_by(f"from awa.__main__ import main; assert main([{option!r}]) == 0")
    assert {name for name in loaded if name.startswith((*LARGE, "asyncio", "awa.batch"))} == set()
    assert len({name for name in loaded if name.startswith("awa.")}) <= HELP_MAX_MODULES


def test_pool_that_connected_before_the_first_use_of_awa_works(database_url):
    loaded_by(USE_OWN_POOL.format(url=database_url))


def test_open_loads_the_engine_for_the_first_enqueue(database_url):
    heavy = ("awa.core", "psycopg", "prometheus_client", "opentelemetry")
    opened = f"import awa; client = awa.Client({database_url!r}); client.open()"
    enqueued = loaded_by(opened + "\n@client.task\ndef add(n: int): ...\nadd.enqueue_sync(1)")
    assert {name for name in enqueued - loaded_by(opened) if name.startswith(heavy)} == set()


def test_first_enqueues_of_several_threads_work(database_url):
    loaded_by(ENQUEUE_IN_THREADS.format(url=database_url))


def test_fork_does_not_wait_for_an_import_in_another_thread():
    loaded_by(FORK_DURING_AN_IMPORT)


def test_names_are_exported_from_an_archive_without_source(tmp_path):
    needed = loaded_by("import awa; awa.JobState")
    with zipfile.ZipFile(archive := tmp_path / "app.zip", "w") as packed:
        for name in (name for name in needed if name.split(".")[0] == "awa"):
            source = Path(import_module(name).__file__)
            inside = source.relative_to(SOURCE.parent).with_suffix(".pyc")
            packed.write(py_compile.compile(source, tmp_path / inside, str(inside)), inside)
    loaded_by(
        f"import sys; sys.path.insert(0, {str(archive)!r}); import awa\n"
        "assert awa.__file__.endswith('.pyc') and awa.JobState.__module__ == 'awa.core.states'"
    )


def test_annotations_of_the_client_can_be_evaluated():
    for _, method in inspect.getmembers(awa.AsyncClient, inspect.isfunction):
        if method.__name__ == "__init__" or not method.__name__.startswith("_"):
            assert "lazy" not in repr(get_type_hints(method))


@given(st.from_regex(urls._PLAIN, fullmatch=True))
def test_urls_that_are_not_parsed_are_valid(url):
    assert urls._parsed(url, "the URL") == url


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


@pytest.mark.parametrize("path", EXPORTING, ids=lambda path: path.parent.name)
def test_table_of_exports_equals_the_imports_for_type_checkers(path):
    (block,) = lazy_blocks(ast.parse(path.read_text()))
    imported = {
        (line.module, alias.name if alias.asname == alias.name else ast.unparse(alias))
        for line in block.body
        for alias in line.names
    }
    (assignment,) = block.orelse
    table = ast.literal_eval(assignment.value.args[1])
    assert {(module, name) for module, names in table.items() for name in names} == imported


def test_exports_work_if_an_import_hook_has_added_code_to_the_package():
    """Runtime type checkers such as beartype do that."""
    added = "from math import *\nruns.append(pi)\n"
    namespace = {"__name__": "awa", "runs": []}
    exec(added + Path(awa.__file__).read_text(), namespace)
    assert namespace["__getattr__"]("JobState") is awa.JobState
    assert len(namespace["runs"]) == 1
