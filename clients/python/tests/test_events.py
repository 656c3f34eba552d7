"""Event streams that the node terminates."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

import raftq
from raftq import aio

HEAD = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n"
BODIES = [b"id: 9.4294967295\n\n", b'id: 10.0\nevent: posted\ndata: {"job":1}\n\n']
# Shorter than the time after which the client abandons a silent connection.
ACCEPT_TIMEOUT_S = 30


class RestartingNode:
    """Sends one complete response body on each connection, and keeps the connections open."""

    def __init__(self, listener: socket.socket) -> None:
        self._listener = listener
        self.address = f"127.0.0.1:{listener.getsockname()[1]}"
        self.paths: list[str] = []

    def serve(self) -> None:
        with self._listener, ExitStack() as connections:
            for body in BODIES:
                connection = connections.enter_context(self._listener.accept()[0])
                self.paths.append(connection.recv(65536).decode().split()[1])
                connection.sendall(b"%s%x\r\n%s\r\n0\r\n\r\n" % (HEAD, len(body), body))


@pytest.fixture
def node() -> Iterator[RestartingNode]:
    listener = socket.create_server(("127.0.0.1", 0))
    listener.settimeout(ACCEPT_TIMEOUT_S)
    node = RestartingNode(listener)
    thread = threading.Thread(target=node.serve)
    thread.start()
    yield node
    thread.join()


def test_events_after_the_last_chunk_resume_from_the_last_position(node: RestartingNode) -> None:
    events = raftq.Client(node.address).events("1.0")
    assert next(events).id == "10.0"
    events.close()
    assert node.paths == ["/v1/events?from=1.0", "/v1/events?from=9.4294967295"]


def test_async_events_after_the_last_chunk_resume_from_the_last_position(node: RestartingNode) -> None:
    async def first_event() -> raftq.Event:
        return await aio.Client(node.address).events("1.0").__anext__()

    assert asyncio.run(first_event()).id == "10.0"
    assert node.paths == ["/v1/events?from=1.0", "/v1/events?from=9.4294967295"]
