"""The two ways to start a child process: as a new interpreter, or as a fork of the preloading process (`preloader.py`)."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Protocol

from ...worker.gpus import restricted_environment
from . import messages, watchdog
from .channel import RESULTS_VARIABLE

if TYPE_CHECKING:
    from .pool import ChildProcess

# The preloading process runs no jobs, so it responds immediately unless it is frozen.
RESPONSE_S = 30.0


class Process(Protocol):
    """A process that is a session leader. Its PID can't be reused until `reap`."""

    pid: int

    def has_exited(self) -> bool: ...

    def reap(self) -> int | None:
        """Waits for the exit. Returns the exit code or the negated signal number, if known."""


#: Starts a process with the descriptors of its two channels.
Launch = Callable[[int, int], Process]


class SpawnedProcess:
    """A new interpreter, which imports the modules itself."""

    def __init__(self, program: str, modules: list[str], gpus: list[str] | None, channel: int, results: int) -> None:
        """`program` is a module of this package. With `gpus`, the process sees only those devices."""
        inherited = os.environ if gpus is None else restricted_environment(gpus)
        environment = {**inherited, RESULTS_VARIABLE: str(results)}
        command = [sys.executable, "-m", f"{__package__}.{program}", str(channel), *modules]
        # A separate session prevents Ctrl-C from reaching the child.
        self._process = subprocess.Popen(
            command, pass_fds=[channel, results], stdin=subprocess.DEVNULL, env=environment, start_new_session=True
        )
        self.pid = self._process.pid

    def has_exited(self) -> bool:
        return watchdog.has_exited(self.pid)

    def reap(self) -> int:
        return self._process.wait()


class Preloader:
    """The worker's handle to the preloading process. Any thread can use it."""

    def __init__(self, process: ChildProcess) -> None:
        self.process = process
        self._lock = threading.Lock()
        self._is_broken = False

    @property
    def is_usable(self) -> bool:
        with suppress(OSError):
            self.request(messages.Ping())
        return not self._is_broken

    def fork(self, channel: int, results: int) -> ForkedProcess:
        return ForkedProcess(self, self.request(messages.Fork(), descriptors=[channel, results]))

    def request(self, message: messages.Message, *, descriptors: list[int] | None = None) -> Any:
        """Returns the response. Raises `OSError` if the request or the process has failed."""
        with self._lock:
            response = None
            if not self._is_broken:
                with suppress(EOFError, OSError):
                    if descriptors:
                        socket.send_fds(self.process.results_socket, [b"!"], descriptors)
                    self.process.send(message)
                    response = self.process.receive(RESPONSE_S)

            if response is None:
                self._is_broken = True  # A late response would be mistaken for the next one.
                raise OSError("the preloading process does not respond")

        if isinstance(response, messages.PreloaderResult):
            return response.value
        if isinstance(response, messages.PreloaderError):
            raise OSError(response.error)
        raise OSError(f"unexpected response {response}")

    def abandon(self) -> None:
        """Kills an unusable process. Its children finish their jobs and remain in the pool."""
        with self._lock:
            self.process.end_alone()


class ForkedProcess:
    """A child of the preloading process. Only that process can read the exit code, which is lost if it dies first."""

    def __init__(self, preloader: Preloader, pid: int) -> None:
        self._preloader = preloader
        self.pid = pid

    def has_exited(self) -> bool:
        try:
            return bool(self._preloader.request(messages.CheckExit(self.pid)))
        except OSError:
            return not watchdog.is_running(self.pid)

    def reap(self) -> int | None:
        with suppress(OSError):
            return int(self._preloader.request(messages.Reap(self.pid)))
        return None
