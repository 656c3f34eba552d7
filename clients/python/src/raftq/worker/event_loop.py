"""Runs the coroutines of all jobs on one event loop per process, so that jobs can share connection pools.

A child process runs the loop in its main thread, during coroutines and between jobs. Threaded workers and tests share a loop in a
background thread. The asyncio tasks that a job creates outlive the job, because they can belong to a pool that later jobs use.

This module imports asyncio, which is slow, so import the module only when a job needs it.
"""

from __future__ import annotations

import asyncio
import contextvars
import os
import threading
import warnings
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple, TypeVar

from .._slot_loan import blocking_hooks

T = TypeVar("T")

# How long the remaining asyncio tasks of an exiting process have to handle their cancellation.
CANCEL_WAIT_S = 1.0
# How often a running coroutine is checked for a reason to cancel it.
WATCH_INTERVAL_S = 0.2
# How often a job that has not started checks whether the shared loop is blocked.
POLL_INTERVAL_S = 0.05
# All slots share the loop's executor, so jobs that wait for each other could exhaust the small default pool.
EXECUTOR_THREADS_MAX = 4096


class _MainLoop:
    """A loop that the main thread runs while it waits for a result."""

    is_blocked = False

    def __init__(self) -> None:
        self.loop = _current_or_new_loop()

    def wait(self, future: Future[Any]) -> None:
        # A synchronous function that called `asyncio.run` has unset the thread's loop.
        asyncio.set_event_loop(self.loop)
        self.loop.run_until_complete(asyncio.wrap_future(future, loop=self.loop))


class _ThreadLoop:
    """A loop in a background thread."""

    def __init__(self) -> None:
        self.loop = asyncio.new_event_loop()
        self.loop.set_default_executor(ThreadPoolExecutor(EXECUTOR_THREADS_MAX, "raftq executor"))
        #: Whether a coroutine is synchronously waiting for another job, which therefore can't use this loop.
        self.is_blocked = False
        self.thread = threading.Thread(target=self._run, name="raftq event loop", daemon=True)
        self.thread.start()

    def _run(self) -> None:
        while True:
            # These exceptions escape from the loop, but the task that raised them still delivers them to its job.
            with suppress(SystemExit, KeyboardInterrupt):
                self.loop.run_forever()

    def wait(self, future: Future[Any]) -> None:
        wait([future])


class _Loops:
    """The event loops of this process."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.main: _MainLoop | None = None
        #: There is normally one loop. Another loop starts only while all earlier loops are blocked.
        self.threads: list[_ThreadLoop] = []

    def select(self, *, owns_process: bool) -> _MainLoop | _ThreadLoop:
        with self.lock:
            if owns_process and threading.current_thread() is threading.main_thread() and not _is_loop_running():
                if self.main is None or self.main.loop.is_closed():
                    self.main = _MainLoop()
                return self.main
            if all(loop.is_blocked for loop in self.threads):
                self.threads.append(_ThreadLoop())
            return next((loop for loop in self.threads if not loop.is_blocked), self.threads[-1])


#: Indexed by PID, because a forked process inherits neither the threads nor a usable selector.
_loops: dict[int, _Loops] = {}


def _process_loops() -> _Loops:
    return _loops.setdefault(os.getpid(), _Loops())


def _main_loop() -> asyncio.AbstractEventLoop | None:
    """Returns the main thread's loop, if a job or a lifespan hook has used one."""
    main = _process_loops().main
    if main is None or main.loop.is_closed():
        return None
    asyncio.set_event_loop(main.loop)
    return main.loop


def run_until_readable(descriptor: int) -> None:
    """Runs the background tasks on the main thread's loop until `descriptor` is readable. Does nothing without a loop."""
    loop = _main_loop()
    if loop is None:
        return
    readable: list[None] = []

    def stop() -> None:
        readable.append(None)
        loop.stop()

    loop.add_reader(descriptor, stop)
    try:
        while not readable:
            # A background task that raises one of these exceptions ends only itself.
            with suppress(SystemExit, KeyboardInterrupt):
                loop.run_forever()
    finally:
        loop.remove_reader(descriptor)


def cancel_remaining_tasks() -> None:
    """Lets the tasks on the main thread's loop clean up before the process exits."""
    loop = _main_loop()
    if loop is not None and (tasks := asyncio.all_tasks(loop)):
        for task in tasks:
            task.cancel()
        loop.run_until_complete(asyncio.wait(tasks, timeout=CANCEL_WAIT_S))


def probe_shared_loop() -> threading.Event:
    """Returns an event that is set once the loop that new jobs would use has turned."""
    turned = threading.Event()
    shared = next((loop for loop in _process_loops().threads if not loop.is_blocked), None)
    if shared is None:
        turned.set()
    else:
        shared.loop.call_soon_threadsafe(turned.set, context=contextvars.Context())
    return turned


@contextmanager
def blocking() -> Iterator[None]:
    """Marks a synchronous wait for another job. If the caller is blocking the shared loop, new jobs use a different loop."""
    current = [loop for loop in _process_loops().threads if loop.thread is threading.current_thread() and not loop.is_blocked]
    for loop in current:
        loop.is_blocked = True
    try:
        yield
    finally:
        for loop in current:
            loop.is_blocked = False


