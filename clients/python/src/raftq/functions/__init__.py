"""Functions by name: a program submits a call, and a worker that has imported the same function runs it.

    @client.task(retries=3)
    def send_mail(to, text): ...

    send_mail.delay("ann", "hello").get(timeout=10)

The job says `module:function` and has the arguments as JSON. Nothing is unpickled, and nothing is looked up or imported by a
name that comes out of the queue: a worker runs what it has decorated itself, and refuses the rest.
"""

from __future__ import annotations

import functools
import inspect
import json
from collections.abc import Callable, Coroutine, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from contextvars import ContextVar
from types import AsyncGeneratorType, GeneratorType, TracebackType
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar, Union, cast, overload

from .. import _endpoints as endpoints
from .._transport.request import encoder
from ..errors import Forbidden, NotFound
from ..job import SETTLED
from ..spec import FunctionOptions, Spec
from ..worker.task import NEVER_RUNS, Fail, Task, is_generator_function
from . import options as function_options
from .naming import origin_of, qualified_name, unimportable_reason
from .routing import GENERIC_KIND, WorkerDirectory, kind_of
from .schedules import FIELDS, schedule

if TYPE_CHECKING:
    from typing_extensions import ParamSpec, Unpack

    from .. import aio
    from ..client import Client, Job

else:
    ParamSpec = TypeVar  # Only type checkers look at it, and Python 3.9 has none.

P = ParamSpec("P")
T = TypeVar("T")

#: What runs around each function: a generator function with one `yield`, or what makes a context manager.
Middleware = Callable[[Task], Union[Iterator[None], AbstractContextManager[Any]]]
A = TypeVar("A", bound=Middleware)

# A claim names no more kinds, and one of them is the common one.
FUNCTIONS_MAX = 999
NAME_BYTES_MAX = 200
# For a job that another worker may know. One that a program has submitted names a real function, and its worker may come late.
ELSEWHERE_S = 0.5
ELSEWHERE_MAX = 10
LATE_S = 15.0
LATE_MAX = 250

_running: ContextVar[Task] = ContextVar("running")

#: Those that have any function.
_clients: set[Client] = set()


def clients_with_functions() -> set[Client]:
    """The clients whose functions this process has imported."""
    return set(_clients)


def current_task() -> Task:
    """The task whose function runs here: for `progress`, `log`, `canceled` and the like."""
    try:
        return _running.get()
    except LookupError:
        raise RuntimeError("no function of a job runs here") from None


