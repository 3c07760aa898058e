"""MkDocs hooks that add the repository's top-level pages to the site and render Sphinx roles.

Links in the Markdown files are written for the repository's layout, so that they work in a code
browser. The hooks translate them to the site's layout, in which all pages share one folder.
"""

import re
from pathlib import Path

from mkdocs.structure.files import File

ROOT = Path(__file__).parents[1]

TOP_LEVEL_PAGES = {
    "README.md": "overview.md",
    "ARCHITECTURE.md": "architecture.md",
    "CHANGELOG.md": "changelog.md",
    "CONTRIBUTING.md": "contributing.md",
    "LICENSE": "LICENSE.txt",
}

_LINK = re.compile(r"(?<=\]\()[^)#]+")
_ROLE = re.compile(r":(?:attr|class|data|exc|func|meth|mod):(?=<code>)")


def on_files(files, config):
    """Add the top-level pages to the site."""
    for source, name in TOP_LEVEL_PAGES.items():
        files.append(File.generated(config, name, abs_src_path=str(ROOT / source)))
    return files


def on_page_markdown(markdown, page, config, files):
    """Rewrite the links to and from the top-level pages."""
    if page.file.src_uri == "reference.md":
        markdown = markdown.replace("] [", r"] \[")  # "[default: 1] [x>=1]" is not a link
    is_top_level = page.file.src_uri in TOP_LEVEL_PAGES.values()

    def translate(link):
        if is_top_level:
            return TOP_LEVEL_PAGES.get(link[0], link[0].removeprefix("docs/"))
        return TOP_LEVEL_PAGES.get(link[0].removeprefix("../"), link[0])

    return _LINK.sub(translate, markdown)


def on_page_content(html, page, config, files):
    """Show a docstring's cross-references, which are Sphinx roles, as plain code."""
    return _ROLE.sub("", html)
