"""Runs a job's handler inside its middleware, either of which can be synchronous or asynchronous."""

from __future__ import annotations

import contextvars
import inspect
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    asynccontextmanager,
    closing,
    contextmanager,
)
from types import TracebackType
from typing import TYPE_CHECKING, Any, TypeVar, Union

from .._running_job import identify, submission_check
from .coroutine_watch import CoroutineWatch
from .task import Task
from .workflow.methods import Suspended

if TYPE_CHECKING:
    from .event_loop import JobPortal

T = TypeVar("T")

#: Code that wraps each job: a generator function with one `yield`, or a function that returns a context manager.
Middleware = Callable[
    [Task], Union[Iterator[None], AsyncIterator[None], AbstractContextManager[Any], AbstractAsyncContextManager[Any]]
]
A = TypeVar("A", bound=Middleware)


class Pipeline:
    """A list of middleware, from the outermost to the innermost."""

    def __init__(self) -> None:
        self._hooks: list[Callable[[Task], Any]] = []
        #: Whether jobs run one at a time in this process, and can therefore run the event loop in the main thread.
        self.owns_process = False
        #: The context variables that every job starts with.
        self.variables: dict[contextvars.ContextVar[Any], Any] = {}

    def add(self, hook: Callable[[Task], Any]) -> None:
        if inspect.iscoroutinefunction(hook):
            raise TypeError(f"cannot use {hook!r} as middleware: it has no `yield`; add a `yield` where the job should run")
        self._hooks.append(as_context_manager(hook))

    def add_outermost(self, hook: Callable[[Task], Any]) -> None:
        self._hooks.insert(0, as_context_manager(hook))

    @contextmanager
    def surrounded_by(self, hook: Callable[[Task], Any]) -> Iterator[None]:
        """Makes `hook` the outermost middleware for the duration of the block."""
        self.add_outermost(hook)
        added = self._hooks[0]
        try:
            yield
        finally:
            self._hooks.remove(added)

    def run(self, handle: Callable[[Task], object], task: Task, watch: CoroutineWatch | None = None) -> Any:
        """Calls `handle` and returns the result. Changes to context variables don't leak into the next job.

        If `handle` is asynchronous, `watch` can cancel it.
        """
        try:
            return contextvars.copy_context().run(self._run, handle, task, watch)
        except BaseException as error:
            if watch is None or watch.outcome is None or isinstance(error, (SystemExit, KeyboardInterrupt)):
                raise
            raise watch.outcome from error

    def wait_for(self, awaitable: Awaitable[T]) -> T:
        """Awaits application code outside a handler, on the event loop that the handlers use."""
        with closing(Awaiter(owns_process=self.owns_process)) as awaiter:
            return awaiter.run(awaitable)

    def _run(self, handle: Callable[[Task], object], task: Task, watch: CoroutineWatch | None) -> Any:
        for variable, value in self.variables.items():
            variable.set(value)

        if self._hooks:
            submission_check.set(None)  # Middleware is meant to run in every replay.

        run_at = task.scheduled_at if "schedule" in task.claimed else None
        with identify(task.id, task.reporting, run_at, owns_process=self.owns_process):
            awaiter = Awaiter(owns_process=self.owns_process)
            try:
                self._call_inside(iter(self._hooks), handle, task, watch, awaiter)
            finally:
                awaiter.close()
        return task.result

    def _call_inside(
        self,
        hooks: Iterator[Middleware],
        handle: Callable[[Task], object],
        task: Task,
        watch: CoroutineWatch | None,
        awaiter: Awaiter,
    ) -> None:
        """Calls the handler inside the remaining hooks. Unlike an `ExitStack`, recursion costs nothing without hooks."""
        hook = next(hooks, None)
        try:
            if hook is not None:
                with SyncContext(hook(task), awaiter):
                    self._call_inside(hooks, handle, task, watch, awaiter)
                return

            # `with task` has opened a scope, but the threads that hooks have started since don't belong to the handler.
            if self._hooks or task.scope is None or not task.scope.is_current:
                task.open_scope()
            _call_handler(handle, task, watch, awaiter)
        finally:
            # Failure hooks run in the innermost context that the job has reached.
            if task.reporting.context is None:
                task.reporting.context = contextvars.copy_context()


def _call_handler(handle: Callable[[Task], object], task: Task, watch: CoroutineWatch | None, awaiter: Awaiter) -> None:
    def wait(awaitable: Awaitable[T]) -> T:
        return awaiter.run(awaitable, None if watch is None else watch.should_cancel)

    try:
        task.load_steps()
        result = handle(task)
        task.result = wait(_cancelable_by_steps(result, task)) if inspect.iscoroutine(result) else result
    except (SystemExit, KeyboardInterrupt):
        raise
    except BaseException as error:
        task.review_steps(error, wait)
        if task.ending is None:
            raise
    else:
        task.review_steps(None, wait)

    task.raise_ending()


async def _cancelable_by_steps(handler: Awaitable[T], task: Task) -> T:
    import asyncio  # noqa: PLC0415  A top-level import would slow the startup of every worker process.

    from .workflow.awaiting import settle  # noqa: PLC0415

    task.asyncio_task = asyncio.current_task()
    work = None if task.scope is None else task.scope.observe_loop()
    try:
        try:
            result: T = await (handler if work is None else work.observe_handler(handler))
        except Suspended:
            await task.finish_branches()
            raise
        if work is not None and work.has_other_tasks:
            await settle()
        await task.finish_branches()
    except BaseException as error:
        await task.close_steps(error)
        raise
    await task.close_steps(None)
    return result


def as_context_manager(hook: Callable[..., Any]) -> Callable[..., Any]:
    """Converts a generator function to a function that returns a context manager. Returns other functions unchanged."""
    if inspect.isgeneratorfunction(hook):
        return contextmanager(hook)
    return asynccontextmanager(hook) if inspect.isasyncgenfunction(hook) else hook


class Awaiter:
    """Connects a job to the event loop on first use, so that synchronous jobs don't pay for asyncio; see `JobPortal`."""

    def __init__(self, *, owns_process: bool, on_cancel: Callable[[], None] = lambda: None) -> None:
        self._owns_process = owns_process
        self._on_cancel = on_cancel
        self._portal: JobPortal | None = None

    def run(self, awaitable: Awaitable[T], should_cancel: Callable[[], bool] | None = None) -> T:
        if self._portal is None:
            from .event_loop import JobPortal  # noqa: PLC0415

            self._portal = JobPortal(owns_process=self._owns_process, on_cancel=self._on_cancel)
        return self._portal.run(awaitable, should_cancel)

    def close(self) -> None:
        if self._portal is not None:
            self._portal.close()


class SyncContext(AbstractContextManager[None]):
    """Wraps a synchronous or asynchronous context manager, which can replace an exception but can't suppress it."""

    def __init__(self, manager: Any, awaiter: Awaiter) -> None:
        self._manager = manager
        self._awaiter = awaiter
        self._is_async = not hasattr(manager, "__enter__") and hasattr(manager, "__aenter__")

    def __enter__(self) -> None:
        if self._is_async:
            self._awaiter.run(self._manager.__aenter__())
        else:
            self._manager.__enter__()

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        if self._is_async:
            self._awaiter.run(self._manager.__aexit__(kind, error, trace))
        else:
            self._manager.__exit__(kind, error, trace)
