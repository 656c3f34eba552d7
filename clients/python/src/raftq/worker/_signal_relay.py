"""Makes the main thread run its SIGTERM handler, even if that thread is in a long system call.

Python only notes a signal, and relies on the failure of the current system call to run the handler. No call fails if the signal
reaches another thread, or reaches the main thread just before a call begins. The handler would then wait for the end of a
`time.sleep`, for example. So this module's thread learns of each SIGTERM, and interrupts the call with a harmless signal.
"""

from __future__ import annotations

import os
import signal
import threading

from ._main_thread import has_gevent_threads

REPEAT_INTERVAL_S = 0.1


class SignalRelay:
    """Only the main thread can use this class. It does nothing if the application uses SIGURG or the wakeup descriptor."""

    def __init__(self) -> None:
        self._is_awake = False
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._run, name="raftq signal relay", daemon=True)
        self._pipe: tuple[int, ...] = ()

    def start(self) -> None:
        # A greenlet that reads the pipe would block all others.
        if has_gevent_threads() or not hasattr(signal, "SIGURG") or signal.getsignal(signal.SIGURG) != signal.SIG_DFL:
            return
        self._pipe = os.pipe()
        os.set_blocking(self._pipe[1], False)
        signal.signal(signal.SIGURG, self._on_wake)
        if (other := signal.set_wakeup_fd(self._pipe[1], warn_on_full_buffer=False)) != -1:
            signal.set_wakeup_fd(other)
        self._thread.start()

    def close(self) -> None:
        if self._pipe:
            self._closed.set()
            os.write(self._pipe[1], b"\0")
            self._thread.join()
            self.detach()

    def detach(self) -> None:
        """Restores the process's settings. A forked process, which lacks the thread, calls only this method."""
        if not self._pipe:
            return
        if (other := signal.set_wakeup_fd(-1)) != self._pipe[1]:
            signal.set_wakeup_fd(other)
        if signal.getsignal(signal.SIGURG) == self._on_wake:
            signal.signal(signal.SIGURG, signal.SIG_DFL)
        for descriptor in self._pipe:
            os.close(descriptor)
        self._pipe = ()

    def _on_wake(self, *_: object) -> None:
        self._is_awake = True

    def _run(self) -> None:
        while not self._closed.is_set():
            self._is_awake = signal.SIGTERM not in os.read(self._pipe[0], 4096)
            while not (self._is_awake or self._closed.is_set()):
                signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGURG)
                self._closed.wait(REPEAT_INTERVAL_S)
