"""The page that --help prints: commands, examples, and then options by `rich_help_panel`.

Lines of a command's `epilog` that start with "$ " are its examples.
"""

from functools import partial
from typing import Any, Final

import typer

from awa.core.errors import respelled
from awa.toolkit.hints import offers_command

NAME_MAX_COLUMNS: Final = 26


def use_for(command: Any) -> Any:
    """Give this page to a command and to those below it."""
    command.format_help = partial(show, command)
    for inner in getattr(command, "commands", {}).values():
        use_for(inner)
    return command


def show(command: Any, context: Any, _formatter: Any) -> None:
    """Print the help of a command. Text for `_formatter` would end up in usage errors."""
    subcommands = getattr(command, "commands", {}).values()
    visible = [param for param in command.get_params(context) if not param.hidden]
    arguments = [param for param in visible if param.param_type_name == "argument"]
    options = [param for param in visible if param not in arguments]
    epilog = (command.epilog or "").splitlines()
    examples = [line[2:] for line in epilog if line.startswith("$ ")]
    usage = [context.command_path, *(["COMMAND"] if subcommands else map(_argument, arguments))]
    page = context.make_formatter()
    page.write_text(command.help or "")
    _section(page, "Usage", [" ".join([*usage, "[OPTIONS]"])])
    _panels(page, "Commands", [(child, child.name, _summary(child)) for child in subcommands])
    _section(page, "Examples" if len(examples) > 1 else "Example", examples)
    _panels(page, "Arguments", [(param, _value(param), _meaning(param)) for param in arguments])
    _panels(page, "Options", [(param, _option(param), _meaning(param)) for param in options])
    for line in epilog:
        if not line.startswith("$ "):
            page.write_paragraph()
            if offers_command(line):  # it must stay on one line to be copied
                page.write(f"{respelled(line)}\n")
            else:
                page.write_text(line)
    typer.echo(page.getvalue(), nl=False)


def _summary(command: Any) -> str:
    """Return the first paragraph of a command's help. `python -OO` removes docstrings."""
    return str(command.help or "").partition("\n\n")[0]


def _section(page: Any, title: str, lines: list[str]) -> None:
    if lines:
        page.write("\n  ".join([f"\n{typer.style(title, bold=True)}", *lines]) + "\n")


def _panels(page: Any, default: str, rows: list[tuple[Any, str, str]]) -> None:
    """List the name and text of each command or parameter below its panel, or the default one."""
    panels: dict[str, list[tuple[str, str]]] = {}
    for entry, name, text in rows:
        # In Typer 0.19, --help is a plain option of Click, without a panel.
        title = getattr(entry, "rich_help_panel", None) or default
        panels.setdefault(title, []).append((typer.style(name, fg="cyan"), text))
    for title, entries in panels.items():
        page.write(f"\n{typer.style(title, bold=True)}\n")
        with page.indentation():
            page.write_dl(entries, NAME_MAX_COLUMNS)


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
