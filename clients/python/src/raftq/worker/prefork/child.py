"""The child process that runs functions.

Functions run one at a time in the main thread, so they can use signals, event loops, subprocesses and threads like any program.
The child holds no leases. The child sends all updates to the worker, which manages its lifetime (`pool.py`).

SIGTERM only notifies the child that the worker has sent a message. SIGTERM from another sender doesn't interrupt the function,
because a service manager signals all of a worker's processes and the worker must decide what happens to them.
"""

from __future__ import annotations

import logging
import math
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, TypeVar

from ..._transport.clock import now
from ...functions.loader import LoadError, load
from ..signals import Stopped, fork_callbacks
from ..slots import TOO_DEEP, default_loan
from ..task import Fail, Task, format_traceback, invoke_handler
from .channel import Channel
from .watchdog import descendants, reap

if TYPE_CHECKING:
    from ...functions import FunctionRegistry

try:
    # `signal.getsignal` converts its result to an enum, which costs more than all other per-job cleanup.
    from _signal import getsignal  # type: ignore[import-not-found, unused-ignore]
except ImportError:
    from signal import getsignal

T = TypeVar("T")

# Orphaned processes receive SIGTERM after the first delay, and SIGKILL after the second delay.
EXIT_WAIT_S = 0.05
TERM_WAIT_S = 5.0

# On Linux, a subreaper adopts orphaned descendants, so they can be terminated with their function.
PR_SET_CHILD_SUBREAPER = 36


