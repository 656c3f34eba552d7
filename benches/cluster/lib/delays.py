"""Simulates long links and slow disks on one machine, with the C programs in `native`."""

from __future__ import annotations

import contextlib
import pathlib
import subprocess
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from .processes import Process, start_process, temporary_directory

SOURCES = pathlib.Path(__file__).parent / "native"


@dataclass
class Delays:
    tools: pathlib.Path
    round_trip_ms: float
    fsync_ms: float

    def start_proxy(self, targets: Mapping[int, int]) -> contextlib.AbstractContextManager[Process]:
        """Forwards each port to its target port, and adds one round trip."""
        routes = [f"{port}:{target}" for port, target in targets.items()]
        return start_process([self.tools / "delay-proxy", to_microseconds(self.round_trip_ms / 2), *routes])

    def slow_fsync_variables(self) -> dict[str, str]:
        """Returns the environment variables that slow down a program that syncs through libc."""
        return {"LD_PRELOAD": str(self.tools / "slow-fsync"), "SLOW_FSYNC_MICROSECONDS": to_microseconds(self.fsync_ms)}

    def slow_fsync_prefix(self) -> list[str]:
        """Returns the command prefix that slows down a program that makes its own system calls."""
        return [str(self.tools / "slow-fsync-exec"), to_microseconds(self.fsync_ms)]


@contextlib.contextmanager
def compile_tools() -> Iterator[pathlib.Path]:
    """Yields a temporary directory with the compiled programs."""
    with temporary_directory() as tools:
        for name, flags in {"delay-proxy": [], "slow-fsync": ["-shared", "-fPIC"], "slow-fsync-exec": []}.items():
            command = ["cc", "-O2", "-Wall", "-Wextra", "-pthread", *flags, "-o", str(tools / name), str(SOURCES / f"{name}.c")]
            if subprocess.run(command).returncode != 0:
                sys.exit(f"cannot compile {name}.c")
        yield tools


@contextlib.contextmanager
def slow_syncs(fsync_ms: float | None) -> Iterator[dict[str, str]]:
    """Yields the environment variables that replace every fsync with a sleep. With `None`, the real disk is used."""
    if fsync_ms is None:
        yield {}
        return
    with compile_tools() as tools:
        yield Delays(tools, 0, fsync_ms).slow_fsync_variables()


def to_microseconds(milliseconds: float) -> str:
    return str(round(milliseconds * 1000))
