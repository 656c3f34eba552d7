"""The child process that runs functions.

Functions run one at a time in the main thread, so they can use signals, event loops, subprocesses and threads like any program.
The child holds no leases. The child sends all updates to the worker, which manages its lifetime (`pool.py`).

SIGTERM only notifies the child that the worker has sent a message. SIGTERM from another sender doesn't interrupt the function,
because a service manager signals all of a worker's processes and the worker must decide what happens to them.
"""

from __future__ import annotations

import atexit
import logging
import math
import os
import signal
import socket
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from types import ModuleType
from typing import TYPE_CHECKING, Any, TypeVar

from ..._running_job import share_with_pools
from ..._slot_loan import default_loan
from ...worker import log_setup
from ...worker.error_text import format_traceback
from ...worker.failures import Failure
from ...worker.lease_keeper import LEASE_ENDED
from ...worker.signals import Stopped, on_fork
from ...worker.slots import TOO_DEEP
from ...worker.task import Task, as_fail, invoke_handler
from ...worker.workflow.worker_link import LoanAnswer, SlotLender, WorkerLink
from ..loader import LoadError, load
from . import cuda_context, messages
from .channel import RESULTS_VARIABLE, Channel
from .orphans import Orphans, become_subreaper

if TYPE_CHECKING:
    from ...client import Client
    from .. import FunctionRegistry

try:
    # `signal.getsignal` converts its result to an enum, which costs more than all other per-job cleanup.
    from _signal import getsignal  # type: ignore[import-not-found, unused-ignore]
except ImportError:
    from signal import getsignal

T = TypeVar("T")

log = logging.getLogger("raftq")

# The number of awaited jobs that the worker is told about at a time.
AWAITED_MAX = 100
# How long the code of a discarded step has to notice that it must stop, before its process is replaced.
STEP_EXIT_S = 0.5


