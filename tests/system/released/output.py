"""Decides whether a script would notice a difference between the piped output of a release and today's."""

from __future__ import annotations

import difflib
import json
import re
from contextlib import suppress

#: What differs between two runs of the same binary: a pattern for the command, one for its output, and the replacement.
VARIABLE_OUTPUT = [
    ("", r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d", "TIME"),
    ("", r'(_at":)\d{13}\b', r"\g<1>0"),
    ("^raftq worker", r"\t\d+\.\d+\.\d+\t", "\tVERSION\t"),
    ("^raftq show ", r"^(pid|run_ms|wall_ms|cpu_ms|peak_ram_mb)\t.*\n", ""),
    ("join-command", r"^token\t\w+", "token\tID"),
    # The leader plans a new schedule's first run in the background.
    ("^raftq schedule list", r"\tfalse\t-", "\tfalse\tTIME"),
    # A job that has succeeded before the wait begins is not listed.
    ("^raftq wait .*-g ", r"^\d+\tsucceeded\t0\n", ""),
    # These are instructions for people, even in a pipe.
    ("^raftq cluster init ", r".*\n", ""),
]

#: These commands print jobs in the order in which they finish.
UNORDERED_COMMANDS = re.compile(r"^raftq wait | --wait\b")
NAMED_FIELD = re.compile(r"[a-z_.]+\t[^\t]*")


def compare_output(command: str, released: str, current: str) -> str | None:
    """Returns the difference, if any. A JSON object and a list of named fields may gain fields."""
    old_lines = stable_lines(command, released)
    new_lines = stable_lines(command, current)
    if old_lines and all(map(NAMED_FIELD.fullmatch, old_lines + new_lines)):
        names = {line.split("\t")[0] for line in old_lines}
        new_lines = [line for line in new_lines if line.split("\t")[0] in names]

    if extends(parse_lines(new_lines), parse_lines(old_lines)):
        return None
    return "\n".join([f"$ {command}", *difflib.unified_diff(old_lines, new_lines, "released", "today", lineterm="")])


def stable_lines(command: str, output: str) -> list[str]:
    for command_pattern, pattern, replacement in VARIABLE_OUTPUT:
        if re.search(command_pattern, command):
            output = re.sub(pattern, replacement, output, flags=re.MULTILINE)
    lines = output.splitlines()
    return sorted(lines) if UNORDERED_COMMANDS.search(command) else lines


def parse_lines(lines: list[str]) -> list[list[object]]:
    return [[parse_field(field) for field in line.split("\t")] for line in lines]


def parse_field(field: str) -> object:
    with suppress(ValueError):
        if field.startswith("{"):
            return json.loads(field)
    return field


def extends(new: object, old: object) -> bool:
    """Whether the values are equal, except that JSON objects may have gained fields."""
    if isinstance(new, dict) and isinstance(old, dict):
        return all(key in new and extends(new[key], value) for key, value in old.items())
    if isinstance(new, list) and isinstance(old, list):
        return len(new) == len(old) and all(map(extends, new, old))
    return type(new) is type(old) and new == old
