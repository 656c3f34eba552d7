"""Command-line arguments that the benchmarks have in common."""

from __future__ import annotations

import argparse
import math
import os
import pathlib
import subprocess
import sys

from local_cluster import ROOT


def create_plain_parser(description: str | None) -> argparse.ArgumentParser:
    return argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)


def create_parser(description: str | None) -> argparse.ArgumentParser:
    """Returns a parser whose only positional argument is the raftq binary."""
    parser = create_plain_parser(description)
    parser.add_argument("binary", metavar="RAFTQ", type=executable, help="path of the raftq binary")
    return parser


def release_binary() -> pathlib.Path:
    """Returns RAFTQ_BIN, or else builds the release binary."""
    path = os.environ.get("RAFTQ_BIN")
    if not path:
        build = subprocess.run([ROOT / "scripts/build", "--release"], stdout=subprocess.PIPE, text=True)
        if build.returncode != 0:
            sys.exit(build.returncode)
        path = build.stdout.strip()
    try:
        return executable(str(ROOT / path))
    except argparse.ArgumentTypeError as error:
        sys.exit(str(error))


def count_from_environment(name: str, default: int) -> int:
    text = os.environ.get(name) or str(default)
    if not text.isdecimal():
        sys.exit(f"invalid {name} '{text}': expected a whole number")
    return int(text)


def executable(text: str) -> pathlib.Path:
    path = pathlib.Path(text).resolve()
    if not path.is_file() or not os.access(path, os.X_OK):
        raise argparse.ArgumentTypeError(f"invalid binary '{text}': expected an executable file")
    return path


def positive_int(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"invalid count '{text}': expected a positive integer")
    return int(text)


def positive_float(text: str) -> float:
    if not 0 < float(text) < math.inf:
        raise argparse.ArgumentTypeError(f"invalid value '{text}': expected a positive number")
    return float(text)
