"""Builds the package and installs it into a directory, without using a registry."""

from __future__ import annotations

import pathlib
import subprocess
import sys
from typing import Any

import pytest

PACKAGE = pathlib.Path(__file__).parents[1]

BUILD = "import sys; from flit_core import buildapi; print(getattr(buildapi, 'build_' + sys.argv[1])(sys.argv[2]))"


def run(*command: str, **options: Any) -> str:
    """Runs a command that must succeed, and returns its output."""
    done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=120, **options)
    assert done.returncode == 0, f"{command}:\n{done.stdout}\n{done.stderr}"
    return str(done.stdout)


def install(kind: str, directory: pathlib.Path) -> pathlib.Path:
    """Installs the `wheel` or `sdist`, and returns the installation directory."""
    pytest.importorskip("flit_core")
    built = directory / run(sys.executable, "-c", BUILD, kind, str(directory), cwd=PACKAGE).split()[-1]
    site = directory / "site"
    offline = ["--no-index", "--no-deps", "--no-build-isolation", "--disable-pip-version-check", "--quiet"]
    run(sys.executable, "-m", "pip", "install", *offline, "--target", str(site), str(built))
    return site
