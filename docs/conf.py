"""Sphinx makes the site from the Markdown files of this repository: `make site`. docs/index.md lists the pages."""

import gc
import re
from pathlib import Path

from pygments.lexers.special import TextLexer
from sphinx.application import Sphinx

project = "dynafast"
html_title = "dynafast"
root_doc = "docs/index"
include_patterns = ["docs/**.md", "bench/peers/README.md", "CONTRIBUTING.md", "SECURITY.md", "CHANGELOG.md"]
exclude_patterns = [".*", "build"]  # Sphinx would look through all of .venv
extensions = ["myst_parser"]
myst_heading_anchors = 4  # links to headings work as they do in the repository
smartquotes = False  # they would change --options
html_theme = "furo"  # brings its fonts and scripts along, so the site needs no other host
html_extra_path = ["start"]  # sends a visitor of the site's address to the first page
html_static_path = ["static"]
html_css_files = ["wide.css"]
html_search_scorer = str(Path(__file__).with_name("scorer.js"))
html_copy_source = False
html_show_copyright = False

_LINK = re.compile(r"\]\(([\w./-]+)\.md\)")


def _add_navigation(_app: Sphinx, name: str, source: list[str]) -> None:
    """Make the sidebar of the lists in docs/index.md: a part for each heading, with the pages that it links to."""
    if name == root_doc:
        for part in source[0].split("\n## ")[1:]:
            title, _, text = part.partition("\n")
            pages = "\n".join(_LINK.findall(text))
            source[0] += f"\n```{{toctree}}\n:hidden:\n:caption: {title}\n\n{pages}\n```\n"


def setup(app: Sphinx) -> None:
    """Called by Sphinx."""
    gc.set_threshold(200_000, 100)  # the default takes a quarter of the build's time
    app.connect("source-read", _add_navigation)
    for kind in ("frame", "exchange", "vector"):  # of the protocol pages
        app.add_lexer(kind, TextLexer)