class ChildRunner(SlotLender):
    """Runs the functions that the worker sends, and acts as the lease holder for their tasks."""

    def __init__(self, channel: Channel, functions: FunctionRegistry, results: Channel) -> None:
        self._channel = channel
        self._results = results
        self._record_lock = threading.Lock()
        self._functions = functions
        self._link = WorkerLink()

        #: The worker's state, as of the latest message on the channel for results.
        self._is_stopping = False
        self._has_free_slot = False
        self._process = os.getpid()

        self._task: Task | None = None
        #: The causes for which the worker knows that the function stops voluntarily.
        self._watched: frozenset[str] = frozenset()
        #: Whether a signal arrived before the task did.
        self._has_early_signal = False
        #: The task's outcome, which the worker reports after the function returns.
        self._item = ""

        #: A function's threads can send updates concurrently.
        self._lock = threading.Lock()
        #: Whether the main thread is in the middle of a message, in which case signal handling is deferred.
        self._is_busy = False
        self._signal_pending = False

        self._orphans = Orphans()
        self._directory = os.getcwd()
        self._has_alarm = any(signal.getitimer(signal.ITIMER_REAL))

    def run(self) -> bool:
        """Runs functions until the worker closes the channel or requests a shutdown. Returns true in the latter case."""
        signal.signal(signal.SIGTERM, self._signal)
        on_fork(self._after_fork)
        share_with_pools()
        default_loan.lend = self._lent
        default_loan.on_change = self._send_awaited

        with suppress(EOFError, OSError):
            while True:
                message = self._deferring_signals(self._receive_while_idle)
                if isinstance(message, messages.RunTask):
                    self._run(message.claimed)
                elif isinstance(message, messages.AnnounceFailure):
                    self._announce(message)
                elif isinstance(message, messages.Configure):
                    self._configure(message)
                elif isinstance(message, messages.AllowVerbatimOutcomes):
                    self._channel.sends_verbatim = True
                elif isinstance(message, messages.ShutDown):
                    return True
        return False

    def _configure(self, message: messages.Configure) -> None:
        # The configured nodes may all have been replaced since the worker started.
        self._functions.client._nodes.inherit(message.members, message.cluster)  # noqa: SLF001  A worker is a part of its client.

        if message.settings != self._link.settings:
            self._link = WorkerLink(*message.settings)
            self._link.is_stopping = self._poll_is_stopping
            self._link.slot_lender = self
            self._link.poll = self._poll_is_stopping
            self._link.has_free_slot = lambda: self._has_free_slot
            self._link.on_limit_restart = lambda task: self._notify(messages.RestartTimeLimit(task.lease))

    def _poll_is_stopping(self) -> bool:
        # A thread that is waiting for a result reads the worker's messages itself.
        if self._record_lock.acquire(blocking=False):
            try:
                with suppress(EOFError, OSError):
                    while isinstance(reply := self._results.receive(0), messages.Reply):
                        self._note_worker_state(reply.fields)
            finally:
                self._record_lock.release()
        return self._is_stopping

    def _note_worker_state(self, result: dict[str, Any]) -> None:
        self._is_stopping |= result.get("is_stopping", False)
        self._has_free_slot = result.get("has_free_slot", False)
        task = self._task
        if task is not None and result.get("recalled") == task.lease:
            task.stop.is_recalled = True

    def _announce(self, message: messages.AnnounceFailure) -> None:
        """Tells the application of an attempt whose own process could not do that."""
        task = Task(message.claimed, math.inf, self, self._functions.client)
        task.ended = True
        self._functions.failure_hooks.announce(Failure.of(task, message.reason, message.details, is_final=message.is_final))

        task.reporting.close()
        flush_output()
        self._deferring_signals(self._channel.send, messages.FailureAnnounced())

    def _receive_while_idle(self) -> messages.Message | None:
        """Waits for a message while the event loop runs, so that pools and connections can maintain themselves."""
        event_loop = _event_loop()
        if event_loop is not None and not self._channel.has_buffered_data:
            event_loop.run_until_readable(self._channel.fileno())
            default_loan.close()  # A background task's wait doesn't belong to the next function.
        return self._channel.receive()

    def _run(self, claimed: dict[str, Any]) -> None:
        # The worker enforces the lease deadline.
        task = Task(claimed, math.inf, self, self._functions.client)
        task.reporting.deliver = self._deliver_failure
        task.link = self._link
        self._has_free_slot = False
        self._watched = frozenset()
        self._item = ""

        traceback = ""
        try:
            self._task = task
            with task:
                if self._has_early_signal:
                    self._handle_messages()
                task.result = self._call(task)
        except Stopped as stopped:
            traceback = format_traceback(stopped)
        self._task = None

        self._restore_process_state()
        has_leftovers = self._clean_up(task)
        if claimed.get("gpus"):
            self._check_gpus(task)
        self._deferring_signals(self._send, messages.TaskFinished(self._item, traceback, has_leftovers))

    def _restore_process_state(self) -> None:
        """Undoes what a function may have changed for the whole process."""
        if not self._has_alarm:
            signal.alarm(0)  # A leftover alarm would interrupt the next function.
        default_loan.close()
        if getsignal(signal.SIGTERM) != self._signal:
            signal.signal(signal.SIGTERM, self._signal)

        try:  # noqa: SIM105  `suppress` would add three calls to every job.
            os.chdir(self._directory)
        except OSError:
            pass  # A deployment may have deleted the directory.
        flush_output()

    def _clean_up(self, task: Task) -> bool:
        """Terminates the function's orphans. Returns whether anything remains that requires a new process."""
        is_clean = task.is_success(self._item) or task.is_suspension(self._item.encode())
        clean_up = self._orphans.clean_up_after_success if is_clean else self._orphans.clean_up_after_failure
        # Only a new process gets rid of a thread.
        return clean_up() or not task.join_steps(STEP_EXIT_S)

    def _check_gpus(self, task: Task) -> None:
        """Asks for a new process unless the next function can safely use this one's GPU state."""
        # No driver reports what a failure has done to a library, such as memory that remains allocated after it ran out.
        cause = "failed on a GPU" if task.reporting.is_announced else cuda_context.find_problem()
        if cause is not None:
            self._notify(messages.GpuUnusable(task.lease, cause))

    def _call(self, task: Task) -> Any:
        try:
            return invoke_handler(self._functions.run, task)
        except KeyboardInterrupt as error:
            # This process has no terminal, so the function raised the exception itself.
            raise as_fail(task, error) from error

    def _deliver_failure(self, failure: Failure) -> None:
        """Tells the worker first, so that it gives the hooks time, and doesn't announce the attempt again."""
        if os.getpid() == self._process:
            with suppress(OSError):
                self._notify(messages.FailureHooksStarted(failure.task.lease))
            self._functions.failure_hooks.announce(failure)

    def end(self, task: Task, item: bytes) -> None:
        self._item = item.decode()

    def record(self, task: Task, item: bytes) -> dict[str, Any]:
        if os.getpid() != self._process:
            return {"ok": False, "error": {"code": "invalid", "message": "a forked process cannot call steps"}}

        with self._record_lock, suppress(EOFError, OSError):
            self._notify(messages.RecordSteps(task.lease, item.decode()))
            while isinstance(reply := self._results.receive(), messages.Reply):
                self._note_worker_state(reply.fields)
                if reply.lease == task.lease:  # An earlier function may have been interrupted before it read its result.
                    task.stop.apply(reply.fields)
                    return reply.fields
        return LEASE_ENDED

    def lend(self, task: Task) -> LoanAnswer:
        return self._request_loan(messages.LendSlot(task.lease))

    def reclaim(self, task: Task) -> LoanAnswer:
        return self._request_loan(messages.ReclaimSlot(task.lease))

    def _request_loan(self, request: messages.LendSlot | messages.ReclaimSlot) -> LoanAnswer:
        # The worker responds immediately, but a `record` call can occupy the channel for a whole outage.
        if os.getpid() != self._process or not self._record_lock.acquire(blocking=False):
            return "later"

        try:
            with suppress(EOFError, OSError):
                self._notify(request)
                while isinstance(reply := self._results.receive(), messages.Reply):
                    self._note_worker_state(reply.fields)
                    if "loan" in reply.fields:
                        loan_reply: LoanAnswer = reply.fields["loan"]
                        return loan_reply
        finally:
            self._record_lock.release()
        return "later"

    def news(self, task: Task) -> None:
        if os.getpid() == self._process:
            self._deferring_signals(self._send_news, task)
        else:
            list(task.take_news())  # A forked process cannot report, so it discards its updates.

    def _send_news(self, task: Task) -> None:
        # A thread can take another thread's update, whose next update or step must not overtake it.
        with self._lock:
            for name, text in task.take_news():
                self._channel.send(messages.TaskUpdate(task.lease, name, text))

    def look(self, task: Task) -> None:
        if task is self._task and self._watched != task.stop.watched:
            # A function that checks whether it must stop is given time to return voluntarily.
            self._watched = task.stop.watched
            self._notify(messages.WatchedCauses(task.lease, list(self._watched)))

    @contextmanager
    def _lent(self) -> Iterator[None]:
        """Lends the function's slot while the function waits for another job."""
        if self._task is None:
            yield
            return
        lease = self._task.lease
        self._notify(messages.WaitStarted(lease))
        try:
            yield
        finally:
            self._notify(messages.WaitEnded(lease))

    def _send_awaited(self) -> None:
        task = self._task
        if task is not None:
            self._notify(messages.AwaitedJobs(task.lease, default_loan.awaited[:AWAITED_MAX]))

    def _notify(self, message: messages.Message) -> None:
        # Forked processes inherit the task, but only this process can report on it.
        if os.getpid() == self._process:
            self._deferring_signals(self._send, message)

    def _send(self, message: messages.Message) -> None:
        with self._lock:
            self._channel.send(message)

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
        self._has_early_signal = task is None
        if task is None:
            return

        while (message := self._deferring_signals(self._channel.receive, 0)) is not None:
            if isinstance(message, (messages.RequestStop, messages.Interrupt)) and message.lease == task.lease:
                self._stop(task, message)
            elif isinstance(message, messages.RejectWait) and message.lease == task.lease:
                raise RuntimeError(TOO_DEEP)

    def _stop(self, task: Task, message: messages.RequestStop | messages.Interrupt) -> None:
        if message.cause == "lost":
            task.gone = True
        elif message.cause is not None:
            task.stop.request(message.cause)

        # An outcome that is already decided, and its failure hooks, must not be interrupted.
        if isinstance(message, messages.Interrupt) and not (task.ended or task.reporting.is_announced):
            self._notify(messages.InterruptReceived(task.lease))
            raise Stopped("the worker stopped this function")

    def _after_fork(self) -> None:
        """In a process that a function forked, restores SIGTERM and closes the channel so that the worker doesn't wait for it."""
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        self._channel.close()
        self._results.close()


