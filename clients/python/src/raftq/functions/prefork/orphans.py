"""Terminates the processes that a function leaves running in a child process.

After a failure, every new process is terminated, because it could overlap with the job's next attempt. After a success, the
processes that the application still references are retained, such as the workers of a pool that later jobs will reuse.
"""

from __future__ import annotations

import gc
import os
import signal
import subprocess
import sys
import time
from contextlib import suppress

from ..._transport.clock import now
from .watchdog import descendants, has_children, reap, subtrees

# How long processes that are already exiting have before they receive SIGTERM.
EXIT_WAIT_S = 0.05
# How long processes have between SIGTERM and SIGKILL.
TERM_WAIT_S = 5.0
# How long processes that received SIGTERM can delay the report of a success.
SUCCESS_WAIT_S = 1.0

# On Linux, a subreaper adopts orphaned descendants, so they can be terminated with their function.
PR_SET_CHILD_SUBREAPER = 36


class Orphans:
    """Tracks the descendants of this process."""

    def __init__(self) -> None:
        #: Processes that started during import are shared by all functions.
        self._shared = descendants(os.getpid())
        #: The processes that successful functions started and the application still references.
        self._retained: set[int] = set()
        #: The fork servers of earlier functions, which exit after their last child.
        self._retired: set[int] = set()
        self._retire_fork_server()

    def clean_up_after_success(self) -> bool:
        """Terminates the abandoned processes. Returns whether any survived, so that this process must be replaced."""
        if not has_children():
            return False

        self._retire_fork_server()
        if self._unexpected() - subtrees(self._retained):
            self._retained = _referenced_children()
            if self._remain_after(EXIT_WAIT_S):
                self._terminate()
                if self._remain_after(SUCCESS_WAIT_S):
                    return True

        reap(self._shared | self._retained)
        return False

    def clean_up_after_failure(self) -> bool:
        """Terminates all new processes. Returns whether there were any, so that this process must be replaced."""
        self._retained = set()
        if not has_children():
            return False

        self._retire_fork_server()
        if not self._remain_after(EXIT_WAIT_S):
            reap(self._shared)
            return False

        self._terminate()
        # The worker kills any survivors.
        self._remain_after(TERM_WAIT_S)
        return True

    def _retire_fork_server(self) -> None:
        """Makes the next function start its own server, whose children then get that function's environment.

        The server's own `_stop` would wait for the processes of a pool that later jobs reuse.
        """
        if self._retired:
            self._retired &= descendants(os.getpid())

        server = getattr(sys.modules.get("multiprocessing.forkserver"), "_forkserver", None)
        if server is not None and (pid := vars(server).get("_forkserver_pid")):
            self._retired.add(pid)
            os.close(vars(server)["_forkserver_alive_fd"])
            vars(server).update(_forkserver_pid=None, _forkserver_alive_fd=None, _forkserver_address=None)

    def _terminate(self) -> None:
        for process in self._orphans():
            with suppress(OSError):
                os.kill(process, signal.SIGTERM)

    def _remain_after(self, seconds: float) -> bool:
        """Waits up to `seconds` for the orphans to exit, and returns whether any remain."""
        deadline = now() + seconds
        while self._orphans():
            if now() >= deadline:
                return True
            time.sleep(0.005)
        return False

    def _orphans(self) -> set[int]:
        return self._unexpected() - subtrees(self._retained)

    def _unexpected(self) -> set[int]:
        return descendants(os.getpid()) - self._shared - self._retired - _resource_trackers()


def become_subreaper() -> None:
    """Makes this process adopt orphaned descendants, on systems that support subreapers."""
    with suppress(Exception):
        import ctypes  # noqa: PLC0415  Some Python builds have no ctypes.

        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def _referenced_children() -> set[int]:
    """Returns the child processes whose `Popen` or `multiprocessing.Process` objects the application still references.

    Scanning the heap is slow, but works for every library and is necessary only when an unknown process appears.
    """
    gc.collect()

    # The standard library keeps the handles of abandoned processes in these collections, to reap them later.
    abandoned = getattr(subprocess, "_active", None) or ()
    registry = getattr(sys.modules.get("multiprocessing.process"), "_children", ())
    handles = [value for value in gc.get_objects() if issubclass(type(value), subprocess.Popen) and value not in abandoned]
    pids = {getattr(handle, "pid", None) for handle in handles}

    children = list(registry)
    for holder in gc.get_referrers(*children) if children else ():
        if holder is not registry and holder is not children and not _has_same_items(holder, children):
            referenced = set(map(id, gc.get_referents(holder)))
            pids.update(child.pid for child in children if id(child) in referenced)
    return {pid for pid in pids if pid}


def _has_same_items(holder: object, children: list[object]) -> bool:
    """Recognizes the argument tuple of `gc.get_referrers`."""
    return type(holder) is tuple and list(map(id, holder)) == list(map(id, children))


def _resource_trackers() -> set[int]:
    """Returns the helper processes that `multiprocessing` and its forks start once and reuse until this process exits."""
    trackers = [
        vars(module).get("_resource_tracker")
        for name, module in sys.modules.copy().items()
        if name.endswith(".resource_tracker") and module is not None
    ]
    return {pid for tracker in trackers if (pid := getattr(tracker, "_pid", None))}
