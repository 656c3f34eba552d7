"""A blocking connection that sends one request at a time and follows the leader."""

from __future__ import annotations

import socket
import ssl
import threading
from contextlib import suppress
from typing import Any, TypeVar

from .._wire.http11 import Response, ResponseParser
from .._wire.request import Request
from ..errors import BadAnswer
from .clock import now
from .connection import Connection
from .nodes import NodeSelector
from .retry import ForeignResponse, IdempotencyKeys, RetryState, SlowNode, TransportFailure, connect_failure

T = TypeVar("T")


class SessionClosed(Exception):
    """Another thread closed the session while a request was in flight."""


class Session:
    """A session for one thread at a time. Only `close` can be called from another thread."""

    def __init__(self, nodes: NodeSelector, user: str | None) -> None:
        self._nodes = nodes
        self._user = user
        self._keys = IdempotencyKeys()
        self._connection: Connection | None = None
        self._node = ""
        self._peer: tuple[Any, ...] | None = None
        self._closed = threading.Event()

    def call(self, call: Request[T], timeout: float) -> T:
        """Sends `call`, following redirects and retrying with the same idempotency key until the timeout expires."""
        retry = RetryState(call, self._nodes, self._keys, self._user, timeout)
        while True:
            data, seconds = retry.request()
            try:
                response = self._exchange(retry.node, data, seconds)
                pause = retry.on_response(response)
            except TransportFailure as failure:
                if self._closed.is_set():
                    raise SessionClosed from None
                self._abandon(failure)
                pause = retry.on_failure(failure)

            if pause is None:
                return retry.result()
            if pause and self._closed.wait(pause):
                raise SessionClosed

    def look_up_nodes(self) -> None:
        """Resolves the names of all nodes in the background, so that a failover has addresses to fall back to."""
        self._nodes.look_up_all()

    def close(self) -> None:
        """Aborts the request in flight, and makes all later requests fail."""
        self._closed.set()
        self._drop()

    @property
    def is_closed(self) -> bool:
        return self._closed.is_set()

    @property
    def has_reached_node(self) -> bool:
        """Whether a node has ever responded to this session's client."""
        return self._nodes.reached

    def pause(self, seconds: float) -> None:
        """Sleeps for `seconds`, or until the session is closed."""
        self._closed.wait(seconds)

    def _exchange(self, node: str, data: bytes, seconds: float) -> Response:
        deadline = now() + seconds
        if self._connection is None or self._node != node:
            return self._round_trip(self._connect(node, seconds), data, deadline, idle=False)
        return self._round_trip(self._connection, data, deadline, idle=True)

    def _connect(self, node: str, seconds: float) -> Connection:
        self._drop()
        self._connection = self._peer = None
        try:
            connection = Connection(node, self._nodes.security, seconds, self._nodes.addresses)
        except OSError as error:
            raise connect_failure(node, error) from None

        self._connection = connection
        self._node = node
        self._peer = connection.peer
        # Another thread can close the session while this one is connecting.
        if self._closed.is_set():
            connection.close()
        return connection

    def _round_trip(self, connection: Connection, data: bytes, deadline: float, *, idle: bool) -> Response:
        parser = ResponseParser(data)
        is_reusable = False
        cause = "the node closed the connection"

        try:
            # A proxy can reject a large request and close the connection before it has read the body.
            with suppress(ConnectionError, ssl.SSLEOFError):
                connection.send(data, deadline - now())
            while part := connection.receive(deadline - now()):
                response = parser.feed(part)
                if response is not None:
                    is_reusable = not response.closes
                    return response
            if (response := parser.feed_eof()) is not None:
                return response
        except socket.timeout:
            raise SlowNode(self._node, sent=True) from None
        except OSError as error:
            cause = str(error)
        except BadAnswer as error:
            raise ForeignResponse(f"{self._node}: {error}") from None
        finally:
            # An aborted request leaves an unread response on the connection, so the connection can't be reused.
            if not is_reusable:
                connection.close()
                self._connection = None

        raise TransportFailure(f"{self._node}: {cause}", sent=True, idle=idle and not parser.began)

    def _abandon(self, failure: TransportFailure) -> None:
        """Makes the next attempt use a new connection, to another address of the node if this address is at fault."""
        self._drop()
        self._connection = None
        if not failure.idle:
            self._nodes.addresses.demote(self._node, self._peer)

    def _drop(self) -> None:
        connection = self._connection
        if connection is not None:
            connection.close()
