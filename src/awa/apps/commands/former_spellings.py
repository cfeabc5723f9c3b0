"""Older spellings of commands and options. They work, but only the reference lists them."""

import copy
from typing import Any, Final

# Each older command, and the command that replaces it.
COMMANDS: Final = {
    "batch-ops hold": "bulk freeze",
    "batch-ops release": "bulk unfreeze",
    "batch-ops move-back": "bulk undo OPERATION_ID --also-ran",
    "batch-ops rest": "bulk continue",
    "bulk rest": "bulk continue",
    "bulk move-back": "bulk undo OPERATION_ID --also-ran",
    "bulk retry-from-dlq": "bulk retry SEARCH --dead-letters only",
    "bulk purge-dlq": "bulk discard SEARCH --dead-letters only",
    "dlq retry": "bulk retry SEARCH --dead-letters only",
    "dlq purge": "bulk discard SEARCH --dead-letters only",
    "queue drain": "bulk cancel queue:QUEUE",
}
# An option that has the name on the left accepts its names on the right without showing them.
OPTIONS: Final = {
    "--to": ("--queue", "--kind"),
    "--priority": ("--to",),
    "--run-at": ("--at",),
    "--spread": ("--spread-seconds",),
    "--shift": ("--shift-seconds",),
    "--tag": ("--tags",),
    "--because": ("--reason",),
    "--cause": ("--fingerprint",),
}


def hide(command: Any, path: str) -> None:
    """Remove the older spellings from the help of a command and of those below it."""
    if path in COMMANDS:
        command.hidden = True
        command.epilog = f"This is an older spelling. Use: awa {COMMANDS[path]}"
    for option in list(command.params):
        current = next((name for name in option.opts if name in OPTIONS), "")
        if names := [name for name in option.opts if name in OPTIONS.get(current, ())]:
            option.opts = [name for name in option.opts if name not in names]
            command.params.append(_alias(option, names, current))
    for name, inner in getattr(command, "commands", {}).items():
        hide(inner, f"{path} {name}")


def _alias(option: Any, names: list[str], current: str) -> Any:
    """Return a hidden option whose values the parser adds to the values of `option`."""
    alias = copy.copy(option)
    alias.opts = names
    alias.help = f"An older spelling of {current}."
    alias.hidden = True
    alias.required = False
    alias.expose_value = False
    return alias
