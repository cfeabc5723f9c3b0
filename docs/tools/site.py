"""`make site`: build the documentation with Zensical into build/site. A broken link is an error.

The pages keep their places, so that the same links work on the site and in the repository. The
list in docs/README.md is the navigation. SITE_URL is the address at which you publish the site.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

from docs.tools.reference import ROOT, renewed

BUILD = ROOT / "build"
PAGES = BUILD / "pages"
LOGO = ROOT / "src/awa/toolkit/console/static/awa.svg"
ENTRY = re.compile(r"^- \[([^\]]+)\]\(([^)]+)\)", re.M)
DIRECTIVE = re.compile(r"^<!-- run: .* -->\n", re.M)
API_LINK = re.compile(r"\bapi/(\w+\.md)#(\w+)")
API_ENTRY = re.compile(r"^::: (\S+)(?:\n +options: (.*))?", re.M)
DOCSTRINGS = {
    # "Args" also lists the keys of `**options`. tests/docs/test_docstrings.py checks the names.
    "docstring_options": {
        "warn_unknown_params": False,
        "warn_missing_types": False,
        "returns_multiple_items": False,
        "returns_named_value": False,
    },
    "docstring_section_style": "list",  # a table would mark those keys as required
    "extensions": [str(ROOT / "docs/tools/site_examples.py")],
    "heading_level": 3,
    "inherited_members": True,
    "merge_init_into_class": True,
    "show_bases": False,
    "show_if_no_docstring": True,
    "show_root_full_path": False,
    "show_root_heading": True,
    "show_signature_annotations": True,
    "separate_signature": True,
    "show_source": False,
}


def sections() -> dict[str, dict[str, str]]:
    """Return the titles of the pages by topic and path, as docs/README.md lists them."""
    return {
        section.partition("\n")[0]: {
            os.path.normpath(f"docs/{path}"): title for title, path in ENTRY.findall(section)
        }
        for section in (ROOT / "docs/README.md").read_text().split("\n## ")[1:]
    }


def configuration() -> dict[str, Any]:
    """Return Zensical's configuration, in the format of mkdocs.yml."""
    topics = sections()
    navigation = [
        {topic: [{title: path} for path, title in pages.items()]} for topic, pages in topics.items()
    ]
    palette = [
        {
            "media": f"(prefers-color-scheme: {wish})",
            "scheme": scheme,
            "toggle": {"icon": f"lucide/{icon}", "name": "Switch between light and dark"},
        }
        for wish, scheme, icon in (("light", "default", "sun"), ("dark", "slate", "moon"))
    ]
    listed = {"Overview": ["README.md"]} | {topic: list(pages) for topic, pages in topics.items()}
    return {
        "site_name": "Awa",
        "site_description": "A job queue for Python that runs in your PostgreSQL database",
        "site_url": os.environ.get("SITE_URL") or "http://localhost:8000/",
        "docs_dir": PAGES.name,
        "site_dir": "site",
        "nav": [{"Overview": "README.md"}, {"Contents": "docs/README.md"}, *navigation],
        "extra_css": ["docs/tools/site.css"],
        "theme": {
            "font": False,  # it would be loaded from another host
            "logo": LOGO.name,
            "favicon": LOGO.name,
            "palette": palette,
            "features": ["content.code.copy", "navigation.footer", "search.highlight"],
        },
        "plugins": {
            "search": {},
            "llmstxt": {"sections": listed, "full_output": "llms-full.txt"},
            "mkdocstrings": {
                "handlers": {"python": {"paths": [str(ROOT / "src")], "options": DOCSTRINGS}}
            },
        },
    }


def copy_pages() -> None:
    """Copy the documentation, with the full form of its generated parts."""
    shutil.rmtree(PAGES, ignore_errors=True)
    shutil.copytree(ROOT / "docs", PAGES / "docs", ignore=shutil.ignore_patterns("*.py", "__*"))
    for path in (*ROOT.glob("*.md"), LOGO):
        shutil.copy(path, PAGES)
    readmes = (*ROOT.glob("bench/*.md"), ROOT / "tests/README.md")
    for path in (*readmes, *ROOT.glob("src/awa/**/README.md")):
        folder = PAGES / path.parent.relative_to(ROOT)
        folder.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, folder)
    for page in PAGES.rglob("*.md"):
        page.write_text(DIRECTIVE.sub("", renewed(page.read_text(), full=True)))
    for page in PAGES.rglob("*.md"):
        page.write_text(API_LINK.sub(site_link, page.read_text()))


def site_link(link: re.Match[str]) -> str:
    """Return a link to a name on an API page. On the site, its anchor is the name's full path."""
    page, anchor = link.groups()
    for path, options in API_ENTRY.findall((PAGES / "docs/reference/api" / page).read_text()):
        members = json.loads(options or "{}").get("members") or ()
        for name in path, *(f"{path}.{member}" for member in members):
            if name.rpartition(".")[2].lower() == anchor:
                return f"api/{page}#{name}"
    return link[0]


def main() -> int:
    """Build the site, and return Zensical's exit code."""
    copy_pages()
    config = Path(BUILD, "mkdocs.yml")
    config.write_text(json.dumps(configuration(), indent=2))
    build = [sys.executable, "-m", "zensical", "build", "--strict", "--clean", "-f", str(config)]
    return subprocess.call(build, cwd=BUILD)


if __name__ == "__main__":
    sys.exit(main())