class ChildRunner:
    """Runs the functions that the worker sends, and acts as the lease holder for their tasks."""

    def __init__(self, channel: Channel, functions: FunctionRegistry) -> None:
        self._channel = channel
        self._functions = functions
        self._process = os.getpid()
        self._task: Task | None = None
        self._polls_cancellation = False
        #: The task's outcome, which the worker reports after the function returns.
        self._item = ""
        #: A function's threads can send updates concurrently.
        self._lock = threading.Lock()
        #: Whether the main thread is in the middle of a message, in which case signal handling is deferred.
        self._is_busy = False
        self._signal_pending = False
        #: Processes that started during import are shared by all functions.
        self._own = descendants(self._process)
        self._has_alarm = any(signal.getitimer(signal.ITIMER_REAL))

    def run(self) -> None:
        """Runs functions until the worker closes the channel."""
        signal.signal(signal.SIGTERM, self._signal)
        fork_callbacks.append(self._after_fork)
        default_loan.lend = self._lent
        with suppress(EOFError, OSError):
            while True:
                message = self._deferring_signals(self._channel.receive)
                if message and message[0] == "run":
                    self._run(message[1])

    def _run(self, claimed: dict[str, Any]) -> None:
        # The worker enforces the lease deadline.
        task = Task(claimed, math.inf, self)
        self._polls_cancellation = False
        self._item = where = ""
        try:
            self._task = task
            with task:
                task.result = self._call(task)
        except Stopped as stopped:
            where = format_traceback(stopped)
        self._task = None
        if not self._has_alarm:
            signal.alarm(0)  # A leftover alarm would interrupt the next function.
        default_loan.close()
        if getsignal(signal.SIGTERM) != self._signal:
            signal.signal(signal.SIGTERM, self._signal)
        self._flush()
        self._deferring_signals(self._channel.send, "done", self._item, where, self._terminate_orphans())

    def _call(self, task: Task) -> Any:
        try:
            return invoke_handler(self._functions.run, task)
        except KeyboardInterrupt as error:
            # This process has no terminal, so the function raised the exception itself.
            raise Fail("KeyboardInterrupt", format_traceback(error), retryable=isinstance(error, task.retry_on)) from None

    def end(self, task: Task, item: bytes) -> None:
        self._item = item.decode()

    def news(self, task: Task) -> None:
        for name, text in task.take_news():
            self._notify("news", task.lease, name, text)

    def look(self, task: Task) -> None:
        if task is self._task and not self._polls_cancellation:
            # A function that checks for cancellation is given time to return voluntarily.
            self._polls_cancellation = True
            self._notify("looks", task.lease)

    @contextmanager
    def _lent(self) -> Iterator[None]:
        """Lends the function's slot while the function waits for another job."""
        lease = 0 if self._task is None else self._task.lease
        self._notify("waits", lease)
        try:
            yield
        finally:
            self._notify("goes on", lease)

    def _notify(self, *message: Any) -> None:
        # Forked processes inherit the task, but only this process can report on it.
        if os.getpid() == self._process:
            self._deferring_signals(self._send, *message)

    def _send(self, *message: Any) -> None:
        with self._lock:
            self._channel.send(*message)

    def _signal(self, *_: object) -> None:
        if self._is_busy:
            self._signal_pending = True
        else:
            self._handle_messages()

    def _deferring_signals(self, act: Callable[..., T], *args: Any) -> T:
        """Uses the channel, and defers signal handling until the operation completes."""
        if threading.current_thread() is not threading.main_thread():
            return act(*args)
        self._is_busy = True
        try:
            return act(*args)
        finally:
            self._is_busy = False
            if self._signal_pending:
                self._signal_pending = False
                self._handle_messages()

    def _handle_messages(self) -> None:
        """Handles the messages that the worker sends while a function runs."""
        task = self._task
        if task is None:
            return
        while message := self._deferring_signals(self._channel.receive, 0):
            verb, lease = message
            if lease != task.lease:
                continue
            task.is_canceled |= verb == "cancel"
            if verb == "stop" and not task.ended:
                self._notify("heard", lease)
                raise Stopped("the worker has ended this function")
            if verb == "refuse":
                raise RuntimeError(TOO_DEEP)

    def _after_fork(self) -> None:
        """In a process that a function forked, restores SIGTERM and closes the channel so that the worker doesn't wait for it."""
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        self._channel.close()

    def _terminate_orphans(self) -> bool:
        """Terminates the processes that the function left running. Returns whether there were any."""
        try:
            # A cheap check for whether any child process exists.
            os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        except ChildProcessError:
            return False
        except AttributeError:  # macOS before Python 3.13
            pass
        # Some processes are already about to exit.
        if not self._orphans_remain_after(EXIT_WAIT_S):
            reap(self._own)
            return False
        for process in self._orphans():
            with suppress(OSError):
                os.kill(process, signal.SIGTERM)
        # The worker kills any survivors.
        self._orphans_remain_after(TERM_WAIT_S)
        return True

    def _orphans_remain_after(self, seconds: float) -> bool:
        """Waits up to `seconds` for the orphans to exit, and returns whether any remain."""
        end = now() + seconds
        while self._orphans():
            if now() >= end:
                return True
            time.sleep(0.005)
        return False

    def _orphans(self) -> set[int]:
        return descendants(self._process) - self._own - _multiprocessing_helpers()

    @staticmethod
    def _flush() -> None:
        for stream in (sys.stdout, sys.stderr):
            with suppress(Exception):
                stream.flush()


def _multiprocessing_helpers() -> set[int]:
    """Returns the helper processes that `multiprocessing` starts once and reuses until this process exits."""
    places = (
        ("multiprocessing.resource_tracker", "_resource_tracker", "_pid"),
        ("multiprocessing.forkserver", "_forkserver", "_forkserver_pid"),
    )
    return {getattr(getattr(sys.modules.get(module), name, None), field, None) or 0 for module, name, field in places}


def _become_subreaper() -> None:
    """Makes this process adopt orphaned descendants, on systems that support subreapers."""
    with suppress(Exception):
        import ctypes  # noqa: PLC0415  Some Python builds have no ctypes.

        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def main() -> None:
    """The entry point: `python -m raftq.worker.prefork.child FD MODULE...`."""
    number, *names = sys.argv[1:]
    end = socket.socket(fileno=int(number))
    end.set_inheritable(False)
    channel = Channel(end)
    _become_subreaper()
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    try:
        client = load(names)
    except LoadError as error:
        channel.send("wrong", str(error))
        return
    functions = client.functions
    found = {"client": client.settings, "queues": functions.queues, "kinds": functions.kinds, "limits": functions.limits}
    found["schedules"] = functions.schedules
    channel.send("ready", found)
    ChildRunner(channel, functions).run()


if __name__ == "__main__":
    main()
