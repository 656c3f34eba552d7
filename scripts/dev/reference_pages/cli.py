"""Builds the CLI reference from the binary's help."""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

from .markdown import document, heading_link, table
from .repository import SourceError

INTRODUCTION = """\
This page contains the help of every command, which `raftq help COMMAND` also prints. For an introduction, see the
[command line guide](../guides/submitting-jobs.md)."""
# The help wraps at the terminal's width and shows the values of some variables, so nothing is inherited.
ENVIRONMENT = {"COLUMNS": "110", "NO_COLOR": "1"}
HELP_TIMEOUT_S = 120
GLOBAL_OPTIONS = "Global options"
# A heading, followed by indented lines. Long help has blank lines between the options of a section.
SECTION = re.compile(r"^(?P<heading>\S[^\n]*):\n(?P<body>(?:\n* +[^\n]*\n)+)", re.MULTILINE)
COMMAND = re.compile(r"^  (?P<name>[a-z][\w-]*)  ", re.MULTILINE)


def page(binary: Path) -> str:
    overview = read_help(binary, [])
    sections = {match["heading"]: match["body"] for match in SECTION.finditer(overview)}
    if GLOBAL_OPTIONS not in sections:
        raise SourceError(f"`raftq --help` has no section '{GLOBAL_OPTIONS}'; update {Path(__file__).name}")
    groups = {heading: commands(body) for heading, body in sections.items() if heading not in (GLOBAL_OPTIONS, "Examples")}

    index = [(heading, ", ".join(map(command_link, names))) for heading, names in groups.items()]
    blocks = ["# CLI reference", INTRODUCTION, table(["Purpose", "Commands"], index)]
    blocks += ["## Global options and exit codes", code_block(overview[overview.index(GLOBAL_OPTIONS + ":") :])]
    for heading, names in groups.items():
        blocks.append(f"## {heading}")
        for name in names:
            blocks += command_blocks(binary, [name])
    return document(blocks)


def command_link(name: str) -> str:
    return heading_link(f"`{name}`", f"raftq {name}")


def command_blocks(binary: Path, command: list[str]) -> Iterator[str]:
    """Yields the help of a command and its subcommands, without the global options."""
    text = read_help(binary, command)
    subcommands: list[str] = []
    for section in SECTION.finditer(text):
        if section["heading"] == GLOBAL_OPTIONS:
            text = text.replace("\n" + section[0], "")
        elif section["heading"] == "Commands":
            subcommands = commands(section["body"])

    yield f"{'#' * (len(command) + 2)} `raftq {' '.join(command)}`"
    yield code_block(text)
    for name in subcommands:
        yield from command_blocks(binary, [*command, name])


def commands(section: str) -> list[str]:
    return [match["name"] for match in COMMAND.finditer(section) if match["name"] != "help"]


def read_help(binary: Path, command: list[str]) -> str:
    # The usage line shows the program's name, which must not depend on the binary's file name.
    arguments = ["raftq", *command, "--help"]
    # clap would take the width from any standard stream that is a terminal.
    result = subprocess.run(
        arguments,
        executable=binary,
        env=ENVIRONMENT,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        timeout=HELP_TIMEOUT_S,
    )
    if result.returncode != 0:
        raise SourceError(f"`{' '.join(arguments)}` failed: {result.stderr.strip()}")
    return "".join(line.rstrip() + "\n" for line in result.stdout.splitlines())


def code_block(text: str) -> str:
    return f"```text\n{text.strip()}\n```"
