"""Runs an application's startup and shutdown code once per worker process."""

from __future__ import annotations

import contextvars
import inspect
import logging
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, ExitStack, contextmanager
from typing import Any, TypeVar, Union

from .middleware import Awaiter, Pipeline, SyncContext, as_context_manager

log = logging.getLogger("raftq")

#: Code that wraps a worker process: a generator function with one `yield`, or a function that returns a context manager.
LifespanHook = Callable[
    [], Union[Iterator[Any], AsyncIterator[Any], AbstractContextManager[Any], AbstractAsyncContextManager[Any]]
]
L = TypeVar("L", bound=LifespanHook)

# How long the shutdown code can run.
SHUTDOWN_S = 5.0


class Lifespan:
    """The lifespan hooks of one client, from the outermost to the innermost."""

    def __init__(self, pipeline: Pipeline) -> None:
        self._pipeline = pipeline
        self._hooks: list[Callable[[], Any]] = []
        #: Whether an asynchronous hook was canceled at its `yield`, as happens when a task in its task group fails.
        self.is_aborted = False

    def add(self, hook: Callable[[], Any]) -> None:
        if inspect.iscoroutinefunction(hook):
            raise TypeError(f"cannot use {hook!r} as a lifespan hook: it has no `yield`; add a `yield` after the startup code")
        self._hooks.append(as_context_manager(hook))

    @contextmanager
    def running(self, stop: Callable[[], None] = lambda: None) -> Iterator[None]:
        """Runs the startup code before the block, and the shutdown code after it.

        Jobs inherit the context variables that the startup code sets. If a hook is aborted, `stop` is called to end the block.
        """

        def abort() -> None:
            if not self.is_aborted:
                self.is_aborted = True
                log.error("stopping this process: a lifespan hook was canceled, perhaps because one of its tasks failed")
                stop()

        self.is_aborted = False
        old_context, context = contextvars.copy_context(), contextvars.copy_context()
        awaiter = Awaiter(owns_process=self._pipeline.owns_process, on_cancel=abort)
        with ExitStack() as stack:
            stack.callback(awaiter.close)
            for hook in self._hooks:
                manager = SyncContext(context.run(hook), awaiter)
                context.run(manager.__enter__)
                stack.callback(context.run, _shut_down, manager)

            self._pipeline.variables = {
                variable: value
                for variable, value in context.items()
                if variable not in old_context or old_context[variable] is not value
            }
            stack.callback(self._pipeline.variables.clear)
            yield


def _shut_down(manager: SyncContext) -> None:
    """Resumes a hook without an exception, so that its shutdown code runs even if the code is not in a `finally` block."""
    try:
        manager.__exit__(None, None, None)
    except BaseException as error:
        if isinstance(error, (KeyboardInterrupt, SystemExit)):
            raise
        log.exception("cannot shut down a lifespan hook")
