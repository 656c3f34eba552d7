"""The asyncio client, which has the same methods as `raftq.Client` in awaitable form.

async with raftq.aio.Client("n1:7401,n2:7401") as client:
    job = await client.submit(shell="make test")
    print((await job.wait(timeout=60)).result)
"""

from __future__ import annotations

import asyncio
import uuid
from collections import deque
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from itertools import zip_longest
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from . import _endpoints as endpoints
from . import _outbox
from ._batching.queue import is_mergeable
from ._batching.senders import Batchers
from ._batching.tasks import TaskBatcher
from ._endpoints import BulkResult
from ._output import POLL_INTERVAL_S, Chunk, OutputFollower, OutputReader, is_complete
from ._pickling import PicklableClient
from ._slot_loan import current_loan
from ._stream import StreamEvent, StreamReader
from ._submission import H, SubmitHooks
from ._transport.async_connection import connect
from ._transport.async_session import AsyncSession
from ._transport.clock import now
from ._transport.connection import CHUNK_SIZE
from ._transport.directory import apply_directory
from ._transport.nodes import NodeSelector
from ._transport.session import Session
from ._transport.tls import Path
from ._waiting import SharedWaiter, Suffices
from ._wire.request import Request
from .errors import ApiError, BadAnswer, Error, NotFound
from .events import PAUSE_S, SILENCE_MAX_S, Event, EventParser, StreamFailover
from .group import AsyncGroup as Group
from .group import JobArray, array_specs
from .job import JobFields, JobWaiter
from .spec import LimitSettings, Priority, Spec, SubmitOptions, Timing

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

T = TypeVar("T")

FINAL_CHECKS_MAX = 64


class _LoopState(NamedTuple):
    """A client's state in one event loop. Connections and futures work only in the loop that created them."""

    idle: deque[AsyncSession]
    batchers: Batchers[TaskBatcher]
    #: Limits the connections of waits that time out together.
    final_checks: asyncio.Semaphore


async def _completion(future: Future[Any], seconds: float | None) -> None:
    """Waits up to `seconds` for another thread to complete `future`."""
    loop = asyncio.get_running_loop()
    done: asyncio.Future[None] = loop.create_future()

    def wake(_: object) -> None:
        with suppress(RuntimeError):  # The loop is closed.
            loop.call_soon_threadsafe(done.set_result, None)

    future.add_done_callback(wake)
    await asyncio.wait([done], timeout=seconds)