blocking_hooks.append(blocking)


class _Step(NamedTuple):
    """An awaitable, and the future that receives its result, its exception and the resulting context."""

    awaitable: Awaitable[Any]
    context: contextvars.Context
    outcome: Future[tuple[Any, BaseException | None, contextvars.Context]]


class JobPortal:
    """Lets one job's synchronous code await its function and middleware.

    All awaitables run in the same asyncio task, because timeouts and cancel scopes must exit in the task that entered them.
    Context variables are copied in both directions, so that synchronous and asynchronous middleware can be mixed.
    """

    def __init__(self, *, owns_process: bool, on_cancel: Callable[[], None] = lambda: None) -> None:
        """`owns_process` means that the job is alone in this process, and can run the loop in the main thread.

        `on_cancel` is called if the asyncio task is canceled between two awaitables.
        """
        self._on_cancel = on_cancel
        self._current: _Step | None = None
        self._finished: Future[None] = Future()
        self._steps: asyncio.Queue[_Step | None]
        self._task: asyncio.Task[None]
        with blocking():
            while not self._start(_process_loops().select(owns_process=owns_process)):
                pass

    def run(self, awaitable: Awaitable[T], should_cancel: Callable[[], bool] | None = None) -> T:
        """Awaits `awaitable` and returns its result.

        The awaitable is canceled if the calling thread is interrupted, or if `should_cancel` returns true. Only a loop in another
        thread supports `should_cancel`.
        """
        step = _Step(awaitable, contextvars.copy_context(), Future())
        self._call_soon(self._steps.put_nowait, step)

        try:
            if should_cancel is not None:
                self._watch(step, should_cancel)
            self._wait(step.outcome)
        except BaseException:
            self._call_soon(self._cancel, step)
            # Only a child process can be killed if the cleanup hangs, so a thread doesn't wait for the cleanup.
            if isinstance(self._runner, _MainLoop):
                self._wait(step.outcome)
            else:
                self._finished.cancel()
            raise

        value, error, context = step.outcome.result()
        _copy_variables(context)
        if error is not None:
            raise error
        result: T = value
        return result

    def close(self) -> None:
        """Ends the job's own asyncio task."""
        self._call_soon(self._steps.put_nowait, None)
        if not self._finished.cancelled():
            self._wait(self._finished)

    def _start(self, runner: _MainLoop | _ThreadLoop) -> bool:
        """Starts the job's task. Returns false if the loop became blocked first."""
        self._runner = runner
        started: Future[None] = Future()

        def create_task() -> None:
            if started.set_running_or_notify_cancel():
                self._steps = asyncio.Queue()
                self._task = runner.loop.create_task(self._serve(started))

        self._call_soon(create_task)
        if isinstance(runner, _MainLoop):
            runner.wait(started)
        while not wait([started], POLL_INTERVAL_S).done:
            if runner.is_blocked and started.cancel():
                return False
        return True

    def _watch(self, step: _Step, should_cancel: Callable[[], bool]) -> None:
        with blocking():
            while not wait([step.outcome], WATCH_INTERVAL_S).done:
                if should_cancel():
                    self._call_soon(self._cancel, step)
                    return

    def _cancel(self, step: _Step) -> None:
        """Cancels `step`, and never an earlier or later step. Runs on the loop."""
        if step.outcome.done():
            return
        if self._current is step:
            self._task.cancel()
        else:
            self._call_soon(self._cancel, step)

    def _call_soon(self, callback: Callable[..., object], *args: object) -> None:
        self._runner.loop.call_soon_threadsafe(callback, *args, context=contextvars.Context())

    def _wait(self, future: Future[Any]) -> None:
        with blocking():
            self._runner.wait(future)

    async def _serve(self, started: Future[None]) -> None:
        started.set_result(None)
        try:
            while (step := await self._next_step()) is not None:
                _copy_variables(step.context)
                self._current = step
                value, error = None, None
                try:
                    value = await step.awaitable
                except BaseException as raised:  # noqa: BLE001  The job's thread re-raises the exception.
                    error = raised
                step.outcome.set_result((value, error, contextvars.copy_context()))
        finally:
            if self._finished.set_running_or_notify_cancel():
                self._finished.set_result(None)

    async def _next_step(self) -> _Step | None:
        while True:
            # A timeout in asynchronous middleware can fire while synchronous code runs, and there is nothing to cancel then.
            with suppress(asyncio.CancelledError):
                return await self._steps.get()
            self._on_cancel()


def _copy_variables(context: contextvars.Context) -> None:
    """Copies the variables of `context` into the current context."""
    for variable, value in context.items():
        variable.set(value)


def _current_or_new_loop() -> asyncio.AbstractEventLoop:
    """Prefers the thread's existing loop, because objects that were created during import may be bound to that loop."""
    with warnings.catch_warnings(), suppress(RuntimeError):
        warnings.simplefilter("ignore", DeprecationWarning)
        loop = asyncio.get_event_loop()
        if not loop.is_closed():
            return loop
    return asyncio.new_event_loop()


def _is_loop_running() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True
