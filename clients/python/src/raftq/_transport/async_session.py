"""The asyncio form of a session."""

from __future__ import annotations

import asyncio
from typing import Any, TypeVar

from .._wire.http11 import Response, ResponseParser
from .._wire.request import Request
from ..errors import BadAnswer
from .async_connection import Streams, connect
from .clock import now
from .connection import CHUNK_SIZE
from .nodes import NodeSelector
from .retry import ForeignResponse, IdempotencyKeys, RetryState, SlowNode, TransportFailure, connect_failure

T = TypeVar("T")


class AsyncSession:
    """An asyncio connection that sends one request at a time and follows the leader."""

    def __init__(self, nodes: NodeSelector, user: str | None) -> None:
        self._nodes = nodes
        self._user = user
        self._keys = IdempotencyKeys()
        self._node = ""
        self._peer: tuple[Any, ...] | None = None
        self._streams: Streams | None = None

    async def call(self, call: Request[T], timeout: float) -> T:
        retry = RetryState(call, self._nodes, self._keys, self._user, timeout)
        while True:
            data, seconds = retry.request()
            try:
                response = await self._exchange(retry.node, data, seconds)
                pause = retry.on_response(response)
            except TransportFailure as failure:
                self.close()
                if not failure.idle:
                    self._nodes.addresses.demote(self._node, self._peer)
                pause = retry.on_failure(failure)
            if pause is None:
                return retry.result()
            await asyncio.sleep(pause)

    async def _exchange(self, node: str, data: bytes, seconds: float) -> Response:
        deadline = now() + seconds
        idle = self._streams is not None and self._node == node
        if not idle:
            self.close()
            self._peer = None
            try:
                self._streams = await connect(self._nodes, node, seconds)
            except OSError as error:
                raise connect_failure(node, error) from None
            self._node, self._peer = node, self._streams[1].get_extra_info("peername")

        parser = ResponseParser(data)
        response = None
        cause = "the node closed the connection"
        try:
            response = await asyncio.wait_for(self._round_trip(parser, data), max(deadline - now(), 0.001))
        except asyncio.TimeoutError:
            raise SlowNode(node, sent=True) from None
        except OSError as error:
            cause = str(error)
        except BadAnswer as error:
            raise ForeignResponse(f"{node}: {error}") from None
        finally:
            # An aborted request leaves an unread response on the connection, so the connection can't be reused.
            if response is None or response.closes:
                self.close()
        if response is None:
            raise TransportFailure(f"{node}: {cause}", sent=True, idle=idle and not parser.began)
        return response

    async def _round_trip(self, reader: ResponseParser, data: bytes) -> Response | None:
        if self._streams is None:
            return None
        source, target = self._streams
        target.write(data)
        while part := await source.read(CHUNK_SIZE):
            response = reader.feed(part)
            if response is not None:
                return response
        return reader.feed_eof()

    def close(self) -> None:
        if self._streams is not None:
            # Abort, because a dead node would never acknowledge a graceful TLS shutdown.
            self._streams[1].transport.abort()
            self._streams = None
