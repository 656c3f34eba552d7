"""Batches the `submit` calls of concurrent asyncio tasks."""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from .._endpoints import Submitted
from .._wire.request import Request
from .queue import Batch, Submission, SubmitQueue


class TaskBatcher:
    """The batcher of one event loop. Sends a lone call in the caller's task, and batches in a background task.

    No caller sends another caller's job, so canceling one caller doesn't affect the rest.
    """

    def __init__(self, send: Callable[[Request[Any], float], Awaitable[Any]]) -> None:
        self._send = send
        self._queue = SubmitQueue()
        self._is_sending = False
        #: The event loop holds only a weak reference to a task.
        self._background: asyncio.Future[None] | None = None

    async def submit(self, spec: Mapping[str, Any], timeout: float) -> Submitted:
        reply: asyncio.Future[Submitted] = asyncio.get_running_loop().create_future()
        self._queue.add(Submission(spec, timeout, reply))
        batch = None if self._is_sending else self._queue.next_batch()
        if batch is not None:
            self._is_sending = True
            try:
                await self._send_batch(batch)
            finally:
                self._continue_in_background()
        # Canceling the caller cancels the future, which withdraws a call that has not been sent.
        return await reply

    def _continue_in_background(self) -> None:
        if self._queue.is_empty:
            self._is_sending = False
            return
        # The task serves all callers, so it must not inherit one caller's context or be canceled with that caller's job.
        self._background = contextvars.Context().run(asyncio.ensure_future, self._drain())
        self._background.add_done_callback(self._on_drained)

    async def _drain(self) -> None:
        while (batch := self._queue.next_batch()) is not None:
            try:
                await self._send_batch(batch)
            except asyncio.CancelledError:
                batch.abort()
                raise

            if self._queue.has_concurrent_callers(batch):
                await asyncio.sleep(0)

    def _on_drained(self, task: asyncio.Future[None]) -> None:
        # Only a shutdown that cancels all tasks cancels this task, and a successor would outlive the loop.
        while task.cancelled() and (batch := self._queue.next_batch()) is not None:
            batch.abort()
        self._continue_in_background()

    async def _send_batch(self, batch: Batch) -> None:
        while True:
            try:
                return batch.complete(await self._send(batch.request, batch.timeout))
            except Exception as error:  # noqa: BLE001  The callers receive the error.
                if not self._queue.recover(batch, error):
                    return None