def flush_output() -> None:
    for stream in (sys.stdout, sys.stderr):
        try:  # noqa: SIM105  `suppress` would add three calls to every job.
            stream.flush()
        except Exception:  # noqa: BLE001, S110  A function can close or replace the stream.
            pass


def _event_loop() -> ModuleType | None:
    """Returns the module of the event loop, which only asynchronous code imports."""
    return sys.modules.get("raftq.worker.event_loop")


def serve(channel: Channel, results: Channel, client: Client) -> None:
    """Runs functions inside the lifespan hooks."""
    functions = client.functions
    configuration = {
        "client": client.settings,
        "queues": functions.queues,
        "kinds": functions.kinds,
        "limits": functions.limits,
        "schedules": functions.schedules,
        "kind_limits": functions.kind_limits,
    }
    process = os.getpid()
    functions.pipeline.owns_process = True

    with ExitStack() as lifespan:
        try:
            lifespan.enter_context(functions.lifespan.running(channel.stop_receiving))
        except Exception as error:
            log.exception("cannot start a lifespan hook")
            channel.send(messages.LoadFailed(f"cannot start a lifespan hook: {error!r}"))
            return

        # The runner treats the processes that exist now as shared, including those that a hook has started.
        runner = ChildRunner(channel, functions, results)
        channel.send(messages.Ready(configuration))
        will_be_killed = runner.run()
        if os.getpid() != process:  # A function forked and returned in both processes. The resources belong to the parent.
            flush_output()
            os._exit(0)

    event_loop = _event_loop()
    if event_loop is not None:
        event_loop.cancel_remaining_tasks()
    if will_be_killed:
        atexit._run_exitfuncs()  # noqa: SLF001  No public function runs the handlers without exiting.
    flush_output()

    # After a requested shutdown, stay alive until the worker kills this process, so that no orphan can escape.
    with suppress(EOFError, OSError):
        channel.send(messages.ShutdownFinished())
        channel.receive()


def inherited_socket(descriptor: str | int) -> socket.socket:
    sock = socket.socket(fileno=int(descriptor))
    sock.set_inheritable(False)
    return sock


def load_application(channel: Channel, modules: list[str]) -> Client | None:
    """Imports the modules, or tells the worker why that is impossible."""
    log_setup.install_fallback_handler()
    try:
        client = load(modules)
    except LoadError as error:
        channel.send(messages.LoadFailed(str(error)))
        return None
    log_setup.set_default_levels()
    return client


def main() -> None:
    """The entry point: `python -m raftq.functions.prefork.child FD MODULE...`."""
    number, *modules = sys.argv[1:]
    channel = Channel(inherited_socket(number))
    results = Channel(inherited_socket(os.environ.pop(RESULTS_VARIABLE)))
    become_subreaper()
    client = load_application(channel, modules)
    if client is not None:
        serve(channel, results, client)


if __name__ == "__main__":
    main()
