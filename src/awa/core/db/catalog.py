"""Load SQL from the package: statements by name, and the schema.

A statement is called `folder/name`: `engine/claim` is defined below `-- name: claim` in an .sql
file of the folder `core/engine`. `pg_stat_activity` shows the same name in the statement's comment.

A schema keeps its jobs in one of two storages. In `core/schema`, the folders `migrations`,
`functions` and `views` hold the shared SQL, and their subfolders `lanes` and `canonical` hold the
SQL of each storage. The functions of a feature are in its folder `sql`. `core/schema/order.txt`
lists all functions and views.

A function needs no statement of its own: the name `awa.rotate` calls that function.
"""

import re
from collections.abc import Iterator
from functools import cache
from hashlib import sha256
from importlib.resources import files
from importlib.resources.abc import Traversable
from typing import Final, Literal, TypeAlias

Storage: TypeAlias = Literal["lanes", "canonical"]
LANES: Final = "lanes"
CANONICAL: Final = "canonical"
STORAGES: Final[tuple[Storage, ...]] = (LANES, CANONICAL)

# Columns that keep their values when a job's row is copied to another table. In SQL files,
# `kept_columns` is replaced by all of them, and `j.kept_columns` by the same columns of the alias
# `j`.
KEPT_COLUMNS: Final = (
    "unique_key",
    "route_key",
    "concurrency_key",
    "concurrency_limit",
    "parent_step",
    "replaced_at",
)

# `unless_large(j.args, 64)` expands to the column, or to a placeholder if the value exceeds 64 KiB
# times the transaction's awa.omit_large, if set. Only the stored size is known without reading a
# value, and compression can shrink it 250 times, so compressed values have a lower limit.
# Small values are also measured as text, because jsonb stores 1e100000 in a few bytes.
# Instead of a number, `per_row` divides 4 MiB among the rows of a page.
_UNLESS_LARGE = re.compile(r"\bunless_large\(([\w.]+), (\w+)\)")
_PER_ROW = "least(64, 4096 / greatest(%(max_rows)s, 1))"
_KIB = r"(SELECT nullif(current_setting('awa.omit_large', true), '')::int * \2)"
_SIZE_CHECK = rf"""CASE WHEN CASE WHEN {_KIB} IS NULL THEN false
        WHEN pg_column_size(\1) > {_KIB} * 1024 THEN true
        WHEN pg_column_compression(\1) IS NOT NULL AND pg_column_size(\1) > {_KIB} * 256 THEN true
        ELSE octet_length(\1::text) > {_KIB} * 1024 END
    THEN json_build_object('_awa_omitted', 'too large to show', 'stored_bytes', pg_column_size(\1))
    ELSE \1::json END"""

_PACKAGE = files("awa")
_SCHEMA = _PACKAGE.joinpath("core", "schema")
_KEPT = re.compile(r"\b(\w+\.)?kept_columns\b")
_NAME = re.compile(r"^-- name: (\w+)\n", re.M)
_ROUTINE = re.compile(
    r"^CREATE (?:OR REPLACE )?(FUNCTION|PROCEDURE) awa\.(\w+)\s*\((.*?)\)\s+(?:RETURNS|LANGUAGE)",
    re.M | re.S,
)
_CREATED = re.compile(
    r"\bCREATE (?:[A-Z]+ )*?(?:TABLE|VIEW|SEQUENCE|TYPE|DOMAIN) [A-Z ]*awa\.(\w+)"
)
_RENAMED = re.compile(r"\bALTER TABLE awa\.\w+ RENAME TO (\w+)")
# Arrays that the driver writes faster in the binary format.
_BINARY: Final = {"smallint[]", "int[]", "bigint[]", "text[]", "timestamptz[]"}


@cache
def text(name: str) -> str:
    """Return the statement `folder/name` without its header, marked with `/* awa:folder/name */`.

    `awa.name` is a call of that function, with a value for each of its parameters: `%(queue)s` for
    `p_queue`. Raises KeyError for an unknown name.
    """
    if name.startswith("awa."):
        return _calls()[name]
    return f"/* awa:{name} */ {_statements()[name]}"


@cache
def migrations(storage: Storage = LANES) -> tuple[tuple[str, str], ...]:
    """Return (name, SQL) of each migration of a storage, in order."""
    folder = _SCHEMA.joinpath("migrations")
    entries = [*folder.iterdir(), *folder.joinpath(storage).iterdir()]
    sql_files = (file for file in entries if file.name.endswith(".sql"))
    return tuple(sorted((file.name.removesuffix(".sql"), _read(file)) for file in sql_files))


