"""Keeps the submissions of different running jobs apart, because a request can name only one job as its sender."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Generic, TypeVar
from weakref import WeakValueDictionary

from .._running_job import parent_header
from .._wire.request import Request

B = TypeVar("B")
Send = Callable[[Request[Any], float], Any]


class Batchers(Generic[B]):
    """One batcher for the calls outside jobs, and one for each running job while it has calls in progress."""

    def __init__(self, create: Callable[[Send], B], send: Send) -> None:
        self._create = create
        self._send = send
        self._outside_jobs = create(send)
        self._of_jobs: WeakValueDictionary[str, B] = WeakValueDictionary()

    def current(self) -> B:
        header = parent_header()
        if not header:
            return self._outside_jobs

        # Two threads can each create a batcher, which costs only a request.
        batcher = self._of_jobs.get(header)
        if batcher is None:
            batcher = self._of_jobs[header] = self._create(partial(self._send_for_job, header))
        return batcher

    def _send_for_job(self, header: str, request: Request[Any], timeout: float) -> Any:
        return self._send(request._replace(headers=header), timeout)
