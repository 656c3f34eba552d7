"""Functions as jobs: a program submits a call, and a worker that has imported the same function runs the call.

    @client.task(retries=3)
    def send_mail(to, text): ...

    send_mail.delay("ann", "hello").get(timeout=10)

A job contains the name `module:function` and JSON arguments. For security, a worker never unpickles data or imports a name from
the queue. The worker runs only the functions that it has registered.
"""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Coroutine, Iterable, Mapping
from contextlib import suppress
from contextvars import ContextVar
from types import AsyncGeneratorType, GeneratorType
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar, cast, overload

from .. import _results
from .._codec.plain import json_copy
from .._introspection import signature
from ..errors import ResultDiscarded
from ..spec import FunctionOptions, Spec
from ..worker.coroutine_watch import CoroutineWatch
from ..worker.failures import F, FailureHooks
from ..worker.lifespan import Lifespan
from ..worker.middleware import A, Pipeline
from ..worker.task import NEVER_RUNS, Fail, Task, is_generator_function, unstorable_result
from ..worker.workflow.child_job import ChildJob
from . import failure_job, other_workers, patches, plain_kind
from . import options as function_options
from .application import Application
from .naming import job_name, qualified_name, unimportable_reason
from .pending import OutboxEntry, insert_async
from .pending import Pending as Pending
from .redefinition import Definition
from .routing import GENERIC_KIND, WorkerDirectory, is_function_kind, kind_of
from .schedules import FIELDS, is_undeclared_run, postpone, schedule
from .submit_threads import in_submit_thread
from .values import RESULT, FunctionValues, OutdatedCode, StepValues

if TYPE_CHECKING:
    from typing_extensions import ParamSpec, Unpack

    from .. import aio
    from ..client import Client, Job
    from ..group import Group

else:
    ParamSpec = TypeVar  # Python 3.9 has no `ParamSpec`, and only type checkers need it.

P = ParamSpec("P")
T = TypeVar("T")

# A claim can list 1,000 kinds, including the generic kind.
FUNCTIONS_MAX = 999

_running: ContextVar[Task] = ContextVar("running")

#: The clients that have at least one function.
_clients: set[Client] = set()


def clients_with_functions() -> set[Client]:
    """Returns the clients whose functions this process has imported."""
    return set(_clients)


def current_task() -> Task:
    """Returns the task of the running function, which provides `progress`, `log`, `canceled` and more."""
    task = _running.get(None)
    # An asyncio task, and in free-threaded Python also a thread, retains the context of the job that started it.
    if task is None or task.reporting.is_closed:
        raise RuntimeError("cannot get the current task: no job is running in this thread or context")
    return task


