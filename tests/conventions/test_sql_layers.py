"""The SQL keeps to its layers, and docs/internals/schema.md lists all that is hidden in it."""

import re
from collections import defaultdict
from pathlib import Path

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "src/awa"
FILES = {
    path.relative_to(PACKAGE): re.sub("--.*", "", path.read_text())
    for path in PACKAGE.rglob("*.sql")
}
ALL_SQL = "\n".join(FILES.values())
DEFINITION = re.compile(r"CREATE (?:OR REPLACE )?(?:FUNCTION|PROCEDURE) awa\.(\w+)")


def table(heading):
    """Return the rows of the table under a heading, each cell as a list of its names."""
    section = (ROOT / "docs/internals/schema.md").read_text().split(f"## {heading}\n")[1]
    rows = re.findall(r"^\|(.*)\|$", section.split("\n## ")[0], re.M)[2:]
    return [[re.findall(r"`([\w.]+)`", cell) for cell in row.split("|")] for row in rows]


def test_core_calls_features_only_at_the_declared_points():
    owners = defaultdict(set)
    for path, sql in FILES.items():
        for name in DEFINITION.findall(sql):
            owners[name].add(path.parts[0])
    called = {
        (owner, name)
        for path, sql in FILES.items()
        if path.parts[0] == "core" and not {"migrations", "upgrades"} & set(path.parts)
        for name in re.findall(r"awa\.(\w+)\(", sql)
        for owner in owners[name]
        if "core" not in owners[name]
    }
    rows = table("Where features attach to the engine")
    assert called == {(feature, name) for (feature,), _, names in rows for name in names}


def test_every_file_of_definitions_is_applied():
    order = (PACKAGE / "core/schema/order.txt").read_text()
    listed = {
        Path(line.format(storage=storage))
        for line in re.findall(r"^\w.*", order, re.M)
        for storage in ("lanes", "canonical")
    }
    found = {path for path in FILES if {"sql", "functions", "views"} & set(path.parts)}
    assert found - listed == set(), "add these to core/schema/order.txt"


def test_definitions_drop_nothing():
    """They are applied again after every change, and a dropped object would lose its grants."""
    removal_switch = "DROP TRIGGER IF EXISTS refuse_after_removal"  # when a function is called
    dropping = [
        str(path)
        for path, sql in FILES.items()
        if ({"sql", "functions", "views"} & set(path.parts) or path.name == "harden.sql")
        and re.search(r"(?i)\bDROP\s", sql.replace(removal_switch, ""))
    ]
    assert dropping == [], "drop it in a migration"


def test_every_trigger_is_listed():
    used = set(re.findall(r"EXECUTE FUNCTION awa\.(\w+)", ALL_SQL))
    used -= set(re.findall(r"awa\.(\w+)\(\)", " ".join(re.findall("DROP ROUTINE[^;]*", ALL_SQL))))
    assert used == {name for _, names in table("Triggers") for name in names}


def test_every_setting_is_listed():
    used = set(re.findall(r"(?:set_config|current_setting)\(\s*'(awa\.\w+)'", ALL_SQL))
    assert used == {name for names, _ in table("Settings that pass state") for name in names}
