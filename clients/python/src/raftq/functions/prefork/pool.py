"""The pool of child processes that run functions.

    worker ──► dispatcher thread ──► children that run functions (`child.py`)
    (leases)   (`dispatcher.py`)          ▲
              watchdog (`watchdog.py`) ───┘ kills them if this process can't

The worker process never imports user code, so a function can't disrupt lease renewals.
"""

from __future__ import annotations

import logging
import math
import mmap
import os
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from ..._wire.request import to_json
from ...worker import Worker
from ...worker.failures import Failure
from ...worker.lender import OPEN_MAX, waiting_max
from ...worker.lifespan import SHUTDOWN_S
from ...worker.task import Task
from ..loader import LoadError
from ..options import time_limit
from . import messages, watchdog
from .channel import Channel
from .execution import POLL_INTERVAL_S, Execution
from .gpu_shares import NO_GPUS, GpuLedger, GpuShare, oversubscribed_devices
from .launch import Launch, Preloader, SpawnedProcess
from .orphans import TERM_WAIT_S

log = logging.getLogger("raftq")

# How long a retired process has to exit gracefully.
RETIRE_S = 5.0
# The send timeout. A healthy child reads its messages immediately.
SEND_S = 2
RESULT_BYTES_MAX = 64 << 10
# The delay before retrying a failed import, for example while a deployment is replacing the modules.
RESTART_S = 2.0
# How long the hooks for one failure can take in a new process, and how long an extra process for them can take to start.
ANNOUNCE_S = 30.0
ANNOUNCER_START_S = 120.0


class ChildProcess:
    """The worker's handle to a child process."""

    def __init__(self, launch: Launch, share: GpuShare = NO_GPUS) -> None:
        """Starts the process. `share` has the devices that `launch` lets it see."""
        self.share = share
        worker_socket, child_socket = socket.socketpair()
        self.results_socket, child_results_socket = socket.socketpair()
        self._results = Channel(self.results_socket)
        self._results_lock = threading.Lock()
        #: The worker's settings and the cluster's members, as the child knows them.
        self.configuration: messages.Configure | None = None

        with child_socket, child_results_socket:
            self._process = launch(child_socket.fileno(), child_results_socket.fileno())
        self.id = self._process.pid
        #: The number of functions that the child has run.
        self.jobs = 0

        self._socket = worker_socket
        # A frozen child must not block the dispatcher.
        worker_socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, struct.pack("ll", SEND_S, 0))
        self._channel = Channel(worker_socket)
        self.send = self._channel.send
        self.receive = self._channel.receive
        self.arrived = self._channel.arrived

    def ready(self, worker: Worker | None, deadline: float = math.inf) -> dict[str, Any]:
        """Waits for the imports and returns the discovered configuration. Raises `LoadError` on failure or if `worker` stops."""
        message = None
        try:
            while message is None:
                if worker is not None and worker.stopping:
                    raise LoadError("the worker is stopping")
                if time.monotonic() >= deadline:
                    raise LoadError("cannot import the modules: that takes too long")
                message = self.receive(POLL_INTERVAL_S)
        except EOFError:
            raise LoadError("cannot import the modules") from None

        if isinstance(message, messages.Ready):
            return message.configuration
        if isinstance(message, messages.LoadFailed):
            raise LoadError(message.error)
        raise LoadError("cannot import the modules")

    def fileno(self) -> int:
        """Returns a descriptor that is readable when the child has sent a message or exited."""
        return self._socket.fileno()

    def tell(self, message: messages.TaskCommand) -> None:
        """Sends a message about the running task, and signals the child to read the message."""
        with suppress(OSError):
            self.send(message)
            self.wake()

    def wake(self) -> None:
        """Signals the child to read its messages."""
        with suppress(OSError):
            os.kill(self.id, signal.SIGTERM)

    def send_result(self, lease: int, result: dict[str, Any]) -> None:
        """Sends the result of a `record` call."""
        if "steps" in result and len(to_json(result)) > RESULT_BYTES_MAX:
            # A full socket would block the thread that renews all leases, so the child reads these steps from the cluster.
            result = {name: value for name, value in result.items() if name != "steps"}
        with self._results_lock, suppress(OSError):
            self._results.send(messages.Reply(lease, result))

    def announce(self, failure: Failure) -> None:
        """Makes an idle child log a failure and call the hooks. Raises `LoadError` if the child doesn't survive that."""
        with suppress(EOFError, OSError, ValueError):
            self.send(messages.AnnounceFailure(failure.task.claimed, failure.reason, failure.details, failure.is_final))
            deadline = time.monotonic() + ANNOUNCE_S
            while (message := self.receive(deadline - time.monotonic())) is not None:
                if isinstance(message, messages.FailureAnnounced):
                    return
        raise LoadError(f"the failure hooks of job {failure.task.id} did not return")

    def retire(self) -> None:
        """Tells an idle child to exit gracefully."""
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def shut_down(self, seconds: float) -> None:
        """Gives an idle child up to `seconds` to run its shutdown code before it is killed."""
        if seconds > 0:
            with suppress(EOFError, OSError, ValueError):
                self.send(messages.ShutDown())
                self.receive(seconds)

    def wait(self, seconds: float) -> None:
        """Waits up to `seconds` for the child to exit. The child is not reaped, so its PID can't be reused yet."""
        deadline = time.monotonic() + seconds
        while not self._process.has_exited():
            if time.monotonic() >= deadline:
                return
            time.sleep(0.005)

    def end_alone(self) -> None:
        """Kills the process, but not its descendants."""
        os.kill(self.id, signal.SIGKILL)
        self._release()

    def end(self) -> int | None:
        """Kills the child and its descendants. Returns the exit code or the negated signal number, if known."""
        watchdog.kill_tree(self.id)
        return self._release()

    def _release(self) -> int | None:
        self._channel.close()
        self._results.close()
        return self._process.reap()

    @property
    def ram_mb(self) -> int:
        """The child's resident memory in MiB, or 0 if the system doesn't report it."""
        with suppress(OSError, ValueError):
            if watchdog.has_procfs():
                return int(Path(f"/proc/{self.id}/statm").read_text("ascii").split()[1]) * os.sysconf("SC_PAGE_SIZE") >> 20
            return (
                int(subprocess.run(["/bin/ps", "-o", "rss=", "-p", str(self.id)], capture_output=True, check=False).stdout) >> 10
            )
        return 0