class Client(PicklableClient):
    """An asyncio client; see `raftq.Client`. Several event loops can use the client, sequentially or in separate threads."""

    def __init__(
        self,
        servers: str | Iterable[str] | None = None,
        *,
        ca: Path | None = None,
        token: str | None = None,
        token_file: Path | None = None,
        user: str | None = None,
        timeout: float = 10,
    ) -> None:
        self.timeout = timeout
        servers, ca, token_file = apply_directory(servers, ca, token, token_file)
        self._nodes = NodeSelector(servers, ca, token, token_file)
        super().__init__(self._nodes.given, ca, token, token_file, user, timeout)
        self._user = user
        self._hooks = SubmitHooks()
        self._loops: dict[asyncio.AbstractEventLoop, _LoopState] = {}
        self._waiter = SharedWaiter(partial(Session, self._nodes, user))

    async def call(self, call: Request[T], timeout: float | None = None) -> T:
        """Sends a prebuilt request."""
        idle = self._loop_state().idle
        session = idle.pop() if idle else AsyncSession(self._nodes, self._user)
        try:
            return await session.call(call, self.timeout if timeout is None else timeout)
        finally:
            idle.append(session)

    def _loop_state(self) -> _LoopState:
        loop = asyncio.get_running_loop()
        if loop not in self._loops:
            for closed in [other for other in list(self._loops) if other.is_closed()]:
                self._loops.pop(closed, None)
            self._loops[loop] = _LoopState(deque(), Batchers(TaskBatcher, self.call), asyncio.Semaphore(FINAL_CHECKS_MAX))
        return self._loops[loop]

    async def request(self, method: str, path: str, body: object = None, **query: object) -> Any:
        """Calls any route of docs/reference/routes.md, for example `await client.request("GET", "/v1/stats")`."""
        return await self.call(endpoints.custom_request(method, path, body, query))

    async def submit(self, *, idempotency_key: str | None = None, **spec: Unpack[SubmitOptions]) -> Job:
        """Submits a job. Concurrent calls share requests automatically; see `raftq.Client.submit`."""
        encodable = self._hooks.finish(spec, idempotency_key)
        if idempotency_key is None and is_mergeable(encodable):
            submitted = await self._loop_state().batchers.current().submit(encodable, self.timeout)
        else:
            submitted = await self.call(endpoints.submit(encodable).with_key(idempotency_key))
        return self._submitted(submitted)

    async def submit_in(self, connection: Any, /, **spec: Unpack[SubmitOptions]) -> OutboxEntry:
        """Submits a job if the transaction of an asynchronous psycopg connection or cursor commits."""
        row = _outbox.Row.of(self._hooks.finish(spec, None))
        await _outbox.insert_async(connection, row)
        return OutboxEntry(self, row.id)

    def outbox_entry(self, entry_id: str | uuid.UUID) -> OutboxEntry:
        """Returns the handle that has this `id`, without a request."""
        return OutboxEntry(self, _outbox.parse_id(entry_id))

    async def submit_all(self, specs: Iterable[Spec], *, once: bool = False) -> list[Job]:
        """Submits up to 10,000 jobs atomically.

        With `once`, a spec whose `unique` key has already succeeded returns the existing job instead of running again.
        """
        return [
            self._submitted(result)
            for result in endpoints.raise_first_error(await self.call(endpoints.submit_all(self._hooks.apply_all(specs), once)))
        ]

    async def submit_each(self, specs: Iterable[Spec], *, once: bool = False) -> list[Job | ApiError]:
        """Submits up to 10,000 jobs in one request, and returns a job or an error for each spec."""
        results = await self.call(endpoints.submit_each(self._hooks.apply_all(specs), once))
        return [result if isinstance(result, ApiError) else self._submitted(result) for result in results]

    async def submit_array(self, indexes: Iterable[int], /, *, group: str | None = None, **spec: Unpack[SubmitOptions]) -> Group:
        """Submits one job per index, for example `submit_array(range(100), shell="./run $RAFTQ_INDEX")`, and returns the group.

        Commands read the index from `RAFTQ_INDEX`, and Python workers from `task.index`. Up to 10,000 jobs in 16 MiB are atomic.
        """
        return await self.submit_group(array_specs(spec, indexes), group=group)

    async def submit_group(self, specs: Iterable[Mapping[str, Any]], *, group: str | None = None) -> Group:
        """Submits different jobs as one group. The default name is the first spec's first group, or else a generated name."""
        array = JobArray(specs, group)
        parts = endpoints.submit_in_parts(self._hooks.apply_all(array.specs()))
        jobs = [self._submitted(result) for part in parts for result in endpoints.raise_first_error(await self.call(part))]
        if not jobs:
            for name in {array.group, array.own_group}:
                await self.call(endpoints.start_batch_if_absent(name))
        return Group(self, array.group, jobs=jobs)._covering(array)  # noqa: SLF001

    async def send_signal(
        self, unique: str, name: str, value: Any = None, *, key: str | None = None, submit: Spec | None = None
    ) -> Job:
        """Signals the live job with a `unique` key. Without such a job, submits `submit` first, or else raises `NotFound`."""
        spec = None if submit is None else self._hooks.apply(submit)
        signaled = await self.call(endpoints.signal_unique(unique, name, value, key, spec))
        return self._submitted(signaled).with_signal(signaled.result)

    def _submitted(self, submitted: endpoints.Submitted) -> Job:
        return Job(self, *submitted).with_submission(submitted)

    def before_submit(self, hook: H) -> H:
        """Registers a function that can modify each job's spec before it is submitted, for example to add trace context."""
        self._hooks.add(hook)
        return hook

    async def job(self, job_id: int) -> Job:
        """Fetches a job with all its fields. Raises `NotFound` if the job doesn't exist."""
        return await Job(self, job_id).refresh()

    async def _wait_for_jobs(self, jobs: Sequence[Job], timeout: float | None, suffices: Suffices | None = None) -> None:
        """Waits for all jobs to succeed, and raises the error of the first job that doesn't."""
        started = now()
        is_polled = timeout is None or timeout > 0
        with self._waiter.watch((job.id for job in jobs if is_polled), suffices) as watched:
            for job, settled in zip_longest(jobs, watched):
                waiter = JobWaiter(job, timeout, started, needs_fields=suffices is None)
                if settled and not settled.done():
                    with current_loan.get()(job.id):
                        await _completion(settled, waiter.remaining)
                if settled and settled.done():
                    waiter.ended(settled.result())
                    continue
                waiter.job_id = settled.job_id if settled else job.id
                async with self._loop_state().final_checks:
                    fields = await self.call(waiter.call(), waiter.left)
                    while waiter.follow(fields):
                        fields = await self.call(waiter.call(), waiter.left)
                    if not waiter.ended(fields):
                        wait_reasons = await Job(self, waiter.job_id).why() if job.status == "blocked" else []
                        raise TimeoutError(waiter.timeout_message(wait_reasons))

    async def jobs(self, **query: object) -> AsyncIterator[Job]:
        """Lists the matching jobs with their summary fields, for example `client.jobs(queue="mail", state="failed")`."""
        after: str | None = None
        while True:
            rows, after = await self.call(endpoints.page({**query, "after": after or query.get("after")}))
            for row in rows:
                yield self._listed(row)
            if after is None:
                return

    def _listed(self, row: dict[str, Any]) -> Job:
        return Job(self, row["id"], fields=row)

    async def count(self, **query: object) -> int:
        """Counts the jobs that match the filters of `jobs`, with one request per 1,000 jobs."""
        total, after = await self.call(endpoints.count_page(query, None))
        while after is not None:
            count, after = await self.call(endpoints.count_page(query, after))
            total += count
        return total

    async def retry_all(self, jobs: Iterable[Job | int]) -> None:
        """Retries several jobs, given as objects or IDs, and preserves their dependency order.

        If any job is rejected, the first error is raised after the remaining jobs have been retried.
        """
        ids = [job if isinstance(job, int) else job.id for job in jobs]
        rejections = [error for call in endpoints.retry_all(ids) for error in await self.call(call)]
        if rejections:
            raise rejections[0]

    async def rerun_all(self, jobs: Iterable[Job | int]) -> list[Job]:
        """Submits copies of up to 10,000 jobs in one step, with the dependencies among them, and returns the copies.

        If a job is rejected, so are its dependents, and the first error is raised. The other copies still run, and the error's
        `details["copies"]` contains their IDs by original ID.
        """
        ids = [job if isinstance(job, int) else job.id for job in jobs]
        return [Job(self, copy) for copy in await self.call(endpoints.rerun_all(ids))] if ids else []

    async def retry(self, *, accept_code: bool = False, **select: object) -> BulkResult:
        """Retries the jobs that match the filters of `jobs`, for example `group="sweep"`. Skips the jobs that are on hold."""
        return await self._bulk({"do": "retry", **({"accept_code": True} if accept_code else {})}, select)

    async def unhold(self, **select: object) -> BulkResult:
        """Lifts the holds of the jobs that match the filters of `jobs`, for example after `max_fails` has stopped a group."""
        return await self._bulk({"do": "unhold"}, select)

    async def _bulk(self, action: dict[str, object], select: Mapping[str, object]) -> BulkResult:
        totals, after = await self.call(endpoints.bulk(action, select, None, BulkResult()))
        while after is not None:
            totals, after = await self.call(endpoints.bulk(action, select, after, totals))
        return totals

    async def group(self, name: str) -> Group:
        """Fetches a group's counts and outcome. Raises `NotFound` if the group has no jobs."""
        return await Group(self, name).refresh()

    async def start_batch(self, group: str) -> None:
        """Starts a new, empty batch in a group. The previous batch keeps its jobs and callbacks."""
        await self.call(endpoints.start_batch(group))

    async def groups(self, prefix: str | None = None, *, active: bool = False) -> AsyncIterator[Group]:
        """Lists the groups by name. With `active`, lists only the groups that have unfinished jobs."""
        after: str | None = None
        while True:
            rows, after = await self.call(endpoints.groups({"prefix": prefix, "active": active or None, "after": after}))
            for row in rows:
                yield Group(self, row["name"], row)
            if after is None:
                return

    async def limits(self) -> list[dict[str, Any]]:
        """Lists the limit groups."""
        return await self.call(endpoints.limits())

    async def set_limit(self, name: str, **settings: Unpack[LimitSettings]) -> dict[str, Any]:
        """Changes the given settings of a limit group, for example `rate="100/m"`, and returns the group."""
        return await self.call(endpoints.set_limit(name, settings))

    async def set_queue(self, queue: str, *, fair: bool) -> None:
        """Sets whether the tenants of a queue take turns."""
        await self.call(endpoints.set_queue(queue, {"fair": fair}))

    async def queues(self) -> list[dict[str, Any]]:
        """Lists the queues with their job counts."""
        return await self.call(endpoints.queues())

    async def pause(self, queue: str, seconds: float | None = None) -> None:
        """Stops workers from claiming jobs from a queue, for `seconds` or until it is resumed. Can raise `NotFound`."""
        await self._require_queue("pause", queue)
        await self.call(endpoints.pause(queue, True, seconds))

    async def resume(self, queue: str) -> None:
        """Resumes a paused queue. Can raise `NotFound`."""
        await self._require_queue("resume", queue)
        await self.call(endpoints.pause(queue, False))

    async def _require_queue(self, action: str, queue: str) -> None:
        if queue != "*" and not await self.call(endpoints.has_queue(queue)):
            served = [name for worker in await self.workers() for name in worker.get("queues") or ()]
            if queue not in served and queue not in await self.call(endpoints.pool_queues()):
                raise NotFound(f"cannot {action} queue {queue}: it has no job, worker or setting", {"queue": queue})

    async def schedules(self) -> list[dict[str, Any]]:
        """Lists the schedules."""
        return await self.call(endpoints.schedules())

    async def set_schedule(self, name: str, spec: Spec, **timing: Unpack[Timing]) -> dict[str, Any]:
        """Creates or replaces a schedule that submits `spec`, and returns the schedule."""
        return await self.call(endpoints.set_schedule(name, spec, timing))

    async def pause_schedule(self, name: str) -> None:
        """Stops a schedule from submitting jobs."""
        await self.call(endpoints.schedule_action(name, "pause"))

    async def resume_schedule(self, name: str) -> None:
        """Resumes a paused schedule from the current time."""
        await self.call(endpoints.schedule_action(name, "resume"))

    async def run_schedule(self, name: str) -> Job:
        """Submits a schedule's job now, and returns the job."""
        submitted = await self.call(endpoints.schedule_action(name, "run"))
        return Job(self, submitted["id"], submitted.get("existed", False))

    async def remove_schedule(self, name: str) -> None:
        """Removes a schedule. Jobs that the schedule has already submitted are unaffected."""
        await self.call(endpoints.remove_schedule(name))

    async def workers(self) -> list[dict[str, Any]]:
        """Lists the registered workers."""
        return await self.call(endpoints.workers())

    async def pause_worker(self, name: str, *, wait: bool = False) -> None:
        """Stops a worker from claiming jobs. With `wait`, returns once the worker's jobs have finished."""
        await self.call(endpoints.worker_action(name, "pause"))
        while wait and await self.call(endpoints.worker_has_jobs(name)):  # noqa: ASYNC110  Polls the server.
            await asyncio.sleep(POLL_INTERVAL_S)

    async def resume_worker(self, name: str) -> None:
        """Resumes a paused worker."""
        await self.call(endpoints.worker_action(name, "resume"))

    async def evict_worker(self, name: str, *, force: bool = False) -> list[int]:
        """Removes a dead worker and expires its leases, and returns the IDs of its jobs. A live worker requires `force`."""
        return await self.call(endpoints.evict_worker(name, force))

    async def enter_worker(self, name: str, **entry: object) -> None:
        """Registers a worker for `raftq worker list`. Call it again before `ttl_ms` expires to renew the registration."""
        await self.call(endpoints.enter_worker(name, entry))

    async def remove_worker(self, name: str) -> None:
        """Removes a worker's registration."""
        await self.call(endpoints.remove_worker(name))

    async def events(self, since: str | None = None) -> AsyncIterator[Event]:
        """Streams cluster events indefinitely, starting now or after the event ID `since`."""
        parser = EventParser(since, self._nodes.credentials, self._nodes.guard)
        failover = StreamFailover(self._nodes)
        while True:
            writer = None
            try:
                reader, writer = await connect(self._nodes, failover.node, SILENCE_MAX_S)
                failover.peer = writer.get_extra_info("peername")
                writer.write(parser.request(failover.node))

                while data := await asyncio.wait_for(reader.read(CHUNK_SIZE), SILENCE_MAX_S):
                    events = parser.feed(data)
                    if parser.is_streaming:
                        failover.on_data(parser.members)
                    for event in events:
                        yield event
                    if parser.has_ended:
                        break
                raise parser.error_at_eof()
            except (OSError, ApiError, BadAnswer, asyncio.TimeoutError) as error:
                failover.lost(error)
            finally:
                if writer is not None:
                    writer.transport.abort()
            await asyncio.sleep(PAUSE_S)

    async def close(self) -> None:
        """Closes idle connections. The client remains usable."""
        self._waiter.close()
        idle = self._loop_state().idle
        while idle:
            idle.pop().close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class OutboxEntry:
    """A handle to a row of the outbox; see `raftq.OutboxEntry`."""

    def __init__(self, client: Client, row_id: str) -> None:
        self._client = client
        self.id = row_id

    async def job(self, timeout: float | None = None) -> Job:
        """Waits for the row's job to exist. Raises the cluster's rejection, or `TimeoutError` after `timeout` seconds."""
        waiter = _outbox.RowWaiter(self.id, timeout)
        job_id = None
        with current_loan.get()():
            while job_id is None:
                try:
                    job_id = await self._client.call(waiter.call(), waiter.left)
                except Error as error:
                    await asyncio.sleep(waiter.delay_after(error, has_reached_node=self._client._nodes.reached))  # noqa: SLF001
        return Job(self._client, job_id)

    async def get(self, timeout: float | None = None) -> Any:
        """Waits for the job and then for its result."""
        waiter = _outbox.RowWaiter(self.id, timeout)
        job = await self.job(timeout)
        return (await job.wait(waiter.remaining)).result


