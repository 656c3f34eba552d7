"""Removes the tests that use a client's private names, which may change at any time.

Most such tests share a file with tests of the public interface. Skipping them would not be enough, because one import of a
private module that no longer exists fails the whole file. Their lines are therefore blanked, and the others stay as they are.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

PRIVATE_IN_PYTHON = re.compile(r"(?<!\bself)(?<!\bos)(?<!\basyncio)\._[a-z]|from raftq\S* import .*\b_[a-z]")
PRIVATE_IN_JAVASCRIPT = re.compile(r'"\.\./dist/(?!index\.js|testing/index\.js)')
PRIVATE_IN_GO = re.compile(r"^package raftq$|\.QueuedSubmissions\(", re.MULTILINE)

#: The files are formatted, so only top-level statements start like this.
JAVASCRIPT_STATEMENT = re.compile(
    r"^(?=(?:import|const|let|async|function|class|for|test|describe|before|after)\b)", re.MULTILINE
)
JAVASCRIPT_DEFINITION = re.compile(r"(?:import|const|let|class|(?:async )?function) (\{[^}]*\}|\w+)")


@dataclass(frozen=True)
class Statement:
    """A top-level statement, with the names that it defines and uses."""

    text: str
    defines: set[str]
    uses: set[str]


def remove_private_tests(tree: Path) -> None:
    for path in tree.glob("clients/python/*/test_*.py"):
        path.write_text(public_text(list(python_statements(path.read_text())), PRIVATE_IN_PYTHON))

    for path in tree.glob("clients/typescript/test/*.test.js"):
        path.write_text(public_text(list(javascript_statements(path.read_text())), PRIVATE_IN_JAVASCRIPT))
        if not re.search(r"^ *test\(", path.read_text(), re.MULTILINE):
            path.unlink()

    for path in tree.glob("clients/go/*_test.go"):
        if path.name != "export_test.go" and PRIVATE_IN_GO.search(path.read_text()):
            path.unlink()


def public_text(statements: list[Statement], private_name: re.Pattern[str]) -> str:
    """Blanks the statements that use a private name, directly or through other statements."""
    private = [statement for statement in statements if private_name.search(statement.text)]
    # The loop also visits the statements that it appends.
    for source in private:
        private.extend([statement for statement in statements if statement.uses & source.defines and statement not in private])
    return "".join("\n" * statement.text.count("\n") if statement in private else statement.text for statement in statements)


def python_statements(source: str) -> Iterator[Statement]:
    lines = re.findall(r".*\n", source)
    start = 0
    for statement in ast.parse(source).body:
        text = "".join(lines[start : statement.end_lineno])
        start += text.count("\n")

        nodes = list(ast.walk(statement))
        names = [node for node in nodes if isinstance(node, ast.Name)]
        fixtures = {node.arg for node in nodes if isinstance(node, ast.arg)}
        if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            defines = {statement.name}
        elif isinstance(statement, ast.Import | ast.ImportFrom):
            defines = {alias.asname or alias.name for alias in statement.names}
        else:
            defines = {name.id for name in names if isinstance(name.ctx, ast.Store)}
        yield Statement(text, defines, {name.id for name in names} | fixtures)


def javascript_statements(source: str) -> Iterator[Statement]:
    for text in JAVASCRIPT_STATEMENT.split(source):
        definition = JAVASCRIPT_DEFINITION.match(text)
        defines = set(re.findall(r"\w+", definition[1])) if definition else set()
        code = re.sub(r'"[^"\n]*"|// [^\n]*|/\*\*.*?\*/', "", text, flags=re.DOTALL)
        yield Statement(text, defines, set(re.findall(r"(?<![\w)]\.)\b\w+", code)))
