"""A module that suggests a bulk change has a test that runs the suggestion beside bystanders."""

import ast
import re
from collections.abc import Iterator

from awa.batch.cli.equivalent_command import command_name
from awa.batch.kinds import KINDS
from tests.conventions.walk import SOURCE, files

CHANGES = "|".join([*map(command_name, KINDS), "undo", "continue", "submit-missing"])
# A text with a value filled in, the words of a command, or a function that spells one.
SUGGESTION = re.compile(
    rf"awa bulk (?:{CHANGES}) \S*\{{|'bulk', (?:'(?:{CHANGES})'|\*)|\b(?:bulk|command)_words\("
    r"|Command\('bulk |\bbulk_command\("
)
# The demo prints what it does itself.
NARRATIONS = {"apps/commands/demo.py", "apps/demo/demo.py"}


def expressions(code: str) -> Iterator[str]:
    """Yield the texts, lists and calls of a module, each on one line."""
    for node in ast.walk(ast.parse(code)):
        if isinstance(node, ast.Constant | ast.JoinedStr | ast.List | ast.Tuple | ast.Call):
            yield ast.unparse(node)


def test_every_module_that_suggests_a_bulk_change_is_tested_with_follow():
    suggesting = {
        str(path.relative_to(SOURCE))
        for path in files("*.py", folders=("src",))
        if "bulk" in (code := path.read_text()) and any(map(SUGGESTION.search, expressions(code)))
    }
    tests = "".join(path.read_text() for path in files("*.py", folders=("tests",)))
    followed = set(re.findall(r'\bsource="([\w/]+\.py)"', tests))
    assert suggesting - followed == NARRATIONS