class Job(JobFields):
    """A handle to a job; see `raftq.Job`. A property raises `NotFetched` if the handle lacks its data."""

    def __init__(self, client: Client, job_id: int, existed: bool = False, fields: dict[str, Any] | None = None) -> None:
        super().__init__(job_id, existed, fields)
        self._client = client

    async def refresh(self) -> Self:
        """Reloads all fields."""
        return self.with_all_fields(await self._client.call(endpoints.job(self.id)))

    async def wait(self, timeout: float | None = None) -> Self:
        """Waits for the job to succeed. If it continues as a new job, this handle receives the fields of the last job.

        Raises `JobFailed` if the job fails, is canceled or is on hold, or is stuck behind such a job, and `TimeoutError`
        after `timeout` seconds.
        """
        await self._client._wait_for_jobs([self], timeout)  # noqa: SLF001
        return self

    async def send_signal(self, name: str, value: Any = None, *, key: str | None = None) -> Self:
        """Sends a JSON value to a `wait_for` step, at most once per `key`. Returns the recipient: this job or its successor."""
        response = await self._client.call(endpoints.send_signal(self.id, name, value, key))
        recipient = self if response["job"]["id"] == self.id else type(self)(self._client, response["job"]["id"])
        return recipient.with_signal(response)

    async def cancel(self, *, kill: bool = False, after_op: bool = False, reason: str | None = None, force: bool = False) -> Self:
        """Cancels the job. A running job requires `kill` or `after_op`. `force` also discards a workflow's undos."""
        return await self._do("cancel", kill=kill, after_op=after_op, reason=reason, **({"force": True} if force else {}))

    async def retry(self, *, from_step: str | None = None, accept_code: bool = False) -> Self:
        """Runs a failed or canceled job again, or starts a retrying or scheduled job now. A job on hold raises `Conflict`.

        A workflow repeats `from_step` and all later steps. With `accept_code`, a diverged workflow continues with the new code.
        """
        return self._changed(await self._client.call(endpoints.retry(self.id, from_step, accept_code)))

    async def rerun(self) -> Job:
        """Submits a copy of the job, even if the job succeeded, and returns the copy."""
        return Job(self._client, await self._client.call(endpoints.rerun(self.id)))

    async def hold(self, reason: str | None = None) -> Self:
        """Keeps the job from starting until `unhold`."""
        return await self._do("hold", reason=reason)

    async def unhold(self) -> Self:
        """Lifts the job's hold. A failed job raises `Conflict`."""
        return await self._do("unhold")

    async def set_priority(self, priority: Priority) -> Self:
        """Changes the priority of the ops that have not started."""
        return await self._do("priority", priority=priority)

    async def archive(self) -> Self:
        """Hides a finished job from default listings."""
        return await self._do("archive")

    async def edit(self, **patch: Any) -> Self:
        """Changes fields of an unclaimed job. `None` clears a field."""
        return self._changed(await self._client.call(endpoints.edit(self.id, patch)))

    async def delete(self, *, force: bool = False) -> None:
        """Deletes an unclaimed job. A workflow with pending undos requires `force`, which discards them."""
        await self._client.call(endpoints.delete(self.id, force))

    async def log(self) -> AsyncIterator[dict[str, Any]]:
        """Yields the entries of the job's log."""
        after = 0
        while lines := await self._client.call(endpoints.log(self.id, after)):
            for line in lines:
                yield line
            after = lines[-1]["serial"]

    async def stream(
        self, *, after: int | None = None, follow: bool = True, timeout: float | None = None
    ) -> AsyncIterator[StreamEvent]:
        """Yields what the job and its successors emit until they end, or without `follow`, what they have emitted so far."""
        reader = StreamReader(self.id, after, follow=follow, timeout=timeout)
        while not reader.is_done:
            try:
                events = reader.consume(await self._client.call(reader.next_request(), reader.request_timeout))
            except Error as error:
                await asyncio.sleep(reader.delay_after(error, has_reached_node=self._client._nodes.reached))  # noqa: SLF001
            else:
                for event in events:
                    yield event

    async def output(self, *, partial: bool = False) -> dict[str, Any]:
        """Returns the command's output so far, in the fields `stdout` and `stderr`.

        Raises `OutputIncomplete` if a stream has a gap. With `partial`, a marker line takes the place of the gap.
        """
        fields = await self._client.call(endpoints.output(self.id))
        for name in ("stdout", "stderr"):
            if not is_complete(fields, name):
                # An interrupted run has no number.
                data = await self.output_bytes(name, op=fields["op"], attempt=fields["attempt"] or None, partial=partial)
                fields[name] = data.decode(errors="replace")
        return fields

    async def output_bytes(
        self, name: str = "stdout", *, op: int | None = None, attempt: int | None = None, partial: bool = False
    ) -> bytes:
        """Like `output`, but returns `stdout` or `stderr` as bytes. Use `op` and `attempt` to select an earlier attempt."""
        reader = OutputReader(self.id, name, None if attempt is None else (op or 0, attempt), partial=partial)
        data = bytearray()
        while True:
            chunk = await self._fetch_chunk(reader)
            new = reader.consume(chunk)
            data += new
            if not new or reader.is_over(chunk):
                return bytes(data)

    async def follow(self, name: str = "stdout", *, partial: bool = False) -> AsyncIterator[str]:
        """Like `output`, but yields the lines of one stream as they are written, until the job finishes, fails or is on hold."""
        follower = OutputFollower(self.id, name, (await self.refresh()).fields, partial=partial)
        while not follower.is_over:
            chunk = await self._fetch_chunk(follower)
            for line in follower.lines(chunk, (await self.refresh()).fields if follower.needs_fields(chunk) else None):
                yield line
            if follower.pauses:
                await asyncio.sleep(POLL_INTERVAL_S)

    async def _fetch_chunk(self, reader: OutputReader | OutputFollower) -> Chunk:
        try:
            return await self._client.call(reader.call())
        except ApiError as error:
            return reader.on_error(error)

    async def why(self) -> list[str]:
        """Explains why the job is not running, or how it finished."""
        return await self._client.call(endpoints.why(self.id))

    async def explain(self) -> list[str]:
        """Like `why`, but also describes the last failure and what to do. The wording can change between releases."""
        return await self._client.call(endpoints.explain(self.id))

    async def root_causes(self) -> list[dict[str, Any]]:
        """Follows the dependencies to the jobs that block this job, each with `id`, `status`, `suspended` and `wait_reasons`."""
        return await self._client.call(endpoints.root_causes(self.id))

    async def _do(self, verb: str, **fields: object) -> Self:
        return self._changed(await self._client.call(endpoints.job_action(self.id, verb, fields)))