class Watchdog:
    """The worker's handle to the watchdog process, which kills the children if the worker can't."""

    def __init__(self, processes_max: int) -> None:
        with tempfile.TemporaryFile() as file:
            file.truncate(processes_max * watchdog.ROW.size)
            self._table = mmap.mmap(file.fileno(), 0)
            self._process = subprocess.Popen(
                [sys.executable, "-I", "-S", watchdog.__file__, str(file.fileno())],
                stdin=subprocess.PIPE,
                pass_fds=[file.fileno()],
                start_new_session=True,
            )
        self._free = list(range(processes_max))
        self._rows: dict[ChildProcess, int] = {}

    def enter(self, child: ChildProcess) -> None:
        """Allows `child` to run for as long as this process does."""
        self._rows[child] = self._free.pop()
        self.allow(child, math.inf)

    def allow(self, child: ChildProcess, until: float) -> None:
        """Allows `child` to run until the given time, or until this process exits."""
        watchdog.ROW.pack_into(self._table, self._rows[child] * watchdog.ROW.size, child.id, until)

    def remove(self, child: ChildProcess) -> None:
        """Removes a child that has exited."""
        row = self._rows.pop(child)
        watchdog.ROW.pack_into(self._table, row * watchdog.ROW.size, 0, 0)
        self._free.append(row)

    def close(self) -> None:
        if self._process.stdin is not None:
            self._process.stdin.close()
        self._process.wait()


class RecyclePolicy(NamedTuple):
    """The job count and memory size at which a child process is replaced."""

    jobs: int | None = None
    ram_mb: int | None = None


