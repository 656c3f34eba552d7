"""Builds the table of configuration keys from the declarations of the settings and their doc comments."""

import re
from collections.abc import Iterator
from pathlib import Path

from .cli import read_help
from .repository import ROOT, SourceError, read

SOURCES = "src/server/src/config"
HEADER = ["Key", "Type", "Default", "Environment variable", "Flag", "Description"]
ROOT_STRUCT = "Overrides"

STRUCT = re.compile(
    r"^(?P<indent> *)pub struct (?P<name>\w+) \{\n(?P<fields>.*?)^(?P=indent)\}\n(?: *sections \{\n(?P<sections>.*?)\})?",
    re.MULTILINE | re.DOTALL,
)
FIELD = re.compile(
    r"(?P<comment>(?:^ *///.*\n)*)(?P<attributes>(?:^ *#\[.*\n)*)"
    r'^ *(?:pub )?(?P<name>\w+): (?P<type>[\w:<>]+)(?: = "(?P<variable>\w+)")?,$',
    re.MULTILINE,
)
ARRAY_OF_TABLES = re.compile(r"Vec<(?P<struct>Raw\w+)>")
COMMENT = re.compile(r"(?P<description>.+) Type: (?P<type>.+)\. (?:Default: (?P<default>.+)|Required)\.")
FLAG = re.compile(r"^ +(--[\w-]+)", re.MULTILINE)


def rows(binary: Path) -> list[list[str]]:
    paths = sorted((ROOT / SOURCES).glob("*.rs"))
    structs = {struct["name"]: struct for path in paths for struct in STRUCT.finditer(read(path))}
    flags = set(FLAG.findall(read_help(binary, ["node"])))
    return [row(key, field, flags) for key, field in settings(structs, ROOT_STRUCT, "")]


def settings(structs: dict[str, re.Match[str]], name: str, prefix: str) -> Iterator[tuple[str, re.Match[str]]]:
    """Yields the dotted key and the declaration of each setting in a struct and its sections."""
    if name not in structs:
        raise SourceError(f"cannot find `pub struct {name}` in {SOURCES}; update {Path(__file__).name}")

    for field in FIELD.finditer(structs[name]["fields"]):
        if array := ARRAY_OF_TABLES.fullmatch(field["type"]):
            yield from settings(structs, array["struct"], f"{prefix}{field['name']}.")
        elif "#[serde(skip)]" not in field["attributes"]:
            yield prefix + field["name"], field
    for section in FIELD.finditer(structs[name]["sections"] or ""):
        yield from settings(structs, section["type"], f"{prefix}{section['name']}.")


def row(key: str, field: re.Match[str], flags: set[str]) -> list[str]:
    comment = COMMENT.fullmatch(" ".join(field["comment"].replace("///", "").split()))
    if not comment:
        raise SourceError(
            f"the doc comment of the setting `{key}` in {SOURCES} must have a description, "
            "followed by `Type: TYPE. Default: VALUE.` or `Type: TYPE. Required.`"
        )
    overrides = [f"`{field['variable']}`", f"`{find_flag(key, flags)}`"] if field["variable"] else ["", ""]
    return [f"`{key}`", comment["type"], comment["default"] or "required", *overrides, comment["description"]]


def find_flag(key: str, flags: set[str]) -> str:
    """Returns the flag that is named after a key. The flags of `[raft]` omit the section's name."""
    flag = "--" + re.sub(r"[._]", "-", key.removeprefix("raft."))
    if flag not in flags:
        raise SourceError(f"the setting `{key}` has an environment variable, but `raftq node --help` does not list {flag}")
    return flag
