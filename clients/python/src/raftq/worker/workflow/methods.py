"""The workflow methods of a task, in blocking and awaitable form."""

from __future__ import annotations

import threading
from collections.abc import Awaitable, Callable, Iterable, Mapping
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar, cast, overload

from ... import _endpoints as endpoints
from ..._results import JobResult
from ...errors import NotFound, StepFailed

if TYPE_CHECKING:
    import asyncio

    from typing_extensions import ParamSpec

    from ...client import Client
    from ...functions import ChildCall
    from ..task import Task
    from .run import WorkflowRun
    from .scheduler import StepScheduler

    P = ParamSpec("P")

T = TypeVar("T")

_first_step = threading.Lock()


class Suspended(BaseException):
    """Unwinds a handler whose run is over. Catching this exception doesn't change the job's outcome."""


def has_step_failure(error: BaseException) -> bool:
    """Returns whether `error` is a `StepFailed`, or the exception group of a `TaskGroup` with such an error."""
    members = getattr(error, "exceptions", ()) if type(error).__name__.endswith("ExceptionGroup") else ()
    return isinstance(error, StepFailed) or any(map(has_step_failure, members))


class WorkflowMethods:
    """The part of `Task` that makes a job a workflow. A failed step raises `StepFailed`."""

    __slots__ = ("_client", "_workflow", "asyncio_task")

    def __init__(self, client: Client | None) -> None:
        self._client = client
        self._workflow: WorkflowRun | None = None
        #: The asyncio task that is running the handler, which is canceled when a step ends the run.
        self.asyncio_task: asyncio.Task[Any] | None = None

    def step(self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Calls `function` and stores its result under `name`. Later runs of the job return that result without the call.

        The result passes through JSON, like the result of a registered function.
        """
        return cast("T", self._run.run_step(name, function, partial(function, *args, **kwargs)))

    @overload
    def all(self, name: str, jobs: Iterable[ChildCall[T]]) -> list[T]: ...

    @overload
    def all(self, name: str, jobs: Iterable[ChildCall[Any] | Mapping[str, Any]]) -> list[Any]: ...

    def all(self, name: str, jobs: Iterable[Any]) -> list[Any]:
        """Submits child jobs once, suspends the job until they have ended, and returns their results in order.

        A child is a call such as `resize.with_args(path)`, or any job spec.
        """
        return cast("list[Any]", self._run.wait(self._run.children(name, jobs)))

    @overload
    def call(self, name: str, job: ChildCall[T]) -> T: ...

    @overload
    def call(self, name: str, job: Mapping[str, Any]) -> Any: ...

    def call(self, name: str, job: Any) -> Any:
        """Like `all`, for one child."""
        return self.all(name, [job])[0]

    def sleep(self, name: str, duration: float | timedelta) -> None:
        """Suspends the job for a number of seconds or a `timedelta`."""
        self._run.wait(self._run.sleep(name, duration))

    def wait_for(self, name: str, *, timeout: float | timedelta | None = None, signal: str | None = None) -> Any:
        """Suspends the job until it receives a signal, and returns the signal's value. `signal` defaults to `name`."""
        return self._run.wait(self._run.signal(name, signal, timeout))

    def inputs(self) -> list[JobResult]:
        """Returns the outcomes of the job's dependencies. Raises `NotFound` if members of an awaited group were deleted."""
        task = cast("Task", self)
        pages = self._run.read_pages(partial(endpoints.inputs, task.id, task.lease))
        if deleted := sum(page["deleted"] for page in pages):
            raise NotFound(f"cannot read the inputs of job {task.id}: {deleted} of the jobs that it depends on were deleted")
        return [JobResult(record) for page in pages for record in page["results"]]

    @property
    def aio(self) -> AsyncWorkflowMethods:
        """The awaitable forms of the workflow methods, which can run concurrently."""
        return AsyncWorkflowMethods(self, self._run)

    @property
    def ending(self) -> BaseException | None:
        """The exception that replaces the handler's outcome, because a step has ended the run."""
        return self._workflow.ending if self._workflow is not None and self._workflow.decides_outcome else None

    def raise_ending(self) -> None:
        """Raises `ending`, if any. Middleware can then replace a failure, but not a suspension."""
        ending = self.ending
        if ending is not None:
            self._run.decides_outcome = isinstance(ending, Suspended)
            raise ending

    def close_steps(self) -> None:
        """Marks the end of an asynchronous handler, whose other asyncio tasks may still await steps."""
        self.asyncio_task = None
        if self._workflow is not None:
            self._workflow.close()

    @property
    def _run(self) -> WorkflowRun:
        if self._workflow is None:
            from .run import WorkflowRun  # noqa: PLC0415  That module imports the task's module.

            if self._client is None:
                raise RuntimeError("cannot use steps in this task: it doesn't belong to a worker")
            with _first_step:
                self._workflow = self._workflow or WorkflowRun(cast("Task", self), self._client)
        return self._workflow


class AsyncWorkflowMethods:
    """The workflow methods of `Task` as coroutines. A suspension cancels the handler."""

    def __init__(self, task: WorkflowMethods, run: WorkflowRun) -> None:
        self._task = task
        self._run = run

    @overload
    async def step(self, name: str, function: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs) -> T: ...

    @overload
    async def step(self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T: ...

    async def step(self, name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Like `Task.step`, but awaits the function's result if that is awaitable."""
        return await self._scheduler.run_step(name, function, partial(function, *args, **kwargs))

    @overload
    async def all(self, name: str, jobs: Iterable[ChildCall[T]]) -> list[T]: ...

    @overload
    async def all(self, name: str, jobs: Iterable[ChildCall[Any] | Mapping[str, Any]]) -> list[Any]: ...

    async def all(self, name: str, jobs: Iterable[Any]) -> list[Any]:
        """See `Task.all`."""
        return cast("list[Any]", await self._scheduler.wait(partial(self._run.children, name, jobs)))

    @overload
    async def call(self, name: str, job: ChildCall[T]) -> T: ...

    @overload
    async def call(self, name: str, job: Mapping[str, Any]) -> Any: ...

    async def call(self, name: str, job: Any) -> Any:
        """See `Task.call`."""
        return (await self.all(name, [job]))[0]

    async def sleep(self, name: str, duration: float | timedelta) -> None:
        """See `Task.sleep`."""
        await self._scheduler.wait(partial(self._run.sleep, name, duration))

    async def wait_for(self, name: str, *, timeout: float | timedelta | None = None, signal: str | None = None) -> Any:
        """See `Task.wait_for`."""
        return await self._scheduler.wait(partial(self._run.signal, name, signal, timeout))

    async def inputs(self) -> list[JobResult]:
        """See `Task.inputs`."""
        import asyncio  # noqa: PLC0415  A top-level import would slow the startup of every worker process.

        return await asyncio.to_thread(self._task.inputs)

    @property
    def _scheduler(self) -> StepScheduler:
        from .scheduler import StepScheduler  # noqa: PLC0415

        return StepScheduler.of(self._run)
