"""Delivers the requests of the blocking client: to a cluster, or to the inline mode of a test."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Protocol, TypeVar

from ._transport.nodes import NodeSelector
from ._transport.session import Session
from ._wire.request import Request

T = TypeVar("T")

#: Sends the jobs that the caller has submitted, but that an integration is still collecting. A later request must see them.
flush_deferred_jobs: ContextVar[Callable[[], None]] = ContextVar("flush_deferred_jobs", default=lambda: None)


class Responder(Protocol):
    """Responds to requests in place of a cluster."""

    def respond(self, call: Request[T]) -> T: ...


class BaseClient:
    """The base class of `Client` that owns its connections. Each concurrent call uses a separate session."""

    def __init__(self, nodes: NodeSelector, user: str | None, timeout: float) -> None:
        self.timeout = timeout
        self._nodes = nodes
        self._user = user
        self._idle: deque[Session] = deque()
        self._process = os.getpid()
        #: Replaces the cluster inside a `testing` block.
        self.inline_mode: Responder | None = None

    def call(self, call: Request[T], timeout: float | None = None) -> T:
        """Sends a prebuilt request."""
        if self.inline_mode is not None:
            return self.inline_mode.respond(call)

        flush_deferred_jobs.get()()
        self._reset_after_fork()
        idle = self._idle  # `_using_nodes` can replace the attribute during the call.
        try:
            session = idle.pop()
        except IndexError:
            session = self.session()

        try:
            return session.call(call, self.timeout if timeout is None else timeout)
        finally:
            idle.append(session)

    def session(self) -> Session:
        """Creates a session for a dedicated thread."""
        return Session(self._nodes, self._user)

    @property
    def _is_remote(self) -> bool:
        """Whether calls cross a network. Only then can other threads merge requests or poll on the caller's behalf."""
        return self.inline_mode is None

    def _reset_after_fork(self) -> None:
        if self._process != os.getpid():
            self._forget_parent()
            self._process = os.getpid()

    def _forget_parent(self) -> None:
        """Discards the connections and idempotency keys that belong to the parent process."""
        self._idle = deque()

    def _close_idle(self) -> None:
        while self._idle:
            self._idle.pop().close()

    @contextmanager
    def _using_inline_mode(self, mode: Responder | None) -> Iterator[None]:
        before = self.inline_mode
        self.inline_mode = mode
        try:
            yield
        finally:
            self.inline_mode = before

    @contextmanager
    def _using_nodes(self, nodes: NodeSelector) -> Iterator[None]:
        nodes_before = self._nodes
        idle_before = self._idle
        self._nodes = nodes
        self._idle = deque()

        try:
            with self._using_inline_mode(None):
                yield
        finally:
            self._close_idle()
            self._nodes = nodes_before
            self._idle = idle_before
