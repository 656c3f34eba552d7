"""The blocking client's handle to a job."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

from . import _endpoints as endpoints
from ._output import POLL_INTERVAL_S, Chunk, OutputFollower, OutputReader, is_complete
from ._stream import StreamEvent, StreamReader
from .errors import ApiError, Error
from .job import JobFields
from .spec import Priority

if TYPE_CHECKING:
    from typing_extensions import Self

    from .client import Client


class Job(JobFields):
    """A handle to a job. A property fetches the job if the handle lacks its data, and a change returns the handle."""

    def _field(self, name: str) -> Any:
        if self.client.inline_mode is not None and name == "title":
            self.client.inline_mode.reject("read the title of a job")
        return super()._field(name)

    def _fetch_missing(self) -> bool:
        job_id = self._fields.get("id", self.id)  # The fields can be those of a continuation.
        self.with_all_fields({**self._fields, **self.client.call(endpoints.job(job_id))})
        return True

    def _rebuild(self, op: Mapping[str, Any], data: Any, *, is_typed: bool) -> Any:
        return self.client.functions.rebuild_result(op, data, is_typed=is_typed)

    def send_signal(self, name: str, value: Any = None, *, key: str | None = None) -> Self:
        """Sends a JSON value to a `wait_for` step, at most once per `key`. Returns the recipient: this job or its successor."""
        response = self.client.call(endpoints.send_signal(self.id, name, self.client.functions.plain(value), key))
        recipient = self if response["job"]["id"] == self.id else type(self)(self.client, response["job"]["id"])
        return recipient.with_signal(response)

    # Generated from the async methods by scripts/dev/generate-python. Do not edit.
    # fmt: off

    def __init__(self, client: Client, job_id: int, existed: bool = False, fields: dict[str, Any] | None = None) -> None:
        super().__init__(job_id, existed, fields)
        self.client = client

    def refresh(self) -> Self:
        """Reloads all fields."""
        return self.with_all_fields(self.client.call(endpoints.job(self.id)))

    def wait(self, timeout: float | None = None) -> Self:
        """Waits for the job to succeed. If it continues as a new job, this handle receives the fields of the last job.

        Raises `JobFailed` if the job fails, is canceled or is on hold, or is stuck behind such a job, and `TimeoutError`
        after `timeout` seconds.
        """
        self.client._wait_for_jobs([self], timeout)  # noqa: SLF001
        return self

    def cancel(self, *, kill: bool = False, after_op: bool = False, reason: str | None = None, force: bool = False) -> Self:
        """Cancels the job. A running job requires `kill` or `after_op`. `force` also discards a workflow's undos."""
        return self._do("cancel", kill=kill, after_op=after_op, reason=reason, **({"force": True} if force else {}))

    def retry(self, *, from_step: str | None = None, accept_code: bool = False) -> Self:
        """Runs a failed or canceled job again, or starts a retrying or scheduled job now. A job on hold raises `Conflict`.

        A workflow repeats `from_step` and all later steps. With `accept_code`, a diverged workflow continues with the new code.
        """
        return self._changed(self.client.call(endpoints.retry(self.id, from_step, accept_code)))

    def rerun(self) -> Job:
        """Submits a copy of the job, even if the job succeeded, and returns the copy."""
        return Job(self.client, self.client.call(endpoints.rerun(self.id)))

    def hold(self, reason: str | None = None) -> Self:
        """Keeps the job from starting until `unhold`."""
        return self._do("hold", reason=reason)

    def unhold(self) -> Self:
        """Lifts the job's hold. A failed job raises `Conflict`."""
        return self._do("unhold")

    def set_priority(self, priority: Priority) -> Self:
        """Changes the priority of the ops that have not started."""
        return self._do("priority", priority=priority)

    def archive(self) -> Self:
        """Hides a finished job from default listings."""
        return self._do("archive")

    def edit(self, **patch: Any) -> Self:
        """Changes fields of an unclaimed job. `None` clears a field."""
        return self._changed(self.client.call(endpoints.edit(self.id, patch)))

    def delete(self, *, force: bool = False) -> None:
        """Deletes an unclaimed job. A workflow with pending undos requires `force`, which discards them."""
        self.client.call(endpoints.delete(self.id, force))

    def log(self) -> Iterator[dict[str, Any]]:
        """Yields the entries of the job's log."""
        after = 0
        while lines := self.client.call(endpoints.log(self.id, after)):
            yield from lines
            after = lines[-1]["serial"]

    def stream(
        self, *, after: int | None = None, follow: bool = True, timeout: float | None = None
    ) -> Iterator[StreamEvent]:
        """Yields what the job and its successors emit until they end, or without `follow`, what they have emitted so far."""
        reader = StreamReader(self.id, after, follow=follow, timeout=timeout)
        while not reader.is_done:
            try:
                events = reader.consume(self.client.call(reader.next_request(), reader.request_timeout))
            except Error as error:
                time.sleep(reader.delay_after(error, has_reached_node=self.client._nodes.reached))  # noqa: SLF001
            else:
                yield from events

    def output(self, *, partial: bool = False) -> dict[str, Any]:
        """Returns the command's output so far, in the fields `stdout` and `stderr`.

        Raises `OutputIncomplete` if a stream has a gap. With `partial`, a marker line takes the place of the gap.
        """
        fields = self.client.call(endpoints.output(self.id))
        for name in ("stdout", "stderr"):
            if not is_complete(fields, name):
                # An interrupted run has no number.
                data = self.output_bytes(name, op=fields["op"], attempt=fields["attempt"] or None, partial=partial)
                fields[name] = data.decode(errors="replace")
        return fields

    def output_bytes(
        self, name: str = "stdout", *, op: int | None = None, attempt: int | None = None, partial: bool = False
    ) -> bytes:
        """Like `output`, but returns `stdout` or `stderr` as bytes. Use `op` and `attempt` to select an earlier attempt."""
        reader = OutputReader(self.id, name, None if attempt is None else (op or 0, attempt), partial=partial)
        data = bytearray()
        while True:
            chunk = self._fetch_chunk(reader)
            new = reader.consume(chunk)
            data += new
            if not new or reader.is_over(chunk):
                return bytes(data)

    def follow(self, name: str = "stdout", *, partial: bool = False) -> Iterator[str]:
        """Like `output`, but yields the lines of one stream as they are written, until the job finishes, fails or is on hold."""
        follower = OutputFollower(self.id, name, self.refresh().fields, partial=partial)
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
        """Explains why the job is not running, or how it finished."""
        return self.client.call(endpoints.why(self.id))

    def explain(self) -> list[str]:
        """Like `why`, but also describes the last failure and what to do. The wording can change between releases."""
        return self.client.call(endpoints.explain(self.id))

    def root_causes(self) -> list[dict[str, Any]]:
        """Follows the dependencies to the jobs that block this job, each with `id`, `status`, `suspended` and `wait_reasons`."""
        return self.client.call(endpoints.root_causes(self.id))

    def _do(self, verb: str, **fields: object) -> Self:
        return self._changed(self.client.call(endpoints.job_action(self.id, verb, fields)))

    # fmt: on
    # End of the generated methods.
