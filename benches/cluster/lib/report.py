"""Summarizes samples and prints results."""

from __future__ import annotations

import math
import os
import pathlib
import re
import sys
from collections.abc import Sequence


def percentile(samples: Sequence[float], percent: float) -> float:
    """Returns the nearest-rank percentile, which is always one of the samples."""
    return sorted(samples)[max(1, math.ceil(len(samples) * percent / 100)) - 1]


def verdict(is_met: bool) -> str:
    return "ok" if is_met else "MISSED"


def print_progress(message: str) -> None:
    """Prints to standard error, so that standard output contains only Markdown."""
    print(message, file=sys.stderr, flush=True)


def print_machine(*conditions: str) -> None:
    if model := re.search(r"model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text()):
        print(f"machine: {model[1]}")
    print(
        f"cores: {len(os.sched_getaffinity(0))}", f"kernel: {os.uname().release}", *conditions, sep=", ", end="\n\n", flush=True
    )


def print_table(header: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    """Prints a Markdown table with aligned columns, followed by an empty line."""
    widths = [max(3, *map(len, column)) for column in zip(header, *rows, strict=True)]
    for row in (header, ["-" * width for width in widths], *rows):
        print("| " + " | ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)) + " |")
    print(flush=True)


def format_figure(value: float | None, decimals: int = 0) -> str:
    return "-" if value is None else f"{value:.{decimals}f}"


def format_ratio(value: float | None, base: float | None) -> str:
    return f"{value / base:.2f}" if value is not None and base else "-"
