"""The blocking client."""

from __future__ import annotations

import time
import uuid
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from concurrent import futures
from contextlib import contextmanager, nullcontext
from itertools import zip_longest
from typing import TYPE_CHECKING, Any, TypeVar, cast, overload

from . import _endpoints as endpoints
from ._base_client import BaseClient, flush_deferred_jobs
from ._batching.queue import is_mergeable
from ._batching.senders import Batchers
from ._batching.threads import ThreadBatcher
from ._blocking_job import Job as Job  # noqa: PLC0414  Other modules import the handle together with the client.
from ._endpoints import BulkResult
from ._outbox import parse_id
from ._output import POLL_INTERVAL_S
from ._pickling import PicklableClient
from ._slot_loan import blocking_wait
from ._submission import H, SubmitHooks
from ._transport.clock import now
from ._transport.directory import apply_directory
from ._transport.nodes import NodeSelector
from ._transport.tls import Path
from ._waiting import SharedWaiter, Suffices
from .errors import ApiError, NotFound
from .events import EventStream
from .functions import AsyncFunction, Decorator, Function, FunctionRegistry, Pending
from .functions.application import Application, QueueSettings
from .functions.chain import build_chain
from .functions.deploy import Change, DeployOptions, deploy
from .functions.pending import OutboxEntry, insert
from .group import Group, JobArray, array_specs
from .job import JobWaiter
from .spec import FunctionOptions, LimitSettings, Spec, SubmitOptions, Timing
from .worker import Worker, WorkerOptions
from .worker.gpus import Gpus
from .worker.lifespan import L
from .worker.middleware import A
from .worker.resources import Resources

if TYPE_CHECKING:
    from typing_extensions import ParamSpec, Self, Unpack

    from .testing.inline import Handler, InlineMode

    P = ParamSpec("P")

T = TypeVar("T")