@cache
def definitions(storage: Storage = LANES) -> tuple[tuple[str, str], ...]:
    """Return (`folder/name`, SQL) of each file of functions or views of a storage, in order."""
    sources = []
    for line in _read(_SCHEMA.joinpath("order.txt")).splitlines():
        if line and not line.startswith("#"):
            path = line.format(storage=storage)
            *_, folder, name = path.replace("/sql/", "/").removesuffix(".sql").split("/")
            if folder == storage or folder not in STORAGES:
                sources.append((f"{folder}/{name}", _read(_PACKAGE.joinpath(path))))
    return tuple(sources)


def upgrade(name: str) -> str:
    """Return a script of the folder `upgrades`, which only older schemas need."""
    return _read(_SCHEMA.joinpath("upgrades", f"{name}.sql"))


def definitions_checksum(storage: Storage = LANES) -> str:
    """Return one checksum over all functions and views.

    If it changed, they must be applied again.
    """
    digest = sha256()  # in parts, because all sources together take megabytes
    for _, source in definitions(storage):
        digest.update(source.encode())
    return digest.hexdigest()


def created_names() -> set[str]:
    """Return the names of the tables, views, sequences, types and functions of both storages.

    A function is `name(p_one, p_two)`, which tells it from an application's overload.
    """
    files = (file for storage in STORAGES for file in migrations(storage) + definitions(storage))
    return {name for _, source in files for name in _created_by(source)}


@cache
def _created_by(source: str) -> tuple[str, ...]:
    routines = (
        f"{name}({', '.join(words[0] for words in _parameters(declared, without='OUT'))})"
        for _, name, declared in _ROUTINE.findall(source)
    )
    return (*_CREATED.findall(source), *_RENAMED.findall(source), *routines)


def checksum(source: str) -> str:
    """Return the SHA-256 checksum that is recorded with a migration."""
    return sha256(source.encode()).hexdigest()


@cache
def _statements() -> dict[str, str]:
    statements: dict[str, str] = {}
    for file, folder in _statement_files():
        _, *parts = _NAME.split(_read(file))
        for name, source in zip(parts[::2], parts[1::2], strict=True):
            statements[f"{folder}/{name}"] = _UNLESS_LARGE.sub(_size_check, _without_header(source))
    return statements


def _size_check(call: re.Match[str]) -> str:
    return call.expand(_SIZE_CHECK).replace("per_row", _PER_ROW)


@cache
def _calls() -> dict[str, str]:
    calls: dict[str, str] = {}
    for _, source in definitions(LANES):  # with the argument, as others have cached it
        for kind, name, declared in _ROUTINE.findall(source):
            values = ", ".join(
                f"%({parameter.removeprefix('p_')}){'b' if type_ in _BINARY else 's'}::{type_}"
                for parameter, type_ in _parameters(declared, without="(IN)?OUT")
            )
            verb = "CALL" if kind == "PROCEDURE" else "SELECT * FROM"
            calls[f"awa.{name}"] = f"{verb} awa.{name}({values})"
    return calls


def _parameters(declared: str, *, without: str) -> list[list[str]]:
    """Return the name and type of each parameter, except those whose mode matches a pattern."""
    return [
        re.sub(r"^\s*(INOUT|VARIADIC) ", "", parameter).split()[:2]
        for parameter in re.sub("--.*", "", declared).split(",")
        if parameter.strip() and not re.match(rf"\s*{without} ", parameter)
    ]


def _statement_files(folder: Traversable = _PACKAGE) -> Iterator[tuple[Traversable, str]]:
    """Yield each file of statements, with the name of its folder."""
    for entry in folder.iterdir():
        if entry.is_dir() and entry.name not in ("schema", "sql", "__pycache__"):
            yield from _statement_files(entry)
        elif entry.name.endswith(".sql"):
            yield entry, folder.name


def _read(file: Traversable) -> str:
    """Return the text of an SQL file, with the names of the kept columns."""
    source = file.read_text(encoding="utf-8")
    if "kept_columns" not in source:  # the pattern is slow, and every program reads all files
        return source
    return _KEPT.sub(
        lambda match: ", ".join((match[1] or "") + column for column in KEPT_COLUMNS), source
    )


def _without_header(source: str) -> str:
    lines = source.strip().splitlines()
    while lines and (lines[0].startswith("--") or not lines[0].strip()):
        lines.pop(0)
    return "\n".join(lines).strip().removesuffix(";")
