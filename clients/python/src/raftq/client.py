"""The calls, from programs that wait for each answer."""

from __future__ import annotations

import os
import time
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, TypeVar, cast, overload

from . import _endpoints as endpoints
from ._output import POLL_INTERVAL_S, Chunk, OutputFollower, OutputReader, is_complete
from ._pickling import PicklableClient
from ._transport.credentials import Credentials
from ._transport.nodes import NodeSelector
from ._transport.request import Request
from ._transport.session import Session
from ._transport.tls import Path
from .errors import ApiError, NotFound
from .events import EventStream
from .functions import A, AsyncFunction, Decorator, Function, FunctionRegistry, Pending, build_chain
from .job import JobFields, JobWaiter
from .spec import FunctionOptions, Priority, Spec
from .testing import FakeCluster
from .worker import Worker
from .worker.slots import current_loan

if TYPE_CHECKING:
    from typing_extensions import ParamSpec, Self, Unpack

    P = ParamSpec("P")

T = TypeVar("T")


class Client(PicklableClient):
    """A cluster. Threads and processes may share it.

    `servers` are any of its nodes, `host:port` with commas. Without it the variable `RAFTQ_SERVER` counts, and then the three
    nodes of `scripts/cluster` on this machine. `timeout` is how many seconds a call may take in all.

    It speaks TLS if servers are named `https://host:port`, or if there is a `ca`: the cluster's `api-ca.pem`, else the file that
    the variable `RAFTQ_CA` names.

    It shows the token in `token_file`, or `token` itself; else that in the file that `RAFTQ_TOKEN_FILE` names, or `RAFTQ_TOKEN`.

    `encode` is called for arguments and results of functions that are no JSON, and gives something that is: `encode=str`.
    """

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
    ) -> None:
        self.timeout = timeout
        self._nodes = NodeSelector(servers, ca, Credentials(token, token_file))
        super().__init__(self._nodes.given, ca, token, token_file, user, timeout)
        self._user = user
        self._idle: deque[Session] = deque()
        self._process = os.getpid()
        self.functions = FunctionRegistry(self, encode)
        #: What stands in for the cluster in a test.
        self.fake_cluster: FakeCluster | None = None

    def call(self, call: Request[T], timeout: float | None = None) -> T:
        """Sends what a function of `raftq.calls` has made."""
        if self.fake_cluster is not None:
            return self.fake_cluster.respond(call)
        if self._process != os.getpid():
            # Connections and keys belong to the process that forked.
            self._idle, self._process = deque(), os.getpid()
        try:
            session = self._idle.pop()
        except IndexError:
            session = self.session()
        try:
            return session.call(call, self.timeout if timeout is None else timeout)
        finally:
            self._idle.append(session)

    @property
    def servers(self) -> str:
        """The nodes that this client was given."""
        return self._nodes.named

    @property
    def ca(self) -> str | None:
        """The file with the CAs that it trusts. `None` if it speaks no TLS, or trusts those of the system."""
        return self._nodes.security.ca

    @property
    def token(self) -> str | None:
        """The token that it shows to the nodes."""
        return self._nodes.credentials.token

    def session(self) -> Session:
        """A connection for a thread of its own."""
        return Session(self._nodes, self._user)

    def request(self, method: str, path: str, body: object = None, **query: object) -> Any:
        """Any other route of docs/http.md: `client.request("GET", "/v1/stats")`."""
        return self.call(endpoints.custom_request(method, path, body, query))

    def submit(self, **spec: Unpack[Spec]) -> Job:
        """Submits a job: `client.submit(shell="sort out.csv | uniq", cwd="/srv/etl", priority="high")`."""
        return Job(self, *self.call(endpoints.submit(spec)))

    def submit_all(self, specs: Iterable[Spec], *, once: bool = False) -> list[Job]:
        """Submits all of these jobs or none, in one request of 10 000 at most.

        With `once` a job whose `unique` key has succeeded before is that job, and does not run again.
        """
        return [Job(self, *one) for one in endpoints.raise_first_error(self.call(endpoints.submit_all(specs, once)))]

    def submit_each(self, specs: Iterable[Spec], *, once: bool = False) -> list[Job | ApiError]:
        """Submits jobs that are taken or refused each by itself, in one request of 10 000 at most."""
        results = self.call(endpoints.submit_each(specs, once))
        return [one if isinstance(one, ApiError) else Job(self, *one) for one in results]

    def job(self, job_id: int) -> Job:
        """The job with all its fields. Raises `NotFound`."""
        return Job(self, job_id).refresh()

    def jobs(self, **query: object) -> Iterator[Job]:
        """Jobs by the parameters of a listing: `client.jobs(queue="mail", status="buried")`. Each has the fields of a summary."""
        after: str | None = None
        while True:
            rows, after = self.call(endpoints.page({**query, "after": after or query.get("after")}))
            for row in rows:
                yield Job(self, row["id"], fields=row)
            if after is None:
                return

    def kick_all(self, jobs: Iterable[Job | int]) -> None:
        """Queues these jobs again, or those with these ids, as `Job.kick` does. Jobs that wait for each other run in their order.

        Raises the first refusal, once all others are queued.
        """
        ids = [job if isinstance(job, int) else job.id for job in jobs]
        refused = [error for call in endpoints.kick_all(ids) for error in self.call(call)]
        if refused:
            raise refused[0]

    def queues(self) -> list[dict[str, Any]]:
        """Each queue with its counts by status."""
        return self.call(endpoints.queues())

    def pause(self, queue: str, seconds: float | None = None) -> None:
        """Lets no worker claim jobs of this queue: until it is resumed, or for so many seconds."""
        self.call(endpoints.pause(queue, True, seconds))

    def resume(self, queue: str) -> None:
        """Ends a pause."""
        self.call(endpoints.pause(queue, False))

    def enter_worker(self, name: str, **entry: object) -> None:
        """Enters a worker into the registry that `raftq workers` shows, or renews its entry before `ttl_ms` is over."""
        self.call(endpoints.enter_worker(name, entry))

    def remove_worker(self, name: str) -> None:
        """Takes it out of the registry."""
        self.call(endpoints.remove_worker(name))

    def events(self, since: str | None = None) -> EventStream:
        """What happens in the cluster, for ever: from now on, or behind the event with the id `since`."""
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
    ) -> Worker:
        """A worker of your own: see `Worker`."""
        return Worker(self, queues, kinds, slots, lease=lease, grace=grace, name=name)

    @overload
    def task(self, name: str | None = None, /, **options: Unpack[FunctionOptions]) -> Decorator: ...

    @overload
    def task(self, body: Callable[P, Coroutine[Any, Any, T]], /) -> AsyncFunction[P, T]: ...

    @overload
    def task(self, body: Callable[P, T], /) -> Function[P, T]: ...

    def task(self, name: Any = None, /, **options: Any) -> Any:
        """Makes a function one that `raftq-python worker` can run. Its `name` is `module:function` unless you give another."""
        if callable(name):
            return self.functions.decorator(None, options)(name)
        return self.functions.decorator(name, options)

    def chain(self, first: Mapping[str, Any] | Function[[], Any], *others: Function[..., Any]) -> Pending[Any]:
        """Submits a job that calls one function after the other: `client.chain(fetch.spec(url), parse, store)`.

        Each gets the result of the one before as its only argument. Queue, retries and other options are those of the first.
        """
        spec = first.spec() if isinstance(first, Function) else first
        return Pending(self.submit(**cast("Any", build_chain(spec, others))))

    def around(self, hook: A) -> A:
        """Runs `hook` around each function of this client, in its worker.

            @client.around
            def connections(task):
                connect()
                try:
                    yield
                finally:
                    disconnect()

        An exception of the function is raised at the `yield`.
        """
        return self.functions.around(hook)

    @contextmanager
    def testing(self, *, run: bool = True) -> Iterator[list[Job]]:
        """Needs no cluster meanwhile: functions run where they are submitted, or are only collected. Gives the jobs."""
        before = self.fake_cluster
        self.fake_cluster = fake = FakeCluster(self.functions, lambda fields: Job(self, fields["id"], fields=fields), run=run)
        try:
            yield fake.jobs
        finally:
            self.fake_cluster = before

    def close(self) -> None:
        """Closes idle connections. The client may still be used."""
        while self._idle:
            self._idle.pop().close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Job(JobFields):
    """A job of the cluster, with what people do to it. Each verb raises what docs/http.md says, and returns the job."""

    def __init__(self, client: Client, job_id: int, existed: bool = False, fields: dict[str, Any] | None = None) -> None:
        super().__init__(job_id, existed, fields)
        self.client = client

    def refresh(self) -> Self:
        """Reads all fields anew."""
        self.fields = self.client.call(endpoints.job(self.id))
        return self

    def wait(self, timeout: float | None = None) -> Self:
        """Waits until the job has succeeded.

        Raises `JobFailed` once it has failed, is buried or was canceled, and `TimeoutError` after `timeout` seconds.
        """
        waiter = JobWaiter(self, timeout)
        if not waiter.ended(self.client.call(waiter.call(), waiter.left)):
            with current_loan.get()():
                while not waiter.ended(self.client.call(waiter.call(), waiter.left)):
                    pass
        if waiter.is_late:
            raise TimeoutError(waiter.timeout_message(self.why() if self.status == "blocked" else []))
        return self

    def cancel(self, *, kill: bool = False, after_op: bool = False, reason: str | None = None) -> Self:
        """Ends the job. One that runs needs `kill`, or `after_op` to let the op end that runs."""
        return self._do("cancel", kill=kill, after_op=after_op, reason=reason)

    def kick(self) -> Self:
        """Queues a buried, delayed, failed or canceled job again."""
        return self._do("kick")

    def rerun(self) -> Job:
        """Submits the job once more as a new one, even if it succeeded, and returns that."""
        return Job(self.client, self.client.call(endpoints.rerun(self.id)))

    def bury(self, reason: str | None = None) -> Self:
        """Puts a job that waits aside until it is kicked."""
        return self._do("bury", reason=reason)

    def set_priority(self, priority: Priority) -> Self:
        """Changes the priority of all that has not begun to run."""
        return self._do("priority", priority=priority)

    def archive(self) -> Self:
        """Takes an ended job out of the default listing."""
        return self._do("archive")

    def edit(self, **patch: Any) -> Self:
        """Changes fields of a job that nobody holds. `None` takes a value away."""
        return self._changed(self.client.call(endpoints.edit(self.id, patch)))

    def delete(self) -> None:
        """Deletes a job that nobody holds."""
        self.client.call(endpoints.delete(self.id))

    def log(self) -> Iterator[dict[str, Any]]:
        """The lines of its log."""
        after = 0
        while lines := self.client.call(endpoints.log(self.id, after)):
            yield from lines
            after = lines[-1]["serial"]

    def output(self) -> dict[str, Any]:
        """All that its command has written, as `stdout` and `stderr`, live while it runs."""
        fields = self.client.call(endpoints.output(self.id))
        for name in ("stdout", "stderr"):
            # Nodes of older versions have only these ends.
            with suppress(NotFound):
                if not is_complete(fields, name):
                    data = self.output_bytes(name, op=fields["op"], attempt=fields["attempt"])
                    fields[name] = data.decode(errors="replace")
        return fields

    def output_bytes(self, name: str = "stdout", *, op: int | None = None, attempt: int | None = None) -> bytes:
        """The same byte for byte, of `stdout` or `stderr`. With `op` and `attempt` that of an earlier attempt."""
        reader = OutputReader(self.id, name, None if attempt is None else (op or 0, attempt))
        data = bytearray()
        while True:
            chunk = self._fetch_chunk(reader)
            new = reader.consume(chunk)
            data += new
            if not new or reader.is_over(chunk):
                return bytes(data)

    def follow(self, name: str = "stdout") -> Iterator[str]:
        """The lines of `stdout` or `stderr` as they come, until the job has ended or is buried."""
        follower = OutputFollower(self.id, name, self.refresh().fields)
        while not follower.is_over:
            chunk = self._fetch_chunk(follower)
            yield from follower.lines(chunk, self.refresh().fields if follower.needs_fields(chunk) else None)
            if follower.pauses:
                time.sleep(POLL_INTERVAL_S)

    def _fetch_chunk(self, reader: OutputReader | OutputFollower) -> Chunk:
        try:
            return self.client.call(reader.call())
        except ApiError as error:
            return reader.on_error(error)

    def why(self) -> list[str]:
        """Why it is not running, or how it ended."""
        return self.client.call(endpoints.why(self.id))

    def _do(self, verb: str, **fields: object) -> Self:
        return self._changed(self.client.call(endpoints.job_action(self.id, verb, fields)))

    def _changed(self, fields: dict[str, Any]) -> Self:
        self.fields.update(fields)
        return self