class Function(Generic[P, T]):
    """A registered function. Calling the object directly runs the function locally."""

    __name__: str

    def __init__(
        self,
        client: Client,
        name: str,
        body: Callable[P, Any],
        options: Mapping[str, Any],
        origin: tuple[Function[P, T], FunctionOptions] | None = None,
    ) -> None:
        """For a variant created by `using`, `origin` contains the original function and the overridden options."""
        self.name = name
        self.options: Mapping[str, Any] = function_options.validate(options)
        self.client = client
        self.body = body
        self._values: FunctionValues = origin[0]._values if origin else FunctionValues(body, client.functions.encode)  # noqa: SLF001

        if "kind" in self.options:
            plain_kind.validate(self.options, self._signature)
        if self.options.keys() & set(FIELDS):
            self._check((), {})  # A schedule passes no arguments.
        if "on_failure_job" in self.options:
            failure_job.check(self.options["on_failure_job"], name, self._signature)
        self._origin = origin
        #: The number of positional arguments and the keywords of the last call that fit. Binding every call would be slow.
        self._accepted_shape: tuple[int, tuple[str, ...]] = (0, ())
        functools.update_wrapper(self, body)

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> T:
        result: T = self.body(*args, **kwargs)
        return result

    def delay(self, *args: P.args, **kwargs: P.kwargs) -> Pending[T]:
        """Submits a call, or raises `TypeError` if the arguments don't match the function's signature.

        Arguments are rebuilt from their annotations, and one that would not arrive equal also raises `TypeError`. Without an
        annotation, a tuple arrives as a list. To repeat a call safely, submit it with `using(idempotency_key=...)`.
        """
        if self._origin is not None and patches.is_patched(self):
            return patches.call_patch(self, args, kwargs)
        spec = patches.called_variant(self)._delay_spec(args, kwargs, is_read=bool(self.client._hooks))  # noqa: SLF001
        return Pending(self.client.submit(**cast("Any", spec)))

    def _delay_spec(self, args: tuple[Any, ...], kwargs: dict[str, Any], *, is_read: bool) -> Spec:
        spec = self._call_spec(args, kwargs, is_read=is_read)
        if function_options.states_default_policy(self.options, spec):
            spec["on_conflict"] = "retry_failed"
        return spec

    async def adelay(self, *args: P.args, **kwargs: P.kwargs) -> Pending[T]:
        """Calls `delay` without blocking the event loop."""
        return await in_submit_thread(functools.partial(self.delay, *args, **kwargs))

    def delay_in(self, connection: Any, /, *args: P.args, **kwargs: P.kwargs) -> OutboxEntry[T]:
        """Submits a call if the transaction of a psycopg connection or cursor commits; see docs/guides/outbox.md."""
        return self.client.submit_in(connection, **cast("Any", self.spec(*args, **kwargs)))

    async def adelay_in(self, connection: Any, /, *args: P.args, **kwargs: P.kwargs) -> OutboxEntry[T]:
        """Like `delay_in`, for an asynchronous connection or cursor."""
        return await insert_async(self.client, connection, self.spec(*args, **kwargs))

    def map(self, items: Iterable[Any], /, *, group: str | None = None) -> Group[T]:
        """Submits one call per item, with the item as the only argument, and returns the group of these jobs."""
        if "idempotency_key" in self.options:
            raise TypeError("cannot use one idempotency_key for several calls: use unique_call=True instead")
        spec: Callable[..., Spec] = self.spec
        return self.client.submit_group(map(spec, items), group=group)

    async def amap(self, items: Iterable[Any], /, *, group: str | None = None) -> Group[T]:
        """Calls `map` without blocking the event loop. Pass the group's name to `aio.Client.group` to await the group."""
        return await in_submit_thread(functools.partial(self.map, items, group=group))

    def spec(self, *args: P.args, **kwargs: P.kwargs) -> Spec:
        """Returns the job spec for a call, for example `client.submit_all(send_mail.spec(name, "hello") for name in names)`."""
        return self._call_spec(args, kwargs, is_read=True)

    def _call_spec(self, args: tuple[Any, ...], kwargs: dict[str, Any], *, is_read: bool) -> Spec:
        """`is_read` means that application code sees the spec, so that no argument can be encoded yet."""
        if "kind" in self.options:
            return cast("Spec", self._plain_spec(args, kwargs) | self._failure_field(args, kwargs))
        self._check_name()
        self._check(args, kwargs)
        has_key = self.options.get("unique_call") or self.options.get("on_conflict")
        spec = self._spec(kind_of(self.name), args, kwargs, allows_fragments=not (is_read or has_key))
        if has_key:
            function_options.add_derived_key(spec, self._signature, spec["args"])
        return cast("Spec", spec | self._failure_field(args, kwargs))

    def _failure_field(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        return failure_job.field(self.options.get("on_failure_job"), args, kwargs)

    def with_args(self, *args: P.args, **kwargs: P.kwargs) -> ChildCall[T]:
        """Describes a child job for a workflow, for example `task.all("resize", map(resize.with_args, paths))`."""
        spec = self.spec(*args, **kwargs)
        return ChildCall(self, spec, self._args_without_defaults(spec["args"], args, kwargs))

    def _args_without_defaults(self, stored: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        """Returns `stored`, the `args` of a call's job, without the fields that have their default values."""
        if "kind" not in self.options and "typed" not in stored:
            return stored
        from .._codec.defaults import without_defaults  # noqa: PLC0415  Its imports would slow the startup of every worker.

        if "kind" in self.options:
            return without_defaults(next(iter([*args, *kwargs.values()]), None), stored)
        return {**stored, "args": without_defaults(args, stored["args"]), "kwargs": without_defaults(kwargs, stored["kwargs"])}

    def call_after(self, job: Mapping[str, Any] | None = None) -> dict[str, Any]:
        """Returns the invocation for a step of a chain, which receives the previous step's result."""
        self._check_name()
        self._check((None,), {})
        return {**self._spec(GENERIC_KIND, (), {})["args"], "takes_result": True}

    @property
    def schedule(self) -> dict[str, Any] | None:
        """The function's schedule, if it is periodic."""
        when = {name: self.options[name] for name in FIELDS if name in self.options}
        if not when:
            return None
        spec = self._job_options() if "kind" in self.options else self._spec(kind_of(self.name), (), {})
        return schedule(self.name, when, spec | self._failure_field((), {}))

    def _spec(
        self, kind: str, args: tuple[Any, ...], kwargs: dict[str, Any], *, allows_fragments: bool = False
    ) -> dict[str, Any]:
        # Copy the arguments, because the caller may mutate them before submitting the job.
        arguments = self._values.encode_call(args, kwargs, allows_fragments=allows_fragments)
        call: dict[str, Any] = {"function": self.name, **arguments}
        function_options.write(self.options, call)
        return {"name": job_name(self.name), **self._job_options(), "kind": kind, "args": call}

    def _plain_spec(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        self._check(args, kwargs)
        spec = {**self._job_options(), "args": plain_kind.payload_of(self._values, self._signature, args, kwargs)}
        if self.options.get("unique_call") or self.options.get("on_conflict"):
            function_options.add_derived_key(spec, None, {"function": spec["kind"], "args": [spec["args"]], "kwargs": {}})
        return spec

    def _overrides(self, name: str) -> bool:
        """Returns whether `using` has set an option."""
        return self._origin is not None and (name in self._origin[1] or self._origin[0]._overrides(name))  # noqa: SLF001

    def _is_default(self, name: str) -> bool:
        """Returns whether a job field has the value that the decorator gave it."""
        if self._origin is None:
            return name in self.options
        original, overrides = self._origin
        return name not in overrides and original._is_default(name) and original.options[name] == self.options.get(name)  # noqa: SLF001

    def _job_options(self) -> dict[str, Any]:
        fields = {name: value for name, value in self.options.items() if name not in (*function_options.CLIENT_OPTIONS, *FIELDS)}
        # A worker applies the decorator's limit to a plain kind, whichever language has submitted the job.
        if "kind" in fields and not self._overrides("timeout_s"):
            fields.pop("timeout_s", None)
        return fields

    def _arguments(self, call: function_options.Invocation, task: Task) -> tuple[list[Any], dict[str, Any]]:
        """Returns the arguments for a claimed job. Fails the job permanently if they don't match their annotations."""
        try:
            if task.kind == self.options.get("kind"):
                return plain_kind.arguments(self._values, self._signature, task), {}
            args, kwargs = self._values.decode_call(call, task)
            self._check_parameters(len(args), tuple(kwargs))
        except OutdatedCode as error:
            raise other_workers.wait_for_other_code(task, f"this version of {self.name} cannot take the call: {error}") from None
        except (TypeError, ResultDiscarded) as error:
            raise Fail("invalid_args", f"{self.name}: {error}", retryable=False) from error
        return args, kwargs

    def _check_parameters(self, count: int, keywords: tuple[str, ...]) -> None:
        if self._signature is not None and (count, keywords) != self._accepted_shape:
            try:
                self._signature.bind_partial(*range(count), **dict.fromkeys(keywords))
            except TypeError as error:
                raise OutdatedCode(str(error)) from None
            self._accepted_shape = (count, keywords)

    def _result(self, data: Any, *, is_typed: bool, kind: str | None) -> Any:
        """Rebuilds the result of an op from its JSON form."""
        if "kind" in self.options and kind == self.options["kind"]:
            return self._values.decode_plain_kind(RESULT, data)
        return self._values.decode_result(data) if is_typed else data

    def using(self, **options: Unpack[FunctionOptions]) -> Function[P, T]:
        """Returns the function with overridden options, for example `send_mail.using(delay_ms=60_000).delay("ann", "hello")`."""
        for name in ("retry_on", "kind", *FIELDS, *(plain_kind.PER_CALL if "kind" in self.options else ())):
            if name in options:
                raise TypeError(f"cannot set {name} for one call: declare it in the decorator, as in @client.task({name}=...)")
        return type(self)(self.client, self.name, self.body, function_options.merge(self.options, options), (self, options))

    @functools.cached_property
    def _signature(self) -> inspect.Signature | None:
        with suppress(ValueError):  # Some C functions have no signature.
            # Use the wrapper's signature, because a decorator may supply some of the wrapped function's arguments.
            return signature(self.body, follow_wrapped=False)
        return None

    def _check_name(self) -> None:
        if (reason := unimportable_reason(self.name)) is not None:
            raise ValueError(reason)
        if self.client.functions.is_shadowed(self.body):
            raise ValueError(f"cannot submit {self.name}: a later function has the same name and would run instead; rename one")

    def _check(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        if self._signature is not None:
            try:
                self._signature.bind(*args, **kwargs)
            except TypeError as error:
                raise TypeError(f"{self.name}: {error}") from None

    def __deepcopy__(self, _: object) -> Function[P, T]:
        return self

    def __reduce__(self) -> str | tuple[Any, ...]:
        if self._origin is not None:
            function, options = self._origin
            return functools.partial(function.using, **options), ()
        # Pickle by reference, like a regular function.
        return self.body.__qualname__

    def __repr__(self) -> str:
        return f"<function {self.name} of raftq>"


class AsyncFunction(Function[P, T]):
    """A registered `async def` function. All such functions in a worker process share one event loop."""

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, T]:  # type: ignore[override]
        result: Coroutine[Any, Any, T] = self.body(*args, **kwargs)
        return result


class ChildCall(ChildJob[T]):
    """A call that a workflow can submit as a child job, with a result of type `T`."""

    def __init__(self, function: Function[..., T], spec: Spec, args_without_defaults: Any) -> None:
        self._function = function
        self.spec = spec
        self._args_without_defaults = args_without_defaults

    def rebuild(self, data: Any, is_typed: bool) -> T:
        """Converts the JSON form of the call's result."""
        return cast("T", self._function._result(data, is_typed=is_typed, kind=self.spec.get("kind")))  # noqa: SLF001

    def _spec_without_defaults(self) -> Mapping[str, Any]:
        if self._args_without_defaults is self.spec["args"]:
            return self.spec
        return {**self.spec, "args": self._args_without_defaults}

    def _continuation_spec(self, task: Task) -> Mapping[str, Any]:
        function = self._function
        return function_options.continuation_spec(self.spec, function.options, task, function._is_default)  # noqa: SLF001


class Decorator(Protocol):
    """The type of the decorator that `Client.task` returns."""

    @overload
    def __call__(self, body: Callable[P, Coroutine[Any, Any, T]]) -> AsyncFunction[P, T]: ...

    @overload
    def __call__(self, body: Callable[P, T]) -> Function[P, T]: ...


class FunctionRegistry:
    """The functions of one client, indexed by name."""

    def __init__(self, client: Client, encode: Callable[[Any], Any] | None, application: Application | None = None) -> None:
        self.client = client
        self.application = application or Application(None, None)
        self.encode = encode
        self._aio: aio.Client | None = None
        self._known: dict[str, Function[..., Any]] = {}
        #: The names of the functions that serve plain kinds, by kind.
        self._plain_kinds: dict[str, str] = {}
        self._definitions: dict[str, Definition] = {}
        self._shadowed: list[Callable[..., Any]] = []

        self.pipeline = Pipeline()
        self.failure_hooks = FailureHooks(self.pipeline)
        self.lifespan = Lifespan(self.pipeline)
        self.workers = WorkerDirectory(lambda: client.request("GET", "/v1/workers")["workers"])

    def decorator(self, name: str | None, options: Mapping[str, Any]) -> Decorator:
        """Returns a decorator that registers a function as `name`, or as `module:function` by default."""
        options = self.application.options_of(name, options)

        def decorate(body: Callable[..., Any]) -> Any:
            if is_generator_function(body):
                raise TypeError(f"{name or qualified_name(body)} {NEVER_RUNS}")
            function_class = AsyncFunction if inspect.iscoroutinefunction(body) else Function
            function: Function[..., Any] = function_class(self.client, name or qualified_name(body), body, options)
            served_by = self._plain_kinds.get(options.get("kind", ""), function.name)
            if served_by != function.name:
                raise ValueError(f"cannot register {function.name}: {served_by} already serves the kind {options['kind']}")

            self._define(function.name, Definition(body))
            self._known[function.name] = function
            self._plain_kinds = {kind: owner for kind, owner in self._plain_kinds.items() if owner != function.name}
            if "kind" in options:
                self._plain_kinds[options["kind"]] = function.name
            _clients.add(self.client)
            return function

        return cast("Decorator", decorate)

    def _define(self, name: str, definition: Definition) -> None:
        previous = self._definitions.get(name)
        if previous is not None and not definition.replaces(previous):
            if not definition.shadows(previous):
                raise ValueError(
                    f"cannot register {name}: a different function already has this name; "
                    'pass a unique name, as in @client.task("name"), or use functools.wraps in your decorator'
                )
            self._shadowed.append(previous.body)
        self._definitions[name] = definition

    def is_shadowed(self, body: Callable[..., Any]) -> bool:
        """Returns whether a different function with the same name has replaced `body`."""
        return any(body is shadowed for shadowed in self._shadowed)

    def around(self, hook: A) -> A:
        """Registers middleware for all functions."""
        self.pipeline.add(hook)
        return hook

    def on_failed(self, hook: F) -> F:
        """Registers a function that receives a `Failure` for each failed attempt in this client's workers.

        The hook can be an `async def`. It can't change the outcome, and its own exceptions are only logged.
        """
        self.failure_hooks.add(hook)
        return hook

    def plain(self, value: Any) -> Any:
        """Returns a copy of `value` after a JSON round trip. Raises `TypeError` if that would change it."""
        return json_copy(value, self.encode)

    def result_codec(self, function: Callable[..., Any]) -> StepValues:
        """Returns the converters for the function of a step."""
        return StepValues(function, self.encode, self.client)

    async def wait(self, job: Job, timeout: float | None) -> Any:
        """Waits for the result of `job` without blocking the event loop."""
        if self.client.inline_mode is not None:
            return job.wait(timeout).result
        from .. import aio  # noqa: PLC0415

        client = self._aio_client()
        awaited = aio.Job(client, job.id)
        await client._wait_for_jobs([awaited], timeout, self.can_rebuild_outcome)  # noqa: SLF001
        return job.with_all_fields(awaited.fields).result

    def _aio_client(self) -> aio.Client:
        from .. import aio  # noqa: PLC0415

        if self._aio is None or self._aio.settings != self.client.settings:
            self._aio = aio.Client(**self.client.settings)
        self._aio._waiter = self.client._waiter  # noqa: SLF001  Both kinds of wait share their connections.
        self._aio.timeout = self.client.timeout
        return self._aio

    def __len__(self) -> int:
        return len(self._known)

    def knows(self, args: Any) -> bool:
        """Returns whether a job with these arguments calls a registered function."""
        return isinstance(args, dict) and args.get("function") in self._known

    def find(self, kind: str, args: Any) -> Function[..., Any] | None:
        """Returns the registered function that serves an op."""
        if kind in self._plain_kinds:
            return self._known[self._plain_kinds[kind]]
        return self._known.get(str(args.get("function"))) if is_function_kind(kind) and isinstance(args, dict) else None

    def rebuild_result(self, op: Mapping[str, Any], data: Any, *, is_typed: bool) -> Any:
        """Rebuilds the result of an op from its JSON form. Returns that form if the op's function is not registered."""
        function = self.find(op.get("kind", ""), op["args"]) if "args" in op else self._named_by(op.get("kind", ""))
        return data if function is None else function._result(data, is_typed=is_typed, kind=op["kind"])  # noqa: SLF001

    def can_rebuild_outcome(self, job: Mapping[str, Any]) -> bool:
        """Returns whether `rebuild_result` needs no more than the job's kind."""
        return not _results.is_marked(job["outcome"]["result"]) or self._named_by(job["kind"]) is not None

    def _named_by(self, kind: str) -> Function[..., Any] | None:
        return self.find(kind, {"function": kind.partition(":")[2]})

    def may_rebuild(self, stored: Any) -> bool:
        """Returns whether `rebuild_result` could change a stored result, depending on its op."""
        return bool(self._plain_kinds) or (bool(self._known) and _results.is_marked(stored))

    @property
    def queues(self) -> list[str]:
        """The queues that the functions use."""
        declared = {function.options.get("queue", "default") for function in self._known.values()}
        return sorted(declared | self.application.extra_queues)

    @property
    def kinds(self) -> list[str]:
        """The job kinds that a worker claims for these functions."""
        if len(self._known) > FUNCTIONS_MAX:
            raise ValueError(f"a worker runs at most {FUNCTIONS_MAX} functions; divide the modules among several workers")
        return [GENERIC_KIND, *sorted(function.options.get("kind", kind_of(name)) for name, function in self._known.items())]

    @property
    def limits(self) -> dict[str, float]:
        """The time limit in seconds of each function that declares a limit."""
        limits = {name: function.options.get("timeout_s") for name, function in self._known.items()}
        return {name: limit for name, limit in limits.items() if limit is not None}

    @property
    def kind_limits(self) -> dict[str, float | None]:
        """The time limit in seconds of each plain kind."""
        return {kind: self._known[name].options.get("timeout_s") for kind, name in self._plain_kinds.items()}

    @property
    def blocking_limits(self) -> list[str]:
        """The synchronous functions that declare a time limit, which only a child process can enforce."""
        return [name for name in self.limits if not isinstance(self._known[name], AsyncFunction)]

    @property
    def schedules(self) -> dict[str, dict[str, Any]]:
        """The schedule of each periodic function."""
        schedules = {name: function.schedule for name, function in self._known.items()}
        return {name: schedule for name, schedule in schedules.items() if schedule is not None}

    @property
    def limit_groups(self) -> list[str]:
        """The entries of all functions' `limits`."""
        return [entry for function in self._known.values() for entry in function.options.get("limits") or ()]

    def run(self, task: Task) -> Any:
        """Runs the function that `task` refers to, and returns the result."""
        return self._run(task, None)

    def run_in_thread(self, task: Task) -> Any:
        """Like `run`, but cancels an asynchronous function that must stop, because no parent process supervises the job."""
        return self._run(task, CoroutineWatch)

    def _run(self, task: Task, new_watch: type[CoroutineWatch] | None) -> Any:
        # The payload of a plain kind is application data, whatever keys it has.
        plain_name = self._plain_kinds.get(task.kind)
        args = task.args
        call = args if isinstance(args, dict) and plain_name is None else {}
        name = plain_name or str(call.get("function"))
        if (function := self._known.get(name)) is None:
            return other_workers.defer_unknown(task, name, self.workers, self._known)

        # A workflow that has started can resume at any time.
        job = task.job
        if job.get("steps") is None and job.get("final_run") is None:
            if is_undeclared_run(task, name, function.options):
                return postpone(task, name)
            function_options.enforce_stored_deadline(call, job.get("scheduled_at"))
        task.retry_on = function.options.get("retry_on", BaseException)
        task.is_removed = bool(call.get("remove", function.options.get("remove")))
        task.stop.limit(function_options.time_limit(task, call, function.options.get("timeout_s")))

        watch = new_watch(task) if new_watch else None
        context_token = _running.set(task)
        try:
            self.pipeline.run(functools.partial(_invoke, function, call), task, watch)
            task.json_result = _stored_result(function, task)
            return task.json_result
        finally:
            _running.reset(context_token)


def _invoke(function: Function[..., Any], call: function_options.Invocation, task: Task) -> Any:
    args, kwargs = function._arguments(call, task)  # noqa: SLF001
    result = function.body(*args, **kwargs)
    # A decorator can hide a generator function. A decorator that consumes the generator is fine.
    if isinstance(result, (GeneratorType, AsyncGeneratorType)) and is_generator_function(inspect.unwrap(function.body)):
        raise Fail("TypeError", f"{function.name} {NEVER_RUNS}", retryable=False)
    return result


def _stored_result(function: Function[..., Any], task: Task) -> Any:
    if task.ended:  # The function has reported its own outcome.
        return None
    values = function._values  # noqa: SLF001
    try:
        if task.kind == function.options.get("kind"):
            return values.encode_plain_kind(RESULT, task.result)
        return None if task.result is None else values.encode_result(task.result, allows_fragments=True)
    except Exception as error:
        raise unstorable_result(error) from error
