"""Builds Markdown in the style of the manual."""

import re
from collections.abc import Iterable, Sequence


def document(blocks: Iterable[str]) -> str:
    return "\n\n".join(block for block in blocks if block) + "\n"


def sentences(*parts: str) -> str:
    return " ".join(part for part in parts if part)


def heading_link(label: str, heading: str, page: str = "") -> str:
    return f"[{label}]({page}#{heading_anchor(heading)})"


def heading_anchor(heading: str) -> str:
    """Returns the anchor that GitHub derives from a heading's text."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join([table_row(header), "|---" * len(header) + "|", *map(table_row, rows)])


def table_row(cells: Sequence[str]) -> str:
    return "| " + " | ".join(cell.replace("|", "\\|").replace("\n", " ") for cell in cells) + " |"


def parse_table_row(line: str) -> list[str]:
    """Reverses `table_row`."""
    return [cell.strip().replace("\\|", "|") for cell in re.split(r"(?<!\\)\|", line)[1:-1]]
