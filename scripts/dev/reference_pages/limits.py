"""Builds the page of limits from the state machine's constants and their doc comments."""

import ast
import operator
import re
from collections.abc import Callable

from .markdown import document, table
from .repository import SourceError, read

SOURCE = "src/types/src/limits.rs"
# The files that define the constants which the limits are derived from.
IMPORTS = ["src/types/src/ids.rs"]
INTRODUCTION = f"""\
These limits are compiled into the replicated state machine, so they are the same on every node and are not configurable.
This page lists the constants in `{SOURCE}` with their rationale. The HTTP server has
[additional limits](http-api.md#limits)."""
CHUNKS_INTRODUCTION = """\
These limits divide large operations into steps, so that one log entry can't delay the following entries."""

CONSTANT = re.compile(r"(?P<comment>(?:^///.*\n)*)^pub const (?P<name>\w+): \w+ =\s+(?P<expression>[^;]+);", re.MULTILINE)
OPERATORS: dict[type[ast.operator], Callable[[int, int], int]] = {
    ast.Add: operator.add,
    ast.Sub: operator.sub,
    ast.Mult: operator.mul,
    ast.Div: operator.floordiv,
    ast.LShift: operator.lshift,
}
# For each word that gives a constant's unit: the larger units, in descending order.
UNITS = {
    "BYTES": [(1 << 20, "MiB"), (1 << 10, "KiB")],
    "MB": [(1 << 40, "EiB"), (1 << 20, "TiB")],
    "MS": [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s")],
    "S": [(86_400, "d")],
}


def page() -> str:
    source = read(SOURCE)
    constants = list(CONSTANT.finditer(source))
    # A text, such as the placeholder for an output that exceeds a limit, is not a limit itself.
    if not constants or len(constants) != source.count("\npub const ") - source.count(": &str ="):
        raise SourceError(f"cannot parse every constant in {SOURCE}; expected `pub const NAME: TYPE = EXPRESSION;`")
    imported = [match for path in IMPORTS for match in CONSTANT.finditer(read(path))]
    expressions = {match["name"]: match["expression"] for match in imported + constants}

    limits: list[list[str]] = []
    chunks: list[list[str]] = []
    for match in constants:
        name = match["name"]
        comment = " ".join(line.removeprefix("///").strip() for line in match["comment"].splitlines())
        # Such a limit applies only to the replay of old log entries.
        if "below feature level" in comment:
            continue
        row = [f"`{name}`", format_value(name, value_of(name, expressions)), comment]
        (chunks if name.endswith("_CHUNK") or name.startswith("ENTRY_") else limits).append(row)
    header = ["Constant", "Value", "Notes"]
    blocks = ["# Built-in limits", INTRODUCTION, "## Sizes, counts and durations", table(header, limits)]
    return document([*blocks, "## Work per log entry", CHUNKS_INTRODUCTION, table(header, chunks)])


def value_of(name: str, expressions: dict[str, str]) -> int:
    """Evaluates a constant. Without casts, these Rust expressions have the same syntax and precedence as Python's."""
    try:
        return evaluate(ast.parse("(" + re.sub(r" as \w+", "", expressions[name]) + ")", mode="eval").body, expressions)
    except (KeyError, SyntaxError) as error:
        raise SourceError(f"cannot evaluate {name}; extend scripts/dev/reference_pages/limits.py") from error


def evaluate(node: ast.expr, expressions: dict[str, str]) -> int:
    match node:
        case ast.Constant(value=int(value)):
            return value
        case ast.Name(id=name):
            return value_of(name, expressions)
        case ast.BinOp(left=left, op=operation, right=right):
            return OPERATORS[type(operation)](evaluate(left, expressions), evaluate(right, expressions))
        case ast.Call(func=ast.Attribute(value=dividend, attr="div_ceil"), args=[divisor]):
            return -(-evaluate(dividend, expressions) // evaluate(divisor, expressions))
    raise SyntaxError(ast.unparse(node))


def format_value(name: str, value: int) -> str:
    """Formats the exact value, and adds the value in the largest unit that divides it."""
    for word in name.split("_"):
        for size, unit in UNITS.get(word, []):
            if value % size == 0:
                return f"{value:,} ({value // size:,} {unit})"
    return f"{value:,}"
