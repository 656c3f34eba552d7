"""Converts GitHub's Markdown to the dialect of the site generator."""

import re
import textwrap
from collections.abc import Callable

CODE_BLOCK = r"^ *```[^\n]*\n(?:(?! *```)[^\n]*\n)* *```\n"
CODE_SPAN = r"`[^`]*`"
CODE = re.compile(f"({CODE_BLOCK}|{CODE_SPAN})", re.MULTILINE)
# A label, any text about that language, and one or more code blocks.
TAB = re.compile(
    rf"^\*\*(?P<label>Shell|Python|TypeScript)\*\*\n\n(?P<body>(?:(?!```|#)[^\n]*\n)*(?:{CODE_BLOCK}\n?)+)", re.MULTILINE
)
# An item's first line, and the indented or empty lines after it.
LIST_ITEM = re.compile(r"^(?P<marker>- |\d+\. )(?P<first>.*\n)(?P<rest>(?:\n* +.*\n)*)", re.MULTILINE)
TABLE_ROW = re.compile(r"^\|.*", re.MULTILINE)
INDENT = "    "


def convert(text: str) -> str:
    text = TABLE_ROW.sub(unescape_pipes_in_code, text)
    text = indent_lists(text)
    return TAB.sub(tab, text)


def replace_in_prose(pattern: re.Pattern[str], replace: Callable[[re.Match[str]], str], text: str) -> str:
    """Replaces the matches that are outside code blocks and code spans."""
    parts = CODE.split(text)
    parts[::2] = [pattern.sub(replace, part) for part in parts[::2]]
    return "".join(parts)


def unescape_pipes_in_code(row: re.Match[str]) -> str:
    """GitHub needs a backslash before a pipe in a cell's code, but the generator would show that backslash."""
    return re.sub(CODE_SPAN, lambda span: span[0].replace("\\|", "|"), row[0])


def indent_lists(text: str) -> str:
    """GitHub aligns an item's content with its first line, but the generator requires four spaces."""
    # Consuming the code blocks keeps their lines from being taken for list items.
    pattern = re.compile(f"{CODE_BLOCK}|{LIST_ITEM.pattern}", re.MULTILINE)
    return pattern.sub(lambda match: indent_item(match) if match["marker"] else match[0], text)


def indent_item(item: re.Match[str]) -> str:
    content = indent_lists(textwrap.dedent(item["rest"]))
    # After an item with several blocks, the generator recognizes the next item only after an empty line.
    separator = "\n" if "\n\n" in item[0] or "```" in content else ""
    return item["marker"] + item["first"] + textwrap.indent(content, INDENT) + separator


def tab(example: re.Match[str]) -> str:
    """Consecutive examples become one set of tabs."""
    # The search index joins the labels without a separator, so each ends with a space. The generator strips a literal one.
    return f'=== "{example["label"]}&#32;"\n\n{textwrap.indent(example["body"], INDENT)}'