class Client(BaseClient, PicklableClient):
    """A client for one cluster. Threads and processes can share a client.

    `servers` is a comma-separated list of `host:port` addresses. The client uses TLS if a server has the `https://` scheme, or if
    `ca` specifies the cluster's `api-ca.pem`. `timeout` limits each call in seconds, including retries. The defaults come from
    `RAFTQ_SERVER`, `RAFTQ_CA`, and `RAFTQ_TOKEN_FILE` or else `RAFTQ_TOKEN`, and then from the directory in `RAFTQ_CREDENTIALS`.
    Without any servers, the client uses the three local nodes of `scripts/cluster`.

    `encode` converts the parts of arguments and results that are not JSON, and that have no annotation or that of a JSON type.
    `defaults` contains options for all functions, and `queue_settings` is what `deploy` declares for each queue.
    """

    inline_mode: InlineMode | None

    def __init__(
        self,
        servers: str | Iterable[str] | None = None,
        *,
        ca: Path | None = None,
        token: str | None = None,
        token_file: Path | None = None,
        user: str | None = None,
        timeout: float = 10,
        encode: Callable[[Any], Any] | None = None,
        defaults: FunctionOptions | None = None,
        queue_settings: Mapping[str, QueueSettings] | None = None,
    ) -> None:
        servers, ca, token_file = apply_directory(servers, ca, token, token_file)
        BaseClient.__init__(self, NodeSelector(servers, ca, token, token_file), user, timeout)
        PicklableClient.__init__(self, self._nodes.given, ca, token, token_file, user, timeout)
        self._hooks = SubmitHooks()
        self._batchers = Batchers(ThreadBatcher, self.call)
        self._waiter = SharedWaiter(self.session)
        self.functions = FunctionRegistry(self, encode, Application(defaults, queue_settings))

    def _forget_parent(self) -> None:
        """Also discards the calls that the parent process has queued."""
        super()._forget_parent()
        self._batchers = Batchers(ThreadBatcher, self.call)

    @property
    def servers(self) -> str:
        """The configured node addresses."""
        return self._nodes.named

    @property
    def ca(self) -> str | None:
        """The trusted CA file, or `None` if the client uses plaintext or the system's trust store."""
        return self._nodes.security.ca

    @property
    def token(self) -> str | None:
        """The API token that the client sends."""
        return self._nodes.credentials.token

    def submit(self, *, idempotency_key: str | None = None, **spec: Unpack[SubmitOptions]) -> Job:
        """Submits a job, for example `client.submit(shell="sort out.csv | uniq", cwd="/srv/etl", priority="high")`.

        Concurrent calls share requests automatically. Pass an `idempotency_key` to make your own retries safe.
        """
        return self._submit_finished(self._hooks.finish(spec, idempotency_key), idempotency_key)

    def submit_in(self, connection: Any, /, **spec: Unpack[SubmitOptions]) -> OutboxEntry[Any]:
        """Submits a job if the transaction of a psycopg connection or cursor commits; see docs/guides/outbox.md."""
        return insert(self, connection, spec)

    def outbox_entry(self, entry_id: str | uuid.UUID) -> OutboxEntry[Any]:
        """Returns the handle that has this `id`, without a request."""
        return OutboxEntry(self, parse_id(entry_id))

    def _submit_finished(self, encodable: Mapping[str, Any], idempotency_key: str | None) -> Job:
        flush_deferred_jobs.get()()  # Another thread might send this job.
        self._reset_after_fork()
        batcher = self._batchers.current()
        if idempotency_key is None and self._is_remote and not batcher.is_reentered and is_mergeable(encodable):
            return self._submitted(batcher.submit(encodable, self.timeout))
        return self._submitted(self.call(endpoints.submit(encodable).with_key(idempotency_key)))

    def _wait_for_jobs(self, jobs: Sequence[Job], timeout: float | None, suffices: Suffices | None = None) -> None:
        """Waits for all jobs to succeed, and raises the error of the first job that doesn't."""
        started = now()
        is_polled = self._is_remote and (timeout is None or timeout > 0)
        with self._waiter.watch((job.id for job in jobs if is_polled), suffices) as watched:
            for job, settled in zip_longest(jobs, watched):
                waiter = JobWaiter(job, timeout, started, needs_fields=suffices is None)
                if settled and not settled.done():
                    with blocking_wait(job.id):
                        futures.wait([settled], waiter.remaining)

                waiter.job_id = settled.job_id if settled else job.id
                fields = settled.result() if settled and settled.done() else self.call(waiter.call(), waiter.left)
                while waiter.follow(fields):
                    fields = self.call(waiter.call(), waiter.left)

                if not waiter.ended(fields):
                    wait_reasons = Job(self, waiter.job_id).why() if job.status == "blocked" else []
                    raise TimeoutError(waiter.timeout_message(wait_reasons))

    def events(self, since: str | None = None) -> EventStream:
        """Streams cluster events indefinitely, starting now or after the event ID `since`."""
        events = EventStream(self._nodes, since)
        events.begin()
        return events

    def worker(
        self,
        queues: str | Iterable[str] = "default",
        kinds: str | Iterable[str] = "body",
        slots: int = 1,
        *,
        lease: float | None = None,
        grace: float = 5,
        name: str | None = None,
        gpus: Gpus = (),
        resources: Resources | None = None,
        **options: Unpack[WorkerOptions],
    ) -> Worker:
        """Creates a custom worker; see `Worker`."""
        return Worker(self, queues, kinds, slots, lease=lease, grace=grace, name=name, gpus=gpus, resources=resources, **options)

    def deploy(self, application: str, **options: Unpack[DeployOptions]) -> list[Change]:
        """Declares this client's schedules, limits and queue settings for `application`, in one step."""
        return deploy(self, application, options)

    @overload
    def task(self, name: str | None = None, /, **options: Unpack[FunctionOptions]) -> Decorator: ...

    @overload
    def task(self, body: Callable[P, Coroutine[Any, Any, T]], /) -> AsyncFunction[P, T]: ...

    @overload
    def task(self, body: Callable[P, T], /) -> Function[P, T]: ...

    def task(self, name: Any = None, /, **options: Any) -> Any:
        """Registers a function for `raftq-python worker`. The default `name` is `module:function`.

        With `kind`, the function serves the jobs of that kind from any language, and receives a job's payload as its argument.
        """
        if callable(name):
            return self.functions.decorator(None, options)(name)
        return self.functions.decorator(name, options)

    def chain(self, first: Mapping[str, Any] | Function[[], Any], *others: Function[..., Any]) -> Pending[Any]:
        """Submits one job that calls functions in sequence, for example `client.chain(fetch.spec(url), parse, store)`.

        Each function receives the previous result as its only argument. The first function sets the queue, retries and other job
        options. Raises `ValueError` if a later function declares different job options.
        """
        spec = first.spec() if isinstance(first, Function) else first
        return Pending(self.submit(**cast("Any", build_chain(spec, others))))

    def around(self, hook: A) -> A:
        """Registers middleware that the worker runs around each function of this client.

            @client.around
            def connections(task):
                with database.connection():
                    yield

        If the function raises an exception, the exception is raised at the `yield`. The hook can be an `async def`.
        """
        return self.functions.around(hook)

    def lifespan(self, hook: L) -> L:
        """Registers code that each worker process runs before its first job and after its last job.

            @client.lifespan
            async def database():
                async with pool:
                    yield

        The hook can be synchronous or asynchronous. An asynchronous hook shares its event loop with the functions.
        """
        self.functions.lifespan.add(hook)
        return hook

    @contextmanager
    def testing(
        self, *, run: bool = True, handlers: Mapping[str, Handler] | None = None, lifespan: bool = False
    ) -> Iterator[list[Job]]:
        """Replaces the cluster with a recorder, and yields the list of submitted jobs; see docs/clients/testing.md.

        Plain functions run during their submission, as do the `handlers` for custom kinds. With `run=False`, jobs are only
        recorded. With `lifespan`, the lifespan hooks run around the block. Anything else raises `NotImplementedError`.
        """
        from .testing.inline import InlineMode  # noqa: PLC0415  Only tests need that package.

        mode = InlineMode(self, run=run, handlers=handlers or {})
        with self._using_inline_mode(mode), self.functions.lifespan.running() if lifespan else nullcontext():
            yield mode.jobs

    def close(self) -> None:
        """Closes idle connections. The client remains usable."""
        self._waiter.close()
        self._close_idle()

    # Generated from the async methods by scripts/dev/generate-python. Do not edit.
    # fmt: off

    def request(self, method: str, path: str, body: object = None, **query: object) -> Any:
        """Calls any route of docs/reference/routes.md, for example `client.request("GET", "/v1/stats")`."""
        return self.call(endpoints.custom_request(method, path, body, query))

    def submit_all(self, specs: Iterable[Spec], *, once: bool = False) -> list[Job]:
        """Submits up to 10,000 jobs atomically.

        With `once`, a spec whose `unique` key has already succeeded returns the existing job instead of running again.
        """
        return [
            self._submitted(result)
            for result in endpoints.raise_first_error(self.call(endpoints.submit_all(self._hooks.apply_all(specs), once)))
        ]

    def submit_each(self, specs: Iterable[Spec], *, once: bool = False) -> list[Job | ApiError]:
        """Submits up to 10,000 jobs in one request, and returns a job or an error for each spec."""
        results = self.call(endpoints.submit_each(self._hooks.apply_all(specs), once))
        return [result if isinstance(result, ApiError) else self._submitted(result) for result in results]

    def submit_array(self, indexes: Iterable[int], /, *, group: str | None = None, **spec: Unpack[SubmitOptions]) -> Group:
        """Submits one job per index, for example `submit_array(range(100), shell="./run $RAFTQ_INDEX")`, and returns the group.

        Commands read the index from `RAFTQ_INDEX`, and Python workers from `task.index`. Up to 10,000 jobs in 16 MiB are atomic.
        """
        return self.submit_group(array_specs(spec, indexes), group=group)

    def submit_group(self, specs: Iterable[Mapping[str, Any]], *, group: str | None = None) -> Group:
        """Submits different jobs as one group. The default name is the first spec's first group, or else a generated name."""
        array = JobArray(specs, group)
        parts = endpoints.submit_in_parts(self._hooks.apply_all(array.specs()))
        jobs = [self._submitted(result) for part in parts for result in endpoints.raise_first_error(self.call(part))]
        if not jobs:
            for name in {array.group, array.own_group}:
                self.call(endpoints.start_batch_if_absent(name))
        return Group(self, array.group, jobs=jobs)._covering(array)  # noqa: SLF001

    def send_signal(
        self, unique: str, name: str, value: Any = None, *, key: str | None = None, submit: Spec | None = None
    ) -> Job:
        """Signals the live job with a `unique` key. Without such a job, submits `submit` first, or else raises `NotFound`."""
        spec = None if submit is None else self._hooks.apply(submit)
        signaled = self.call(endpoints.signal_unique(unique, name, value, key, spec))
        return self._submitted(signaled).with_signal(signaled.result)

    def _submitted(self, submitted: endpoints.Submitted) -> Job:
        return Job(self, *submitted).with_submission(submitted)

    def before_submit(self, hook: H) -> H:
        """Registers a function that can modify each job's spec before it is submitted, for example to add trace context."""
        self._hooks.add(hook)
        return hook

    def job(self, job_id: int) -> Job:
        """Fetches a job with all its fields. Raises `NotFound` if the job doesn't exist."""
        return Job(self, job_id).refresh()

    def jobs(self, **query: object) -> Iterator[Job]:
        """Lists the matching jobs with their summary fields, for example `client.jobs(queue="mail", state="failed")`."""
        after: str | None = None
        while True:
            rows, after = self.call(endpoints.page({**query, "after": after or query.get("after")}))
            for row in rows:
                yield self._listed(row)
            if after is None:
                return

    def _listed(self, row: dict[str, Any]) -> Job:
        return Job(self, row["id"], fields=row)

    def count(self, **query: object) -> int:
        """Counts the jobs that match the filters of `jobs`, with one request per 1,000 jobs."""
        total, after = self.call(endpoints.count_page(query, None))
        while after is not None:
            count, after = self.call(endpoints.count_page(query, after))
            total += count
        return total

    def retry_all(self, jobs: Iterable[Job | int]) -> None:
        """Retries several jobs, given as objects or IDs, and preserves their dependency order.

        If any job is rejected, the first error is raised after the remaining jobs have been retried.
        """
        ids = [job if isinstance(job, int) else job.id for job in jobs]
        rejections = [error for call in endpoints.retry_all(ids) for error in self.call(call)]
        if rejections:
            raise rejections[0]

    def rerun_all(self, jobs: Iterable[Job | int]) -> list[Job]:
        """Submits copies of up to 10,000 jobs in one step, with the dependencies among them, and returns the copies.

        If a job is rejected, so are its dependents, and the first error is raised. The other copies still run, and the error's
        `details["copies"]` contains their IDs by original ID.
        """
        ids = [job if isinstance(job, int) else job.id for job in jobs]
        return [Job(self, copy) for copy in self.call(endpoints.rerun_all(ids))] if ids else []

    def retry(self, *, accept_code: bool = False, **select: object) -> BulkResult:
        """Retries the jobs that match the filters of `jobs`, for example `group="sweep"`. Skips the jobs that are on hold."""
        return self._bulk({"do": "retry", **({"accept_code": True} if accept_code else {})}, select)

    def unhold(self, **select: object) -> BulkResult:
        """Lifts the holds of the jobs that match the filters of `jobs`, for example after `max_fails` has stopped a group."""
        return self._bulk({"do": "unhold"}, select)

    def _bulk(self, action: dict[str, object], select: Mapping[str, object]) -> BulkResult:
        totals, after = self.call(endpoints.bulk(action, select, None, BulkResult()))
        while after is not None:
            totals, after = self.call(endpoints.bulk(action, select, after, totals))
        return totals

    def group(self, name: str) -> Group:
        """Fetches a group's counts and outcome. Raises `NotFound` if the group has no jobs."""
        return Group(self, name).refresh()

    def start_batch(self, group: str) -> None:
        """Starts a new, empty batch in a group. The previous batch keeps its jobs and callbacks."""
        self.call(endpoints.start_batch(group))

    def groups(self, prefix: str | None = None, *, active: bool = False) -> Iterator[Group]:
        """Lists the groups by name. With `active`, lists only the groups that have unfinished jobs."""
        after: str | None = None
        while True:
            rows, after = self.call(endpoints.groups({"prefix": prefix, "active": active or None, "after": after}))
            for row in rows:
                yield Group(self, row["name"], row)
            if after is None:
                return

    def limits(self) -> list[dict[str, Any]]:
        """Lists the limit groups."""
        return self.call(endpoints.limits())

    def set_limit(self, name: str, **settings: Unpack[LimitSettings]) -> dict[str, Any]:
        """Changes the given settings of a limit group, for example `rate="100/m"`, and returns the group."""
        return self.call(endpoints.set_limit(name, settings))

    def set_queue(self, queue: str, *, fair: bool) -> None:
        """Sets whether the tenants of a queue take turns."""
        self.call(endpoints.set_queue(queue, {"fair": fair}))

    def queues(self) -> list[dict[str, Any]]:
        """Lists the queues with their job counts."""
        return self.call(endpoints.queues())

    def pause(self, queue: str, seconds: float | None = None) -> None:
        """Stops workers from claiming jobs from a queue, for `seconds` or until it is resumed. Can raise `NotFound`."""
        self._require_queue("pause", queue)
        self.call(endpoints.pause(queue, True, seconds))

    def resume(self, queue: str) -> None:
        """Resumes a paused queue. Can raise `NotFound`."""
        self._require_queue("resume", queue)
        self.call(endpoints.pause(queue, False))

    def _require_queue(self, action: str, queue: str) -> None:
        if queue != "*" and not self.call(endpoints.has_queue(queue)):
            served = [name for worker in self.workers() for name in worker.get("queues") or ()]
            if queue not in served and queue not in self.call(endpoints.pool_queues()):
                raise NotFound(f"cannot {action} queue {queue}: it has no job, worker or setting", {"queue": queue})

    def schedules(self) -> list[dict[str, Any]]:
        """Lists the schedules."""
        return self.call(endpoints.schedules())

    def set_schedule(self, name: str, spec: Spec, **timing: Unpack[Timing]) -> dict[str, Any]:
        """Creates or replaces a schedule that submits `spec`, and returns the schedule."""
        return self.call(endpoints.set_schedule(name, spec, timing))

    def pause_schedule(self, name: str) -> None:
        """Stops a schedule from submitting jobs."""
        self.call(endpoints.schedule_action(name, "pause"))

    def resume_schedule(self, name: str) -> None:
        """Resumes a paused schedule from the current time."""
        self.call(endpoints.schedule_action(name, "resume"))

    def run_schedule(self, name: str) -> Job:
        """Submits a schedule's job now, and returns the job."""
        submitted = self.call(endpoints.schedule_action(name, "run"))
        return Job(self, submitted["id"], submitted.get("existed", False))

    def remove_schedule(self, name: str) -> None:
        """Removes a schedule. Jobs that the schedule has already submitted are unaffected."""
        self.call(endpoints.remove_schedule(name))

    def workers(self) -> list[dict[str, Any]]:
        """Lists the registered workers."""
        return self.call(endpoints.workers())

    def pause_worker(self, name: str, *, wait: bool = False) -> None:
        """Stops a worker from claiming jobs. With `wait`, returns once the worker's jobs have finished."""
        self.call(endpoints.worker_action(name, "pause"))
        while wait and self.call(endpoints.worker_has_jobs(name)):
            time.sleep(POLL_INTERVAL_S)

    def resume_worker(self, name: str) -> None:
        """Resumes a paused worker."""
        self.call(endpoints.worker_action(name, "resume"))

    def evict_worker(self, name: str, *, force: bool = False) -> list[int]:
        """Removes a dead worker and expires its leases, and returns the IDs of its jobs. A live worker requires `force`."""
        return self.call(endpoints.evict_worker(name, force))

    def enter_worker(self, name: str, **entry: object) -> None:
        """Registers a worker for `raftq worker list`. Call it again before `ttl_ms` expires to renew the registration."""
        self.call(endpoints.enter_worker(name, entry))

    def remove_worker(self, name: str) -> None:
        """Removes a worker's registration."""
        self.call(endpoints.remove_worker(name))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # fmt: on
    # End of the generated methods.
