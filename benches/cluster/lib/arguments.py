"""Command-line arguments that the benchmarks have in common."""

from __future__ import annotations

import argparse
import math
import os
import pathlib


def create_parser(description: str | None) -> argparse.ArgumentParser:
    """Returns a parser whose only positional argument is the raftq binary."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", metavar="RAFTQ", type=executable, help="path of the raftq binary")
    return parser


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
