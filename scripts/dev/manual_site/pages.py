"""Writes the site's pages.

A link can lead to any file in the repository. The site includes that file as a page, so it needs no address of a repository
and always shows the file that the manual was written for.
"""

import functools
import os
import re
from pathlib import Path
from urllib.parse import urlsplit

from reference_pages.repository import ROOT, SourceError, read

from .dialect import convert, replace_in_prose

DOCS = ROOT / "docs"
INDEX = DOCS / "README.md"
LINK_TARGET = re.compile(r"(?<=\]\()[^\s)]+(?=\))")
NOT_SEARCHABLE = "---\nsearch:\n  exclude: true\n---\n\n"


def manual_pages() -> list[Path]:
    return sorted(DOCS.rglob("*.md"))


def site_path(source: Path) -> Path:
    """Returns where a file of the repository goes, relative to the generator's source directory."""
    path = source.relative_to(DOCS) if source.is_relative_to(DOCS) else "repository" / source.relative_to(ROOT)
    if is_image(source):
        return path
    if source.name == "README.md":
        return path.with_name("index.md")
    return path if source.suffix == ".md" else path.with_name(f"{path.name}.md")


def write_pages(directory: Path) -> None:
    """Writes the manual's pages, and every file that they lead to."""
    pending = set(manual_pages())
    written: set[Path] = set()
    while pending:
        source = pending.pop()
        written.add(source)

        linked: set[Path] = set()
        text = markdown_page(source, linked) if source.suffix == ".md" else listing_page(source)
        pending |= linked - written

        destination = directory / site_path(source)
        destination.parent.mkdir(parents=True, exist_ok=True)
        destination.write_text(text, encoding="utf-8")


def markdown_page(source: Path, linked: set[Path]) -> str:
    """Converts a page, and adds the files that it links to to `linked`."""
    text = convert(replace_in_prose(LINK_TARGET, functools.partial(redirect_link, source, linked), read(source)))
    if "```mermaid\n" in text:
        # The script is large, so only the pages with a diagram load it.
        text += f'\n<script src="{relative_link(source, Path("assets/mermaid.js"))}"></script>\n'
    return text


def listing_page(source: Path) -> str:
    """Shows a file that is not Markdown as one code block."""
    language = source.suffix.removeprefix(".") or "text"
    return f"{NOT_SEARCHABLE}# {source.relative_to(ROOT)}\n\n`````{language}\n{read(source).rstrip()}\n`````\n"


def redirect_link(page: Path, linked: set[Path], link: re.Match[str]) -> str:
    url = urlsplit(link[0])
    if url.scheme or not url.path:
        return link[0]

    target = (page.parent / url.path).resolve()
    if not target.is_file() or not target.is_relative_to(ROOT):
        raise SourceError(f"cannot follow the link to {link[0]} in {page.relative_to(ROOT)}: link to a file of the repository")
    if not is_image(target):
        linked.add(target)
    return url._replace(path=relative_link(page, site_path(target))).geturl()


def relative_link(page: Path, target: Path) -> str:
    return os.path.relpath(target, site_path(page).parent)


def is_image(path: Path) -> bool:
    return path.is_relative_to(DOCS / "images")
