"""Builds the tree in which the latest release's programs run: the release's files, with today's clients in place of its own."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

from local_cluster import ROOT

RELEASE = subprocess.check_output(["bash", "-c", '. scripts/lib/releases && printf %s "${releases[-1]}"'], cwd=ROOT, text=True)
VERSION = (ROOT / "tests/fixtures/released" / RELEASE / "version").read_text().strip()
RELEASED_PATHS = ["README.md", "clients", "docs", "examples", "scripts", "src/api/openapi.json"]
#: The copy of the release's Python package, which runs with the released binary.
RELEASED_PYTHON = "released-python"

#: Today's files, as patterns for `Path.glob`.
CURRENT_PATHS = [
    "clients/python/src",
    "clients/python/pyproject.toml",
    "clients/*/LICENSE-*",
    "clients/typescript/src",
    "clients/typescript/*.json",
    "clients/typescript/build.js",
    "clients/go/**/go.mod",
    "clients/go/**/*.go",
]


def build_tree(tree: Path) -> None:
    archive = subprocess.run(["git", "archive", RELEASE, *RELEASED_PATHS], cwd=ROOT, check=True, stdout=subprocess.PIPE)
    tree.mkdir()
    subprocess.run(["tar", "-x", "-C", tree], input=archive.stdout, check=True)
    shutil.copytree(tree / "clients/python/src", tree / RELEASED_PYTHON)

    for path in current_paths(tree):
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()

    for path in current_paths(ROOT):
        copy = tree / path.relative_to(ROOT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        if path.is_dir():
            shutil.copytree(path, copy)
        else:
            shutil.copy(path, copy)
    (tree / "clients/typescript/node_modules").symlink_to(ROOT / "clients/typescript/node_modules")


def current_paths(root: Path) -> list[Path]:
    return [path for pattern in CURRENT_PATHS for path in root.glob(pattern)]


def is_unchanged(paths: list[str]) -> bool:
    """Whether the checkout has the release's files. `PAGE#LANGUAGE` stands for a page's code blocks in that language."""
    for entry in paths:
        path, _, language = entry.partition("#")
        if not language:
            if subprocess.run(["git", "diff", "--quiet", RELEASE, "--", path], cwd=ROOT).returncode != 0:
                return False
            continue

        released = subprocess.check_output(["git", "show", f"{RELEASE}:{path}"], cwd=ROOT, text=True)
        current = (ROOT / path).read_text() if (ROOT / path).exists() else ""
        if code_blocks(released, language) != code_blocks(current, language):
            return False
    return True


def code_blocks(page: str, language: str) -> list[str]:
    return re.findall(rf"```{language}\n(.*?)```", page, re.DOTALL)