class Function(Generic[P, T]):
    """A decorated function. Called as it is, it runs here and now."""

    __name__: str

    def __init__(
        self,
        client: Client,
        name: str,
        body: Callable[P, Any],
        options: Mapping[str, Any],
        origin: tuple[Function[P, T], FunctionOptions] | None = None,
    ) -> None:
        """`origin` is the function that `using` was called on, and with what."""
        self.name = name
        self.options: Mapping[str, Any] = function_options.validate(options)
        self.client = client
        self.body = body
        if self.options.keys() & set(FIELDS):
            self._check((), {})  # It runs by itself.
        self._origin = origin
        functools.update_wrapper(self, body)

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> T:
        result: T = self.body(*args, **kwargs)
        return result

    def delay(self, *args: P.args, **kwargs: P.kwargs) -> Pending[T]:
        """Submits a call. The arguments have to be JSON: tuples arrive as lists, and keys of dictionaries as text.

        Raises `TypeError` if the function does not take them.
        """
        job = self.client.submit(**cast("Any", self.spec(*args, **kwargs)))
        if job.existed and self.options.get("unique_call"):
            _retry_if_failed(job)
        return Pending(job)

    async def adelay(self, *args: P.args, **kwargs: P.kwargs) -> Pending[T]:
        """The same for asyncio: the event loop goes on meanwhile."""
        import asyncio  # noqa: PLC0415  It takes long, and each process of a worker would wait for it.

        return await asyncio.to_thread(self.delay, *args, **kwargs)

    def spec(self, *args: P.args, **kwargs: P.kwargs) -> Spec:
        """The job for this call: `client.submit_all(send_mail.spec(name, "hello") for name in names)`."""
        self._check_name()
        self._check(args, kwargs)
        kind = self.client.functions.workers.kind_for(self.name, self.options.get("queue", "default"))
        spec = self._spec(kind, args, kwargs)
        function_options.write_expiry(self.options, spec["args"])
        if self.options.get("unique_call"):
            spec.setdefault("unique", function_options.key_of(self._signature, spec["args"]))
        return cast("Spec", spec)

    def call_after(self) -> dict[str, Any]:
        """The call with the result of the function before, in a chain."""
        self._check_name()
        self._check((None,), {})
        return {**self._spec(GENERIC_KIND, (), {})["args"], "takes_result": True}

    @property
    def schedule(self) -> dict[str, Any] | None:
        """The schedule by which it runs by itself, if it does. Its jobs are of the kind that all workers take."""
        when = {name: self.options[name] for name in FIELDS if name in self.options}
        if not when:
            return None
        return schedule(when, self._spec(GENERIC_KIND, (), {}))

    def _spec(self, kind: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        # The arguments are copied: the program may change them before the job is submitted.
        call: dict[str, Any] = {"function": self.name, **self.client.functions.plain({"args": args, "kwargs": kwargs})}
        options = {"name": _job_name(self.name), **self.options}
        function_options.write(options, call)
        for name in (*function_options.CLIENT_OPTIONS, *FIELDS):
            options.pop(name, None)
        return {**options, "kind": kind, "args": call}

    def using(self, **options: Unpack[FunctionOptions]) -> Function[P, T]:
        """The same function with other options: `send_mail.using(delay_ms=60_000).delay("ann", "hello")`."""
        if "retry_on" in options:
            raise TypeError("the worker reads retry_on from the decorator: @client.task(retry_on=...)")
        return type(self)(self.client, self.name, self.body, {**self.options, **options}, (self, options))

    @functools.cached_property
    def _signature(self) -> inspect.Signature | None:
        with suppress(ValueError):  # Some functions that are written in C don't tell it.
            # A decorator may supply arguments of the function that it wraps.
            return inspect.signature(self.body, follow_wrapped=False)
        return None

    def _check_name(self) -> None:
        why = unimportable_reason(self.name)
        if why is not None:
            raise ValueError(why)

    def _check(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        if self._signature is not None:
            try:
                self._signature.bind(*args, **kwargs)
            except TypeError as error:
                raise TypeError(f"{self.name}: {error}") from None

    def __reduce__(self) -> str | tuple[Any, ...]:
        if self._origin is not None:
            function, options = self._origin
            return functools.partial(function.using, **options), ()
        # Another process finds it in its module, as any function.
        return self.body.__qualname__

    def __repr__(self) -> str:
        return f"<function {self.name} of raftq>"


def build_chain(first: Mapping[str, Any], others: tuple[Function[..., Any], ...]) -> dict[str, Any]:
    """A job that calls one function after the other. Each of `others` gets the result of the one before."""
    whole = {name: value for name, value in first.items() if name not in ("kind", "args")}
    calls = [first["args"], *(function.call_after() for function in others)]
    names = [call["function"] for call in calls]
    if whole["name"] == _job_name(names[0]):
        whole["name"] = _job_name(" | ".join(names))
    if others and isinstance(whole.get("unique"), function_options.CallKey):
        whole["unique"] = function_options.key_of_chain(whole["unique"], names[1:])
    calls[:-1] = [{**call, "hands_on": True} for call in calls[:-1]]
    # Workers of version 0.5 take the common kind, and know no chains.
    return {**whole, "ops": [{"kind": kind_of(name), "args": call} for name, call in zip(names, calls)]}


class AsyncFunction(Function[P, T]):
    """One that is defined with `async def`. A worker runs it in an event loop of its own."""

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, T]:  # type: ignore[override]
        result: Coroutine[Any, Any, T] = self.body(*args, **kwargs)
        return result


class Decorator(Protocol):
    """Makes a function one that a worker can run."""

    @overload
    def __call__(self, body: Callable[P, Coroutine[Any, Any, T]]) -> AsyncFunction[P, T]: ...

    @overload
    def __call__(self, body: Callable[P, T]) -> Function[P, T]: ...


class Pending(Generic[T]):
    """The result that a submitted call will have."""

    def __init__(self, job: Job) -> None:
        self.job = job

    def get(self, timeout: float | None = None) -> T:
        """Waits for it. Raises `JobFailed`, and `TimeoutError` after `timeout` seconds."""
        result: T = self.job.wait(timeout).result
        return result

    async def aget(self, timeout: float | None = None) -> T:
        """The same for asyncio: the event loop goes on meanwhile."""
        result: T = await self.job.client.functions.wait(self.job, timeout)
        return result

    @property
    def id(self) -> int:
        """The number of the job."""
        return self.job.id

    @property
    def status(self) -> str | None:
        """What the job does now, as docs/jobs.md names it."""
        return self.job.refresh().status

    def ready(self) -> bool:
        """Whether it has ended, well or badly."""
        return self.status in SETTLED

    def __repr__(self) -> str:
        return f"<result of {self.job!r}>"


class FunctionRegistry:
    """The functions of one client, by name."""

    def __init__(self, client: Client, encode: Callable[[Any], Any] | None) -> None:
        self._client = client
        self._encode = encoder(encode)
        self._encodes = encode is not None
        self._aio: aio.Client | None = None
        self._known: dict[str, Function[..., Any]] = {}
        self._origins: dict[str, list[str]] = {}
        self._middleware: list[Callable[[Task], AbstractContextManager[Any]]] = []
        self.workers = WorkerDirectory(lambda: client.request("GET", "/v1/workers")["workers"])

    def decorator(self, name: str | None, options: Mapping[str, Any]) -> Decorator:
        """Makes a function known as `name`, or else as `module:function`."""

        def decorate(body: Callable[..., Any]) -> Any:
            if is_generator_function(body):
                raise TypeError(f"{name or qualified_name(body)} {NEVER_RUNS}")
            kind = AsyncFunction if inspect.iscoroutinefunction(body) else Function
            function: Function[..., Any] = kind(self._client, name or qualified_name(body), body, options)
            origin = origin_of(body)
            # A module that is loaded again, a cell of a notebook, or a program that imports itself defines the same one again.
            if self._origins.setdefault(function.name, origin) != origin:
                advice = "give this one a name of its own, or use functools.wraps in its decorator"
                raise ValueError(f"there is a task {function.name} already: {advice}")
            self._known[function.name] = function
            _clients.add(self._client)
            return function

        return cast("Decorator", decorate)

    def around(self, hook: A) -> A:
        """Runs `hook` around each function."""
        made: Any = contextmanager(hook) if inspect.isgeneratorfunction(hook) else hook
        self._middleware.append(made)
        return hook

    def plain(self, value: Any) -> Any:
        """A copy of `value` as JSON has it. Raises `TypeError` or `ValueError` if it is none."""
        return json.loads(self._encode(value))

    async def wait(self, job: Job, timeout: float | None) -> Any:
        """The result of `job`."""
        if self._client.fake_cluster is not None:
            return job.wait(timeout).result
        from .. import aio  # noqa: PLC0415

        if self._aio is None:
            self._aio = aio.Client(**self._client.settings)
        return (await aio.Job(self._aio, job.id).wait(timeout)).result

    def __len__(self) -> int:
        return len(self._known)

    def knows(self, args: Any) -> bool:
        """Whether a job with these arguments calls one of them."""
        return isinstance(args, dict) and args.get("function") in self._known

    @property
    def queues(self) -> list[str]:
        """The queues into which these functions are submitted."""
        return sorted({function.options.get("queue", "default") for function in self._known.values()})

    @property
    def kinds(self) -> list[str]:
        """The kinds of jobs that run them."""
        if len(self._known) > FUNCTIONS_MAX:
            raise ValueError(f"a worker runs at most {FUNCTIONS_MAX} functions; start several with fewer modules each")
        return [GENERIC_KIND, *sorted(map(kind_of, self._known))]

    @property
    def limits(self) -> dict[str, float]:
        """How many seconds they may run, of those that say it."""
        limits = {name: function.options.get("timeout_s") for name, function in self._known.items()}
        return {name: limit for name, limit in limits.items() if limit is not None}

    @property
    def schedules(self) -> dict[str, dict[str, Any]]:
        """The schedules of those that run by themselves."""
        schedules = {name: function.schedule for name, function in self._known.items()}
        return {name: one for name, one in schedules.items() if one is not None}

    def run(self, task: Task) -> Any:
        """Runs the function that `task` names. Its result has to be JSON."""
        call = task.args if isinstance(task.args, dict) else {}
        name = str(call.get("function"))
        function = self._known.get(name)
        if function is None:
            return self._defer_unknown(task, name)
        function_options.reject_expired(call)
        task.retry_on = function.options.get("retry_on", BaseException)
        before = _running.set(task)
        try:
            with ExitStack() as stack:
                for hook in self._middleware:
                    stack.enter_context(_Middleware(hook(task)))
                result = function.body(*function_options.arguments(call, task), **call.get("kwargs", {}))
                # Another decorator may hide it. One that runs it gives no generator.
                if isinstance(result, (GeneratorType, AsyncGeneratorType)) and is_generator_function(
                    inspect.unwrap(function.body)
                ):
                    raise Fail("TypeError", f"{name} {NEVER_RUNS}", retryable=False)
                task.result = _awaited(result) if inspect.iscoroutine(result) else result
            task.is_removed = bool(call.get("remove", function.options.get("remove")))
            return self._encoded(task.result, call) if self._encodes or "hands_on" in call else task.result
        finally:
            _running.reset(before)

    def _encoded(self, result: Any, call: Mapping[str, Any]) -> Any:
        try:
            return self.plain(result)
        except Exception as error:
            if "hands_on" in call:  # The next function of a chain would go on without it.
                raise Fail("result", f"the next function can't get this result: {error}", retryable=False) from error
            return result  # The task says why it is no JSON.

    def _defer_unknown(self, task: Task, name: str) -> None:
        """A job of the common kind comes to any worker, also to those of other applications.

        The right one may be about to start.
        """
        if task.attempt < ELSEWHERE_MAX or self.workers.may_serve(name):
            return task.release(ELSEWHERE_S)
        if task.attempt < LATE_MAX and task.job.get("name") == _job_name(name):
            return task.release(LATE_S)
        known = ", ".join(sorted(self._known))
        raise Fail("not_found", f"this worker has no function {name}; it has {known}", retryable=False)


def _awaited(coroutine: Coroutine[Any, Any, Any]) -> Any:
    import asyncio  # noqa: PLC0415

    return asyncio.run(coroutine)


def _job_name(function: str) -> str:
    """The name of the jobs that call this function."""
    return function.encode()[:NAME_BYTES_MAX].decode("utf-8", "ignore")


class _Middleware(AbstractContextManager[None]):
    """What runs around a function. It may raise another exception in place of the function's, but can't make a success of it."""

    def __init__(self, hook: AbstractContextManager[Any]) -> None:
        self._hook = hook

    def __enter__(self) -> None:
        self._hook.__enter__()

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self._hook.__exit__(kind, error, trace)


def _retry_if_failed(job: Job) -> None:
    """A call that has failed keeps its key. What was set aside, or must not run twice, is left to people."""
    with suppress(Forbidden, NotFound):
        fields = job.refresh().fields
        if job.status == "buried" and fields["rerun_on_loss"] and fields["held_by"][0].startswith("buried;"):
            job.client.call(endpoints.kick_if_buried(job.id))