class ProcessPool:
    """One child process per slot. A child is reused until a function leaves it unusable."""

    def __init__(
        self, modules: list[str], slots: int, replace: RecyclePolicy, *, has_gpus: bool = False, preloads: bool = False
    ) -> None:
        """Starts the first child. Raises `LoadError` if the modules can't be loaded."""
        self._modules = modules
        self._policy = replace
        self._has_gpus = has_gpus
        self._gpu_ledger = GpuLedger()

        self._preloads = preloads
        self._preloader: Preloader | None = None
        self._preloader_lock = threading.Lock()

        #: The failures that the next new child must announce.
        self.unannounced: deque[Failure] = deque()
        self._announcer_lock = threading.Lock()

        waiting_workflows_max = slots + OPEN_MAX
        # A replacement can start while its predecessor is exiting. The other two rows are for the preloader and an announcer.
        self._watchdog = Watchdog(2 * (slots + waiting_max(slots) + waiting_workflows_max) + 2)
        self.allow = self._watchdog.allow

        #: The idle children. The list is used as a stack, so a light load reuses the same few processes.
        self.idle: list[ChildProcess] = []
        try:
            #: The configuration that the first child discovered.
            first, self.found = self._start(None, NO_GPUS)
        except LoadError:
            self.close()
            raise
        self.idle.append(first)
        self._unopened = [None]

    def close(self) -> None:
        """Stops all processes."""
        self.retire(self.idle)
        self.announce_failures()
        if self._preloader is not None:
            self.retire([self._preloader.process])
        self._watchdog.close()

    def announce_failures(self) -> None:
        """Starts a process for the failures that no replacement has announced. Any other child may be busy for days."""
        with self._announcer_lock:
            while waiting := self.unannounced.copy():
                try:
                    self.retire([self._start(None, NO_GPUS, time.monotonic() + ANNOUNCER_START_S)[0]])
                except (LoadError, OSError) as error:
                    log.error("cannot tell the application of a failure: %s", error)
                    if waiting[0] in self.unannounced.copy():  # The process never got to the hooks.
                        for failure in _drain(self.unannounced):
                            failure.log()

    def _start(self, worker: Worker | None, share: GpuShare, deadline: float = math.inf) -> tuple[ChildProcess, dict[str, Any]]:
        """Starts a child, waits until it is ready, and returns the child with the configuration that it discovered."""
        child = ChildProcess(self._running_preloader(worker, deadline).fork) if self._preloads else self._spawn(worker, share)
        with self._ending_on_error(child):
            configuration = child.ready(worker, deadline)
            for failure in _drain(self.unannounced):
                child.announce(failure)
        return child, configuration

    def _spawn(self, worker: Worker | None, share: GpuShare) -> ChildProcess:
        """Starts an interpreter once the processes that held its GPU share have exited."""
        while share.devices and not self._gpu_ledger.acquire(share, POLL_INTERVAL_S):
            if worker is not None and worker.stopping:
                raise LoadError("the worker is stopping")

        devices = list(share.devices) if self._has_gpus else None
        try:
            return ChildProcess(partial(SpawnedProcess, "child", self._modules, devices), share)
        except Exception:
            self._release_gpus(share)
            raise

    def _running_preloader(self, worker: Worker | None, deadline: float) -> Preloader:
        with self._preloader_lock:
            if self._preloader is not None and not self._preloader.is_usable:
                log.warning("replacing the preloading process %s: it stopped responding", self._preloader.process.id)
                self._preloader.abandon()
                self._watchdog.remove(self._preloader.process)
                self._preloader = None

            if self._preloader is None:
                process = ChildProcess(partial(SpawnedProcess, "preloader", self._modules, None))
                with self._ending_on_error(process):
                    process.ready(worker, deadline)
                self._preloader = Preloader(process)
            return self._preloader

    @contextmanager
    def _ending_on_error(self, child: ChildProcess) -> Iterator[None]:
        """Supervises a new process, and ends the process if its startup fails."""
        self._watchdog.enter(child)
        try:
            yield
        except Exception:
            self._end(child)
            raise

    def open(self, worker: Worker) -> None:
        """Opens a slot once a child is ready, so that a claimed job never waits for imports."""
        try:
            self._unopened.pop()  # The first child is already running.
        except IndexError:
            self.start_with_retry(worker)
        worker.open_slot()

    def start_with_retry(self, worker: Worker) -> None:
        """Starts another child, retrying until that succeeds or `worker` stops."""
        child = self.start_for(worker, NO_GPUS)
        if child is not None:
            self.idle.append(child)

    def take_idle(self, share: GpuShare) -> ChildProcess | None:
        """Removes the most recently used child that has this share."""
        for child in reversed(self.idle):
            if child.share == share:
                self.idle.remove(child)
                return child
        return None

    def take_replaceable(self) -> ChildProcess:
        """Removes the least recently used child, preferring those without GPUs, which have no model to load again."""
        child = min(self.idle, key=lambda child: child.share != NO_GPUS)
        self.idle.remove(child)
        return child

    def take_displaced(self, needed: list[GpuShare]) -> list[ChildProcess]:
        """Removes the idle children whose shares don't fit beside the `needed` ones. The most recently used children stay."""
        kept = list(needed)
        displaced = []
        for child in self.idle[::-1]:
            if oversubscribed_devices([*kept, child.share]).isdisjoint(child.share.devices):
                kept.append(child.share)
            else:
                log.info("replacing process %s: another job needs its GPU share", child.id)
                self.idle.remove(child)
                displaced.append(child)
        return displaced

    def start_for(self, worker: Worker, share: GpuShare) -> ChildProcess | None:
        """Returns a new child with this share, or `None` if `worker` stops first."""
        while not worker.stopping:
            try:
                return self._start(worker, share)[0]
            except (LoadError, OSError) as error:
                if not worker.stopping:
                    log.error("cannot start a child process, retrying: %s", error)
                    time.sleep(RESTART_S)
        return None

    def replace(self, execution: Execution, worker: Worker) -> None:
        """Stops the child of a finished execution, reports the outcome and starts a replacement."""
        # The replacement also announces the failure, so that a crash costs one import instead of two.
        reporting = execution.task.reporting
        forward, reporting.deliver = reporting.deliver, self.unannounced.append
        try:
            self._replace(execution, worker)
        finally:
            reporting.deliver = forward
            self.announce_failures()

    def _replace(self, execution: Execution, worker: Worker) -> None:
        log.info("replacing process %s: %s", execution.child.id, execution.replacement_reason)
        if not execution.task.is_borrowed:
            worker.close_slot()

        if execution.is_reusable:
            execution.report()
            self.retire([execution.child])
        elif execution.has_succeeded:
            # No other attempt can overlap with the leftover processes, so the result doesn't have to wait for them.
            execution.report()
            deadline = time.monotonic() + TERM_WAIT_S
            execution.child.shut_down(SHUTDOWN_S)
            while watchdog.descendants(execution.child.id) and time.monotonic() < deadline:
                time.sleep(POLL_INTERVAL_S)
            self._end(execution.child)
        else:
            if execution.has_exited:
                execution.child.wait(1)
            execution.child.shut_down(execution.shutdown_s)
            execution.report(self._end(execution.child))

        if not execution.task.is_borrowed:
            self.open(worker)

    def replace_idle(self, child: ChildProcess, worker: Worker) -> None:
        """Replaces a child that died or froze between jobs. The slot stays occupied."""
        log.warning("replacing process %s: it stopped accepting jobs and exited with code %s", child.id, self._end(child))
        self.start_with_retry(worker)

    def replace_displaced(self, child: ChildProcess, worker: Worker) -> None:
        """Replaces an idle child with one that has no GPUs."""
        self.retire([child])
        self.start_with_retry(worker)

    def limit_s(self, task: Task) -> float:
        """Returns the function's own time limit, which applies if the job has none."""
        if task.kind in self.found["kind_limits"]:
            return time_limit(task, {}, self.found["kind_limits"][task.kind])
        args = task.args
        call = args if isinstance(args, dict) else {}
        return time_limit(task, call, self.found["limits"].get(str(call.get("function"))))

    def needs_recycling(self, child: ChildProcess) -> bool:
        child.jobs += 1
        jobs, ram_mb = self._policy
        return (jobs is not None and child.jobs >= jobs) or (ram_mb is not None and child.ram_mb > ram_mb)

    def retire(self, children: list[ChildProcess]) -> None:
        """Stops idle children gracefully."""
        for child in children:
            child.retire()
        deadline = time.monotonic() + RETIRE_S
        for child in children:
            child.wait(deadline - time.monotonic())
            self._end(child)

    def _end(self, child: ChildProcess) -> int | None:
        code = child.end()
        self._watchdog.remove(child)
        self._release_gpus(child.share)
        return code

    def _release_gpus(self, share: GpuShare) -> None:
        if share.devices:
            self._gpu_ledger.release(share)


def _drain(failures: deque[Failure]) -> Iterator[Failure]:
    """Yields each failure to only one of several concurrent callers."""
    with suppress(IndexError):
        while True:
            yield failures.popleft()
