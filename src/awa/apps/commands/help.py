"""The page that --help prints: commands, examples, and then options by `rich_help_panel`.

Lines of a command's `epilog` that start with "$ " are its examples.
"""

import shutil
import textwrap
from functools import partial
from typing import Any, Final

import typer

from awa.core.errors import respelled
from awa.toolkit.hints import offers_command

PAGE_MAX_COLUMNS: Final = 100
NAME_MAX_COLUMNS: Final = 26


def use_for(command: Any) -> Any:
    """Give this page to a command and to those below it."""
    command.format_help = partial(show, command)
    for inner in getattr(command, "commands", {}).values():
        use_for(inner)
    return command


def show(command: Any, context: Any, _formatter: Any) -> None:
    """Print the help of a command."""
    subcommands = list(getattr(command, "commands", {}).values())
    visible = [param for param in command.get_params(context) if not param.hidden]
    arguments = [param for param in visible if param.param_type_name == "argument"]
    epilog = (command.epilog or "").splitlines()
    examples = [line[2:] for line in epilog if line.startswith("$ ")]
    usage = [context.command_path]
    if subcommands:
        usage.append("COMMAND")
    usage += map(_argument, arguments)
    parameters = [(param, "Arguments", _value(param), _meaning(param)) for param in arguments] + [
        (param, "Options", _option(param), _meaning(param))
        for param in visible
        if param not in arguments
    ]
    blocks = [
        *(_wrapped(text) for text in (command.help or "").split("\n\n")),
        _section("Usage", [" ".join([*usage, "[OPTIONS]"])]),
        *_panels([(child, "Commands", child.name, _summary(child)) for child in subcommands]),
        _section("Examples" if len(examples) > 1 else "Example", examples),
        *_panels(parameters),
        *(_closing_lines(line) for line in epilog if not line.startswith("$ ")),
    ]
    typer.echo("\n\n".join("\n".join(lines) for lines in blocks if any(lines)))


def _closing_lines(text: str) -> list[str]:
    """Wrap a line of the epilog, unless it suggests a command."""
    return [respelled(text)] if offers_command(text) else _wrapped(text)


def _summary(command: Any) -> str:
    """Return the first paragraph of a command's help. `python -OO` removes docstrings."""
    return str(command.help or "").partition("\n\n")[0]


def _section(title: str, lines: list[str]) -> list[str]:
    return lines and [typer.style(title, bold=True), *(f"  {line}".rstrip() for line in lines)]


def _panels(rows: list[tuple[Any, str, str, str]]) -> list[list[str]]:
    """List the name and text of each command or parameter below its panel, or the default one."""
    width = max((len(name) for _, _, name, _ in rows if len(name) <= NAME_MAX_COLUMNS), default=0)
    panels: dict[str, list[str]] = {}
    for entry, default, name, text in rows:
        text_lines = _wrapped(text, indent=width + 4)
        if len(name) > width:  # a long name gets a line of its own
            text_lines.insert(0, "")
        first, *others = text_lines
        # In Typer 0.19, --help is a plain option of Click, without a panel.
        lines = panels.setdefault(getattr(entry, "rich_help_panel", None) or default, [])
        lines.append(f"{typer.style(name.ljust(width), fg='cyan')}  {first}")
        lines += [" " * (width + 2) + line for line in others]
    return [_section(title, lines) for title, lines in panels.items()]


def _wrapped(text: str, indent: int = 0) -> list[str]:
    width = max(min(shutil.get_terminal_size().columns, PAGE_MAX_COLUMNS) - indent, 20)
    return textwrap.wrap(" ".join(text.split()), width, break_on_hyphens=False) or [""]


def _argument(argument: Any) -> str:
    return _value(argument) if argument.required else f"[{_value(argument)}]"


def _option(option: Any) -> str:
    names = ", ".join(sorted(option.opts, key=len) + option.secondary_opts)
    return names if option.is_flag else f"{names} {_value(option)}"


def _value(parameter: Any) -> str:
    """Return the placeholder of a value: its own, or the last word of the name."""
    name: str = parameter.metavar or parameter.opts[0].rpartition("-")[2].upper()
    return name.strip("[]") if name.startswith("[") else name


def _meaning(parameter: Any) -> str:
    """Return the help of a parameter, with the values that it accepts and its default."""
    # Typer 0.19 describes values with the types of Click, and later versions by itself.
    kind = getattr(parameter, "type_descriptor", None) or parameter.type
    low, high = (getattr(parameter, end, getattr(kind, end, None)) for end in ("min", "max"))
    choices = [
        str(getattr(choice, "value", choice)) for choice in getattr(kind, "choices", None) or ()
    ]
    words = [text := parameter.help or ""]
    if not all(choice in text for choice in choices):
        words.append(f"One of: {', '.join(choices)}.")
    if low is not None and high is not None:
        words.append(f"From {low:,} to {high:,}.")
    if parameter.param_type_name == "option" and parameter.required:
        words.append("Required.")
    elif parameter.default and parameter.show_default and parameter.default is not True:
        words.append(f"Default: {parameter.default}.")
    return " ".join(words)
