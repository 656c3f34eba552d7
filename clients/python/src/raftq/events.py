"""The cluster's event stream, which resumes on another node without a gap when a connection fails."""

from __future__ import annotations

import json
import time
from collections import Counter
from collections.abc import Iterator
from typing import Any, NamedTuple

from ._transport.advice import with_advice
from ._transport.clock import now
from ._transport.cluster_guard import ClusterGuard, restriction
from ._transport.connection import Connection
from ._transport.credentials import Credentials
from ._transport.nodes import NodeSelector
from ._transport.retry import GATEWAY
from ._transport.tls import UntrustedCertificate
from ._wire.http11 import Response, ResponseParser, encode
from .errors import ApiError, BadAnswer, Gone, Unreachable

# Nodes send their position at least every 15 s, so a stream that is silent for longer is broken.
SILENCE_MAX_S = 45.0
PAUSE_S = 0.2
# How long a stream tries to reconnect before it fails.
RECONNECT_WINDOW_S = 60.0
MEDIA_TYPE = "text/event-stream"


class Event(NamedTuple):
    """A change in the cluster."""

    #: The position in the stream. `client.events(since=event.id)` resumes after this event.
    id: str
    #: The event type, such as `posted`, `started`, `finished` or `removed`.
    kind: str
    #: The payload, with fields such as `job` and `status`; see docs/reference/http-api.md.
    data: dict[str, Any]


class EventParser:
    """Parses events incrementally from the bytes of a response."""

    def __init__(self, since: str | None, credentials: Credentials, guard: ClusterGuard | None = None) -> None:
        self.since = since
        #: Whether the response body has ended. The node may keep the connection open after that.
        self.has_ended = False
        self._credentials = credentials
        self._guard = guard or ClusterGuard((), trusts_members=True)
        self._node = ""
        self._expected_cluster: str | None = None
        self._parser = ResponseParser()
        self._text = bytearray()

    @property
    def is_streaming(self) -> bool:
        """Whether a node has accepted the request."""
        head = self._parser.head
        return head is not None and head.status == 200 and head.headers.get("content-type", MEDIA_TYPE).startswith(MEDIA_TYPE)

    @property
    def members(self) -> str | None:
        head = self._parser.head
        return None if head is None else head.headers.get("raftq-members")

    def request(self, node: str) -> bytes:
        """Resets the parser, and returns the request that starts or resumes the stream at `node`."""
        self._parser = ResponseParser()
        self._text = bytearray()
        self.has_ended = False
        self._node = node
        self._expected_cluster = self._guard.expected_at(node)
        headers = self._credentials.headers + restriction(self._expected_cluster)
        path = f"/v1/events?from={self.since}" if self.since else "/v1/events"
        return encode("GET", path, node, headers, None)

    def feed(self, data: bytes) -> list[Event]:
        """Consumes received bytes and returns the completed events. Raises the error if the node rejected the request."""
        had_head = self._parser.head is not None
        response = self._parser.feed(data)
        head = self._parser.head
        if head is not None and not had_head and (problem := self._guard.check(head, self._node, self._expected_cluster)):
            raise ConnectionError(problem)

        self.has_ended = response is not None
        if not self.is_streaming:
            if response is not None:
                raise _rejection(response)
            return []

        self._text += self._parser.take_body() if response is None else response.body
        *blocks, rest = bytes(self._text).split(b"\n\n")
        self._text = bytearray(rest)
        return [event for event in map(self._event, blocks) if event]

    def error_at_eof(self) -> Exception:
        """Returns why the stream has ended. A rejection without a length is complete only now."""
        response = None if self.is_streaming else self._parser.feed_eof()
        return ConnectionError("the node closed the stream") if response is None else _rejection(response)

    def _event(self, block: bytes) -> Event | None:
        fields = dict(line.split(": ", 1) for line in block.decode().split("\n") if ": " in line)
        self.since = fields.get("id", self.since)
        if "data" not in fields:
            return None  # A comment, or a position without an event.
        return Event(self.since or "", fields["event"], json.loads(fields["data"]))


