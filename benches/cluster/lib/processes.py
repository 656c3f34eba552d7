"""Starts, waits for and stops the processes of a benchmark."""

from __future__ import annotations

import contextlib
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from .client import REQUEST_ERRORS

WAIT_SECONDS = 60.0
STOP_SECONDS = 5.0


@dataclass
class Process:
    child: subprocess.Popen[bytes]
    log_path: pathlib.Path

    @property
    def pid(self) -> int:
        return self.child.pid

    def check_running(self) -> None:
        """Exits with the log of the process if the process has exited."""
        if self.child.poll() is not None:
            sys.exit(f"cannot continue: a process exited with code {self.child.returncode}: {self.log_path.read_text()}")

    def check_success(self, seconds: float) -> None:
        """Waits for the process, and exits with its log if it fails."""
        wait_until("a process exits", lambda: self.child.poll() is not None, 0.05, seconds)
        if self.child.returncode != 0:
            self.check_running()


def run_benchmark(main: Callable[[], int]) -> None:
    """Exits with the result of `main`. SIGINT and SIGTERM unwind the stack, which stops the child processes."""
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda received, _frame: sys.exit(128 + received))
    try:
        sys.exit(main())
    except REQUEST_ERRORS as error:
        sys.exit(f"cannot complete the benchmark: {error}")


@contextlib.contextmanager
def temporary_directory(parent: pathlib.Path | None = None) -> Iterator[pathlib.Path]:
    with tempfile.TemporaryDirectory(prefix="raftq-bench-", dir=parent) as directory:
        yield pathlib.Path(directory)


@contextlib.contextmanager
def start_process(
    command: Sequence[str | pathlib.Path],
    variables: Mapping[str, str] | None = None,
    stop_signal: signal.Signals = signal.SIGKILL,
    user: str | None = None,
) -> Iterator[Process]:
    """Runs a command with additional environment variables until the context exits."""
    environment = {**clean_environment(), **(variables or {})}
    with tempfile.NamedTemporaryFile(prefix="raftq-bench-", suffix=".log") as log:
        child = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, user=user)
        try:
            yield Process(child, pathlib.Path(log.name))
        finally:
            child.send_signal(stop_signal)
            with contextlib.suppress(subprocess.TimeoutExpired):
                child.wait(STOP_SECONDS)
            child.kill()
            child.wait()


def run_process(
    command: Sequence[str | pathlib.Path],
    seconds: float,
    variables: Mapping[str, str] | None = None,
    exit_codes: Sequence[int] = (0,),
) -> str:
    """Runs a command to completion and returns its standard output. Exits if the command fails or takes too long."""
    environment = {**clean_environment(), **(variables or {})}
    try:
        result = subprocess.run(
            command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=seconds
        )
    except subprocess.TimeoutExpired:
        sys.exit(f"cannot continue: {command[0]} did not finish within {seconds:g} s")
    if result.returncode not in exit_codes:
        sys.exit(f"cannot continue: {command[0]} exited with code {result.returncode}: {result.stdout}{result.stderr}")
    return result.stdout


def clean_environment() -> dict[str, str]:
    """Returns the environment without the variables that could configure or select another cluster."""
    return {name: value for name, value in os.environ.items() if not name.startswith(("RAFTQ_", "ETCD_", "RABBITMQ_"))}


def wait_until(goal: str, is_reached: Callable[[], bool], interval: float = 0.005, seconds: float = WAIT_SECONDS) -> None:
    deadline = time.monotonic() + seconds
    while not is_reached():
        if time.monotonic() > deadline:
            sys.exit(f"cannot continue: timed out waiting until {goal}")
        time.sleep(interval)
