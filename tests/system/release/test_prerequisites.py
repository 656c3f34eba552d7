"""Runs the scripts on a simulated machine that has little more than a shell."""

import shutil
import subprocess
from pathlib import Path

import pytest
from conftest import ROOT

BASICS = set("bash date dirname env flock head mkdir mktemp realpath rm sed sort tail true uname".split())
DEBIAN = {"apt-get": 'echo "apt-get $*"; exit 1', "cargo": "echo cargo 1.999.0"}


def error_of(command, directory, fakes):
    for name, script in {"id": "echo 1000", **fakes}.items():
        (directory / name).write_text(f"#!/bin/sh\n{script}\n")
        (directory / name).chmod(0o755)
    for name in BASICS - set(fakes):
        (directory / name).symlink_to(shutil.which(name))

    environment = {"PATH": str(directory), "HOME": str(directory)}
    result = subprocess.run(command.split(), cwd=ROOT, env=environment, capture_output=True, text=True, timeout=600)
    assert result.returncode == 1, result.stderr
    return result.stderr


@pytest.mark.parametrize(
    ("command", "extras"),
    [
        ("scripts/build", []),
        ("scripts/install", []),
        ("scripts/package", ["Node.js", "portable binary"]),
        ("scripts/test", ["Clippy", "ShellCheck", "curl"]),
        ("scripts/test --release", ["Chromium", "Python 3.9", "root"]),
    ],
)
def test_start_on_another_distribution_names_everything(tmp_path, command, extras):
    error = error_of(command, tmp_path, {})
    assert all(name in error for name in ["Rust 1.", "C++ compiler", "binutils", *extras]), error
    assert "apt-get" not in error


def test_start_without_root_prints_one_command(tmp_path):
    error = error_of("scripts/test", tmp_path, DEBIAN)
    [command] = [line for line in error.splitlines() if "apt-get" in line]
    assert {"sudo", "g++", "python3-venv", "shellcheck"} <= set(command.split())


def test_start_as_root_installs_everything_at_once(tmp_path):
    error = error_of("scripts/test", tmp_path, {**DEBIAN, "id": "echo 0"})
    [command] = [line for line in error.splitlines() if line.startswith("apt-get install")]
    assert {"g++", "python3-venv", "shellcheck"} <= set(command.split())


def test_start_with_old_rust_names_the_minimum(tmp_path):
    # As text or as a decimal fraction, this version would be newer than the minimum.
    assert "or newer, from rustup" in error_of("scripts/build", tmp_path, {"cargo": "echo cargo 1.99.0"})


def test_start_with_old_node_names_the_minimum(tmp_path: Path) -> None:
    assert "Node.js 26 or newer" in error_of("scripts/package", tmp_path, {"node": "echo v24.11.0", "npm": "true"})


def test_start_on_macos_suggests_the_cli(tmp_path):
    assert "--no-default-features" in error_of("scripts/build", tmp_path, {"uname": "echo Darwin"})
