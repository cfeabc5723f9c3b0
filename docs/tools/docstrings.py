"""Read Google-style docstrings, and convert them to Markdown."""

import inspect
import re
import textwrap
from typing import Any

from docs.tools.markup import bullet, wrapped

HEADING = re.compile(r"^(Args|Attributes|Returns|Yields|Raises|Example):\n", re.M)
ENTRY = re.compile(r"^(\*{0,2}[\w.]+):(.*(?:\n+ .*)*)", re.M)


def docstring_of(thing: Any) -> str:
    """Return the docstring of a function, or the docstrings of a class and its constructor."""
    parts = [inspect.getdoc(thing)]
    if inspect.isclass(thing) and getattr(thing.__init__, "__module__", "").startswith("awa."):
        parts.append(inspect.cleandoc(thing.__init__.__doc__ or ""))
    return "\n\n".join(filter(None, parts))


def sections(docstring: str) -> dict[str, str]:
    """Return the text under each heading. The description has the heading ""."""
    description, *rest = HEADING.split(docstring)
    bodies = [textwrap.dedent(body).strip() for body in rest[1::2]]
    return {"": description.strip(), **dict(zip(rest[::2], bodies, strict=True))}


def entries(section: str) -> list[tuple[str, str]]:
    """Return the names and descriptions in a section such as "Args"."""
    return ENTRY.findall(section)


def as_markdown(docstring: str) -> str:
    """Return a docstring as Markdown."""
    parts = []
    for heading, text in sections(docstring).items():
        match heading:
            case "":
                parts.append(text)
            case "Example":
                parts.append(f"```pycon\n{text}\n```")
            case "Returns" | "Yields":
                first, *others = text.split("\n\n")
                parts += [wrapped(f"**{heading}:** {' '.join(first.split())}"), *others]
            case _:
                items = [_list_item(name, about) for name, about in entries(text)]
                parts += [
                    f"**{'Parameters' if heading == 'Args' else heading}:**",
                    "\n".join(items).rstrip(),
                ]
    return "\n\n".join(parts)


def _list_item(name: str, description: str) -> str:
    """Return an entry as a list item. Further paragraphs and nested lists keep their layout."""
    first, _, rest = description.partition("\n\n")
    item = bullet(f"`{name}`: {' '.join(first.split())}")
    return f"{item}\n\n{rest}\n" if rest else item