class StreamFailover:
    """Selects the next node for an event stream, and decides when to give up."""

    def __init__(self, nodes: NodeSelector) -> None:
        self._nodes = nodes
        self._silent_since = now()
        self._gone_errors = 0
        self._certificate_errors = 0
        self._foreign_responses: Counter[str] = Counter()
        self._tried: set[str] = set()
        self.node = nodes.current
        #: The IP address and port of the current connection.
        self.peer: tuple[Any, ...] | None = None

    def on_data(self, members: str | None = None) -> None:
        self._nodes.learn(members)
        self._tried.clear()
        self._silent_since = now()
        self._gone_errors = 0
        self._certificate_errors = 0
        self._foreign_responses.clear()

    def lost(self, error: Exception) -> None:
        """Switches to the next node after `error` broke the stream, or raises an error if reconnecting can't help."""
        self._nodes.addresses.demote(self.node, self.peer)
        self._tried.add(self.node)
        if isinstance(error, BadAnswer):
            self._foreign_responses[self.node] += 1
            if self._nodes.is_exhausted(self._foreign_responses, self._tried):
                raise error

        self.node = self._nodes.after(self.node)
        self.peer = None
        if isinstance(error, Gone):
            # A restarted node retains few events, but other nodes may retain more.
            self._gone_errors += 1
            if self._gone_errors >= len(self._nodes):
                raise error
        elif isinstance(error, ApiError):
            raise with_advice(error, self._nodes) from None
        elif now() - self._silent_since > RECONNECT_WINDOW_S:
            raise self._final_error(error) from None
        elif isinstance(error, UntrustedCertificate):
            # Retrying this node won't help, but another node may have a valid certificate.
            self._certificate_errors += 1
            if self._certificate_errors >= self._nodes.address_count:
                raise self._final_error(error) from None
        else:
            self._certificate_errors = 0

    def _final_error(self, error: Exception) -> Unreachable:
        return Unreachable(f"cannot stream events from any node ({self._nodes.named}): {error}")


class EventStream(Iterator[Event]):
    """An iterator over the events after a position. Another thread can call `close`."""

    def __init__(self, nodes: NodeSelector, since: str | None) -> None:
        self._parser = EventParser(since, nodes.credentials, nodes.guard)
        self._nodes = nodes
        self._failover = StreamFailover(nodes)
        self._connection: Connection | None = None
        self._waiting: list[Event] = []
        self.closed = False

    def __next__(self) -> Event:
        if not self._waiting:
            self._waiting = self.batch()[::-1]
        if not self._waiting:
            raise StopIteration
        return self._waiting.pop()

    def begin(self) -> None:
        """Connects immediately, so that the stream includes all events from now instead of from the first read."""
        while self._parser.since is None and not self.closed:
            self._waiting = self._next_read()[::-1]

    def batch(self) -> list[Event]:
        """Returns the next events that arrived together, or an empty list if the stream is closed."""
        events, self._waiting = self._waiting[::-1], []
        while not events and not self.closed:
            events = self._next_read()
        return events

    def close(self) -> None:
        """Closes the stream, even while another thread is waiting for an event."""
        self.closed = True
        self._drop()

    def _next_read(self) -> list[Event]:
        try:
            return self._read()
        except (OSError, ApiError, BadAnswer) as error:
            self._drop()
            if not self.closed:
                self._failover.lost(error)
                time.sleep(PAUSE_S)
            return []

    def _read(self) -> list[Event]:
        connection = self._connection
        if connection is None:
            connection = Connection(self._failover.node, self._nodes.security, SILENCE_MAX_S, self._nodes.addresses)
            self._connection = connection
            self._failover.peer = connection.peer
            if self.closed:
                connection.close()
            connection.send(self._parser.request(self._failover.node), SILENCE_MAX_S)

        data = b"" if self._parser.has_ended else connection.receive(SILENCE_MAX_S)
        if not data:
            raise self._parser.error_at_eof()

        events = self._parser.feed(data)
        if self._parser.is_streaming:
            self._failover.on_data(self._parser.members)
        return events

    def _drop(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()


def _rejection(response: Response) -> Exception:
    error = response.error
    if error is not None:
        return error
    if response.status in GATEWAY:
        return ConnectionError(f"a proxy returned status {response.status}")
    return BadAnswer(f"status {response.status} without a raftq error body; check the server address")
