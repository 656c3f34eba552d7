"""Derives the site's navigation from the index in docs/README.md, so that the pages are listed in one place.

A level-2 heading starts a section, and a level-3 heading or a table row starts a group within it. A page belongs to the first
list item or table row that links to the whole page. A page that the index omits joins the other pages of its directory.
"""

import json
import re
from dataclasses import dataclass, field
from pathlib import Path

from reference_pages.markdown import parse_table_row
from reference_pages.repository import read

from .pages import DOCS, INDEX, manual_pages, site_path

PAGE_LINK = re.compile(r"\]\(([^\s):]+\.md)\)")


@dataclass
class Section:
    title: str
    pages: list[Path] = field(default_factory=list)
    groups: list["Section"] = field(default_factory=list)

    def all_pages(self) -> list[Path]:
        return self.pages + [page for group in self.groups for page in group.pages]


def navigation_toml() -> str:
    sections = indexed_sections()
    sections[0].pages.insert(0, INDEX)
    add_omitted_pages(sections)
    return "[" + ", ".join(map(section_toml, sections)) + "]"


def indexed_sections() -> list[Section]:
    sections = [Section("")]
    current = sections[0]
    listed: set[Path] = set()
    for line in read(INDEX).splitlines():
        if line.startswith("## "):
            current = Section(line.removeprefix("## "))
            sections.append(current)
        elif line.startswith(("### ", "| ")):
            current = Section(parse_table_row(line)[0] if line.startswith("|") else line.removeprefix("### "))
            sections[-1].groups.append(current)

        # An indented line continues a list item.
        if line.startswith(("- ", "  ", "| ")):
            pages = [(DOCS / target).resolve() for target in PAGE_LINK.findall(line)]
            current.pages += [page for page in dict.fromkeys(pages) if page not in listed]
            listed.update(pages)
    return [section for section in sections if section.all_pages()]


def add_omitted_pages(sections: list[Section]) -> None:
    listed = {page for section in sections for page in section.all_pages()}
    for page in manual_pages():
        if page not in listed:
            section_of_directory(sections, page.parent).pages.append(page)


def section_of_directory(sections: list[Section], directory: Path) -> Section:
    return max(sections, key=lambda section: sum(page.parent == directory for page in section.all_pages()))


def section_toml(section: Section) -> str:
    entries = [json.dumps(str(site_path(page))) for page in section.pages]
    entries += [section_toml(group) for group in section.groups if group.pages]
    return f"{{ {json.dumps(section.title)} = [{', '.join(entries)}] }}"
