"""Reads the list of released programs that may fail, and verifies that the changelog announces each break."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import tomllib
from local_cluster import ROOT
from tree import VERSION

EXCEPTIONS = Path(__file__).with_name("exceptions.toml")


def read_exceptions(suites: list[str]) -> dict[str, set[str]]:
    """Returns the programs that may fail, by suite."""
    titles = unreleased_titles()
    programs: dict[str, set[str]] = {suite: set() for suite in suites}

    for exception in tomllib.loads(EXCEPTIONS.read_text()).get("exception", []):
        if exception.get("changelog") not in titles:
            sys.exit(
                f"error: cannot accept the exception for {exception['programs']}: `changelog` must be the bold title of an "
                f"entry above {VERSION} in CHANGELOG.md, which are:\n" + "\n".join(titles)
            )

        for program in exception["programs"]:
            suite, _, name = program.partition(" ")
            if suite not in programs:
                sys.exit(f"error: cannot accept the exception for `{program}`: it must start with one of {', '.join(suites)}")
            programs[suite].add(name)
    return programs


def unreleased_titles() -> list[str]:
    """Returns the bold titles of the changelog's entries since the release, without their final periods."""
    unreleased, heading, _ = (ROOT / "CHANGELOG.md").read_text().partition(f"\n## {VERSION} ")
    if not heading:
        sys.exit(f"error: cannot find the section for {VERSION} in CHANGELOG.md")
    titles = re.findall(r"^- \*\*(.+?)\.?\*\*", unreleased, re.MULTILINE | re.DOTALL)
    return [" ".join(title.split()) for title in titles]
