"""Every name of Awa that the manual mentions exists."""

import re
import subprocess
import sys
from enum import EnumType
from functools import cache
from importlib import import_module
from pathlib import Path
from types import ModuleType, UnionType
from typing import Any, TypeVar, Union, get_args, get_origin, get_type_hints

import pytest

import awa
from awa.contrib.django.clients import DjangoClient
from tests.conventions.walk import SOURCE
from tests.docs.pages import name_of, pages

MENTION = re.compile(r"(?<![\w./:-])(awa|client|fleet|tx|job|task)((?:\.[A-Za-z_]\w*)+)")
OWNERS = {
    "awa": [awa],
    "client": [awa.AsyncClient(), awa.Client(), DjangoClient],
    "fleet": [awa.Fleet({"eu": "postgresql://"})],
    "tx": [awa.Transaction],
    "job": [awa.Job],
    "task": [awa.FunctionTask],
}
MANUAL = ("README.md", "docs/guide/", "docs/reference/", "docs/explain/")
PERMISSION = re.compile(r"awa\.(view|change|delete)_(job|queue)")  # Django derives these


def exists(owner, names):
    """Follow the attributes of a module, an object or a class."""
    if not names or owner is Any or isinstance(owner, TypeVar):  # a user's value can have any name
        return True
    name, *rest = names
    if not hasattr(owner, name) and hasattr(owner, "__path__"):
        try:
            import_module(f"{owner.__name__}.{name}")
        except ModuleNotFoundError:
            return False
    if isinstance(owner, ModuleType):
        return hasattr(owner, name) and exists(getattr(owner, name), rest)
    if name not in dir(owner) and name not in getattr(owner, "__annotations__", ()):
        return False
    return not rest or any(exists(value, rest) for value in values_of(owner, name))


def values_of(owner, name):
    """Return the value of an attribute, or its possible types if only instances have a value."""
    value = getattr(owner, name, None)
    if isinstance(value, property):
        hint = get_type_hints(value.fget)["return"]
    elif isinstance(owner, type) and name in (fields := get_type_hints(owner)):
        hint = fields[name]
    else:
        return [value]
    if isinstance(hint, EnumType):
        return list(hint)
    choices = get_args(hint) if get_origin(hint) in (Union, UnionType) else [hint]
    return [get_origin(choice) or choice for choice in choices]


def text_about_awa(page):
    """Leave out the first column of the tables that compare another library with Awa."""
    text = page.read_text()
    return re.sub(r"(?m)^\|[^|]*", "", text) if page.name.startswith("from-") else text


@cache
def other_names():
    """Return the objects of the schema, and texts such as the names of loggers and attributes."""
    sql, python = ("".join(map(Path.read_text, SOURCE.rglob(glob))) for glob in ("*.sql", "*.py"))
    return {*re.findall(r"\bawa\.\w+", sql), *re.findall(r'"(awa\.[\w.]+)"', python)}


def unknown_names(text):
    return [
        found[0]
        for found in MENTION.finditer(text)
        if not any(exists(owner, found[2].split(".")[1:]) for owner in OWNERS[found[1]])
        and found[0] not in other_names()
        and not PERMISSION.fullmatch(found[0])
    ]


def test_names_in_the_manual_exist():
    missing = {
        (name_of(page), name)
        for page in pages()
        if name_of(page).startswith(MANUAL)
        for name in unknown_names(text_about_awa(page))
    }
    assert sorted(missing) == []


@pytest.mark.parametrize(
    "name",
    [
        "client.bulk.cancel",
        "fleet.bulk.cancel",
        "awa.AsyncClient.bulk.cancel",
        "awa.step.options",
        "awa.testing.drain",
        "awa.contrib.django.backend.AwaBackend",
        "job.state.value",
        "job.metadata.get",
        "job.finalized_at.year",
        "tx.connection.execute",
    ],
)
def test_every_attribute_of_a_name_is_checked(name):
    wrong = name.rpartition(".")[0] + ".no_such_method"
    assert unknown_names(f"{name} {wrong}") == [wrong]


def test_modules_need_no_import_of_their_own():
    program = "import awa; assert 'asgi' not in dir(awa); awa.asgi.create_app, awa.testing.drain"
    subprocess.run([sys.executable, "-c", program], check=True)
