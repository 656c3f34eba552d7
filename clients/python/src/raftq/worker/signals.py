"""Handles SIGTERM in two steps: stops claiming immediately, and interrupts the running task after a grace period."""

from __future__ import annotations

import functools
import os
import signal
import sys
import threading
from collections.abc import Callable
from queue import Empty, SimpleQueue
from types import FrameType
from typing import Any

from ._main_thread import has_gevent_threads
from ._queues import get_within
from ._signal_relay import REPEAT_INTERVAL_S, SignalRelay

# No signal has this number.
_EXPIRED = 0


class Stopped(SystemExit):
    """The worker was told to stop, and the grace period has expired."""


class StopSignals:
    """Calls `stop` on SIGTERM, and raises `Stopped` in the main thread after `grace` seconds or a second SIGTERM.

    A signal handler can run between any two instructions of the main thread, so the handler acquires no locks and only notifies a
    helper thread. A program that runs its worker outside the main thread must handle signals itself.

    If `hurry` is given, it is called instead of raising `Stopped`. Otherwise `warn` first tells the tasks to stop, and returns
    how many seconds they have to do so.
    """

    def __init__(
        self,
        stop: Callable[[], None],
        grace: float,
        hurry: Callable[[], None] | None = None,
        warn: Callable[[], float] = lambda: 0,
    ) -> None:
        self._warn = warn
        self._stop = stop
        self._grace = grace
        self._hurry = hurry
        self._inbox: SimpleQueue[int | None] = SimpleQueue()
        self._interrupts = False
        self._disarmed = False
        self._before: Any = None
        self._thread: threading.Thread | None = None
        self._relay = SignalRelay()

    def install(self) -> None:
        if threading.current_thread() is not threading.main_thread():
            return
        self._thread = threading.Thread(target=self._watch, name="raftq signals", daemon=True)
        self._thread.start()
        self._before = signal.signal(signal.SIGTERM, self._handle)
        self._relay.start()
        on_fork(self._forget)

    def disarm(self) -> None:
        """Prevents further interrupts of the main thread, which is already shutting down."""
        self._disarmed = True
        if self._thread is not None:
            self._inbox.put(None)
            self._thread.join()

    def restore(self) -> None:
        """Restores the previous signal handler."""
        if self._thread is not None:
            self._thread = None
            fork_callbacks.remove(self._forget)
            self._relay.close()
            signal.signal(signal.SIGTERM, self._before)

    def _forget(self) -> None:
        self._relay.detach()
        signal.signal(signal.SIGTERM, self._before)

    def _handle(self, number: int, frame: FrameType | None) -> None:
        if not self._interrupts or self._disarmed:
            self._inbox.put(number)
        elif not is_in_finalizer(frame):
            self._interrupts = False
            raise Stopped(0)

    def _watch(self) -> None:
        if self._inbox.get() is None:
            return

        self._stop()
        message = self._receive(self._grace)
        if message is None:
            return

        if self._hurry is not None:
            return self._hurry()
        seconds = self._warn()
        if message == _EXPIRED and self._receive(seconds) is None:
            return

        if has_gevent_threads():
            # No signal can be sent to a greenlet.
            gevent = sys.modules["gevent"]
            gevent.kill(gevent.get_hub().parent, Stopped(0))
            return

        self._interrupts = True
        # A signal that arrives just before a system call doesn't interrupt that call.
        while self._interrupts and not self._disarmed:
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)
            self._receive(REPEAT_INTERVAL_S)

    def _receive(self, timeout: float) -> int | None:
        """Returns the next signal's number, `None` after `disarm`, or `_EXPIRED`."""
        try:
            return get_within(self._inbox, timeout)
        except Empty:
            return _EXPIRED


def is_in_finalizer(frame: FrameType | None) -> bool:
    """Returns whether Python would discard an exception that is raised in this frame."""
    while frame is not None:
        if frame.f_code.co_name == "__del__" or frame.f_globals.get("__name__") in ("weakref", "_weakrefset"):
            return True
        frame = frame.f_back
    return False


#: Callbacks that detach a newly forked process from the worker.
fork_callbacks: list[Callable[[], None]] = []
_masks = threading.local()


def _before_fork() -> None:
    # Block SIGTERM until the new process has reset its handler.
    _masks.before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM} if fork_callbacks else ())


def _after_fork() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, _masks.before)


def _after_fork_in_child() -> None:
    while fork_callbacks:
        fork_callbacks.pop()()
    _after_fork()


def on_fork(callback: Callable[[], None]) -> None:
    """Calls `callback` in each process that is forked from now on."""
    _register_fork_hooks()
    fork_callbacks.append(callback)


@functools.cache
def _register_fork_hooks() -> None:
    # Windows has no fork.
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_after_fork_in_child)
