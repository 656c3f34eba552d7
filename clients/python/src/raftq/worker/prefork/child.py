"""The process that runs functions, one at a time and in its main thread, so that they find what an ordinary program has: signals,
event loops, processes and threads of their own.

It knows no lease and no cluster. What a function tells goes to the worker, which started this process and ends it
(`processes.py`). SIGTERM means that the worker has written something. Anybody else's SIGTERM is not meant for the function: a
service manager sends it to all processes of a worker, and the worker decides what becomes of them.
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
    # That of `signal` makes an enum of the answer, which takes longer than all else that is looked at after a function.
    from _signal import getsignal  # type: ignore[import-not-found, unused-ignore]
except ImportError:
    from signal import getsignal

T = TypeVar("T")

# What a function has left running gets TERM after the first time, and KILL after the second.
EXIT_WAIT_S = 0.05
TERM_WAIT_S = 5.0

# Of Linux: processes whose parents have ended become children of this one, and so end with their function.
PR_SET_CHILD_SUBREAPER = 36


class ChildRunner:
    """Runs the functions that the worker names. It is the holder of their tasks, as a worker is."""

    def __init__(self, channel: Channel, functions: FunctionRegistry) -> None:
        self._channel = channel
        self._functions = functions
        self._process = os.getpid()
        self._task: Task | None = None
        self._polls_cancellation = False
        #: How the task has ended. The worker reports that when the function has returned.
        self._item = ""
        #: Threads of a function may tell something at the same time.
        self._lock = threading.Lock()
        #: The main thread is in the middle of a message, and a signal has to wait.
        self._is_busy = False
        self._signal_pending = False
        #: What the modules have started is there for all functions.
        self._own = descendants(self._process)
        self._has_alarm = any(signal.getitimer(signal.ITIMER_REAL))

    def run(self) -> None:
        """Ends with the worker."""
        signal.signal(signal.SIGTERM, self._signal)
        fork_callbacks.append(self._after_fork)
        default_loan.lend = self._lent
        with suppress(EOFError, OSError):
            while True:
                message = self._deferring_signals(self._channel.receive)
                if message and message[0] == "run":
                    self._run(message[1])

    def _run(self, claimed: dict[str, Any]) -> None:
        # The worker watches the lease.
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
            signal.alarm(0)  # One that the function has left would hit the next one.
        default_loan.close()
        if getsignal(signal.SIGTERM) != self._signal:
            signal.signal(signal.SIGTERM, self._signal)
        self._flush()
        self._deferring_signals(self._channel.send, "done", self._item, where, self._terminate_orphans())

    def _call(self, task: Task) -> Any:
        try:
            return invoke_handler(self._functions.run, task)
        except KeyboardInterrupt as error:
            # Nobody presses Ctrl-C here, so the function has raised it.
            raise Fail("KeyboardInterrupt", format_traceback(error), retryable=isinstance(error, task.retry_on)) from None

    def end(self, task: Task, item: bytes) -> None:
        self._item = item.decode()

    def news(self, task: Task) -> None:
        for name, text in task.take_news():
            self._notify("news", task.lease, name, text)

    def look(self, task: Task) -> None:
        if task is self._task and not self._polls_cancellation:
            # From now on the function is trusted to end by itself.
            self._polls_cancellation = True
            self._notify("looks", task.lease)

    @contextmanager
    def _lent(self) -> Iterator[None]:
        """The function waits for another job, which needs its slot."""
        lease = 0 if self._task is None else self._task.lease
        self._notify("waits", lease)
        try:
            yield
        finally:
            self._notify("goes on", lease)

    def _notify(self, *message: Any) -> None:
        # The processes of a function have its task as well, but only the function itself speaks for it.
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
        """Uses the channel. A signal that comes meanwhile counts after that."""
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
        """Reads what the worker has written while a function runs."""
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
        """In a process that a function has forked: SIGTERM ends it, and the worker does not wait for it."""
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        self._channel.close()

    def _terminate_orphans(self) -> bool:
        """Ends what the function has left running. Returns whether there was anything."""
        try:
            # This asks the kernel only whether there is any.
            os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        except ChildProcessError:
            return False
        except AttributeError:  # macOS before Python 3.13
            pass
        # Some are about to end by themselves.
        if not self._orphans_remain_after(EXIT_WAIT_S):
            reap(self._own)
            return False
        for process in self._orphans():
            with suppress(OSError):
                os.kill(process, signal.SIGTERM)
        # The worker kills what is there after that.
        self._orphans_remain_after(TERM_WAIT_S)
        return True

    def _orphans_remain_after(self, seconds: float) -> bool:
        """Whether there is any after this time."""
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
    """Processes that `multiprocessing` starts once, and uses until this one ends."""
    places = (
        ("multiprocessing.resource_tracker", "_resource_tracker", "_pid"),
        ("multiprocessing.forkserver", "_forkserver", "_forkserver_pid"),
    )
    return {getattr(getattr(sys.modules.get(module), name, None), field, None) or 0 for module, name, field in places}


def _become_subreaper() -> None:
    """Makes this process the parent of those that lose theirs, where the system can do that."""
    with suppress(Exception):
        import ctypes  # noqa: PLC0415  Not every Python has it.

        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def main() -> None:
    """The process: `python -m raftq.child FD MODULE...`."""
    number, *names = sys.argv[1:]
    end = socket.socket(fileno=int(number))
    end.set_inheritable(False)
    channel = Channel(end)
    _become_subreaper()
    # Ctrl-C is for the worker. What a function starts reacts to it as ever.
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
