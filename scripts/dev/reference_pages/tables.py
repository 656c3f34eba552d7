"""Updates the tables of configuration keys, error codes and metrics where they appear in the manual.

The table of configuration keys is generated entirely. For error codes and metrics, the code determines which rows exist and
what their first columns contain. The order of those rows and the other columns are editorial, and are preserved, because the
manual's advice and links do not belong in an error constant or a `HELP` line.
"""

import re
from dataclasses import dataclass
from pathlib import Path

from . import configuration
from .markdown import parse_table_row, table_row
from .repository import ROOT, SourceError, read

ERROR_CODES_SOURCE = "src/types/src/error_code.rs"
METRICS_SOURCES = "src/server/src"
ERROR_CODE = re.compile(r'\("(\w+)", (\d{3})\)')
# The help text is either a literal or a variable.
METRIC = re.compile(r'text\.(?:family|single)\(\s*"(?P<name>\w+)",\s*"(?P<type>\w+)",\s*(?:"(?P<help>[^"]*)"|(?P<variable>\w+))')


@dataclass(frozen=True)
class Row:
    #: The columns that the code determines. The first column identifies the row.
    generated: list[str]
    #: The remaining columns of a row that is not in the manual yet.
    draft: list[str]


def pages(binary: Path) -> dict[Path, str]:
    """Returns the updated text of the pages that contain the tables."""
    tables = [
        (["Code", "Status", "Cause", "What to do"], error_codes()),
        (["Metric", "Type", "Labels", "Description"], metrics()),
    ]
    path = find_page(configuration.HEADER)
    updated = {path: replace_rows(read(path), configuration.HEADER, configuration.rows(binary))}
    for header, rows in tables:
        path = find_page(header)
        updated[path] = update_table(updated.get(path) or read(path), header, rows)
    return updated


def error_codes() -> list[Row]:
    table = read(ERROR_CODES_SOURCE).partition("\nerror_codes! {")[2].partition("\n}")[0]
    return [Row([f"`{code}`", status], ["", ""]) for code, status in ERROR_CODE.findall(table)]


def metrics() -> list[Row]:
    """Reads the source, because a running node omits the metrics that have no value yet."""
    rows = []
    for path in sorted((ROOT / METRICS_SOURCES).rglob("*.rs")):
        if "tests" in path.relative_to(ROOT).with_suffix("").parts:
            continue

        code = re.split(r"#\[cfg\(test\)\]\nmod \w+ \{", read(path))[0]
        for metric in METRIC.finditer(code):
            assignments = re.findall(rf'let {metric["variable"]} =\s+"([^"]*)"', code[: metric.start()])
            text = metric["help"] or (assignments[-1] if assignments else "")
            rows.append(Row([f"`{metric['name']}`", metric["type"]], ["", text and f"{text[0].upper()}{text[1:]}."]))
    return rows


def find_page(header: list[str]) -> Path:
    paths = [path for path in sorted((ROOT / "docs").rglob("*.md")) if table_row(header) in read(path).split("\n")]
    if len(paths) != 1:
        raise SourceError(f"expected one page in docs/ with the table `{table_row(header)}`, but found {len(paths)}")
    return paths[0]


def update_table(page: str, header: list[str], rows: list[Row]) -> str:
    if not rows:
        raise SourceError(f"cannot find the rows of `{table_row(header)}` in the code; update {Path(__file__).name}")

    lines = page.split("\n")
    pending = {row.generated[0]: row for row in rows}
    updated = []
    for cells in map(parse_table_row, lines[locate_rows(lines, header)]):
        if row := pending.pop(cells[0], None):
            updated.append(row.generated + cells[len(row.generated) :])
    updated += [row.generated + row.draft for row in pending.values()]
    return replace_rows(page, header, updated)


def replace_rows(page: str, header: list[str], rows: list[list[str]]) -> str:
    lines = page.split("\n")
    lines[locate_rows(lines, header)] = map(table_row, rows)
    return "\n".join(lines)


def locate_rows(lines: list[str], header: list[str]) -> slice:
    start = end = lines.index(table_row(header)) + 2
    while end < len(lines) and lines[end].startswith("|"):
        end += 1
    return slice(start, end)
