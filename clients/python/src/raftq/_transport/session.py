"""A connection that carries one call at a time, to whichever node leads."""

from __future__ import annotations

import socket
import threading
from typing import TypeVar

from .clock import now
from .connection import Connection
from .http11 import Answer, Reader
from .nodes import Nodes
from .request import Call
from .retry import Attempts, Broken, Keys

T = TypeVar("T")


class Closed(Exception):
    """Another thread has closed the line while a call was under way."""


class Line:
    """For one thread at a time. Only `close` may come from another one."""

    def __init__(self, nodes: Nodes, user: str | None) -> None:
        self._nodes = nodes
        self._user = user
        self._keys = Keys()
        self._connection: Connection | None = None
        self._node = ""
        self._closed = threading.Event()

    def call(self, call: Call[T], timeout: float) -> T:
        """Sends `call`, follows the leader, and repeats it under one key until there is an answer or the time is up."""
        attempts = Attempts(call, self._nodes, self._keys, self._user, timeout)
        while True:
            data, seconds = attempts.request()
            try:
                answer = self._exchange(attempts.node, data, seconds)
                pause = attempts.answered(answer)
            except Broken as broken:
                if self._closed.is_set():
                    raise Closed from None
                pause = attempts.broke(broken)
            if pause is None:
                return attempts.result(answer)
            if pause and self._closed.wait(pause):
                raise Closed

    def close(self) -> None:
        """Ends the call that is under way, if there is one, and all later ones."""
        self._closed.set()
        self._drop()

    @property
    def is_closed(self) -> bool:
        return self._closed.is_set()

    def pause(self, seconds: float) -> None:
        """Sleeps until the time is up or the line is closed."""
        self._closed.wait(seconds)

    def _exchange(self, node: str, data: bytes, seconds: float) -> Answer:
        deadline = now() + seconds
        if self._connection is None or self._node != node:
            return self._ask(self._connect(node, seconds), data, deadline, idle=False)
        return self._ask(self._connection, data, deadline, idle=True)

    def _connect(self, node: str, seconds: float) -> Connection:
        self._drop()
        self._connection = None
        try:
            opened = Connection(node, self._nodes.security, seconds)
        except OSError as error:
            raise Broken(f"{node}: {error}", sent=False) from None
        self._connection, self._node = opened, node
        if self._closed.is_set():
            opened.close()
        return opened

    def _ask(self, connection: Connection, data: bytes, deadline: float, *, idle: bool) -> Answer:
        reader, keep, cause = Reader(), False, "it closed the connection"
        try:
            connection.send(data, deadline - now())
            while part := connection.receive(deadline - now()):
                answer = reader.feed(part)
                if answer is not None:
                    keep = not answer.closes
                    return answer
        except socket.timeout:
            cause, idle = "it does not answer", False
        except OSError as error:
            cause = str(error)
        finally:
            # A call that was broken off leaves an answer behind that belongs to nobody.
            if not keep:
                connection.close()
                self._connection = None
        raise Broken(f"{self._node}: {cause}", sent=True, idle=idle and not reader.began)

    def _drop(self) -> None:
        connection = self._connection
        if connection is not None:
            connection.close()
