"""The stream of what happens in the cluster. It goes on at another node where it was broken off, without a gap."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from typing import Any, NamedTuple

from ._transport.clock import now
from ._transport.connection import Connection
from ._transport.credentials import Credentials
from ._transport.http11 import ResponseHead, chunks, encode, read_head
from ._transport.nodes import NodeSelector
from ._transport.tls import UntrustedCertificate
from .errors import ApiError, BadAnswer, Gone, Unreachable

# Nodes send their position at least every 15 s, so a stream that is silent for longer is broken.
SILENCE_MAX_S = 45.0
PAUSE_S = 0.2
# How long a stream looks for a node before it fails.
RECONNECT_WINDOW_S = 60.0


class Event(NamedTuple):
    """Something that happened."""

    #: The position in the stream. `client.events(since=event.id)` goes on behind it.
    id: str
    #: `posted`, `started`, `finished`, `removed`, ...
    kind: str
    #: `job`, `status` and more, as docs/http.md says.
    data: dict[str, Any]


class EventParser:
    """Makes events from the bytes of a stream, wherever they are cut."""

    def __init__(self, since: str | None, credentials: Credentials) -> None:
        self.since = since
        #: Whether the response body has ended. The node may keep the connection open after that.
        self.has_ended = False
        self._headers = credentials.headers
        self._head: ResponseHead | None = None
        self._raw = bytearray()
        self._text = bytearray()

    def request(self, node: str) -> bytes:
        """The request that begins the stream, or goes on with it, at `node`."""
        self._head, self._raw, self._text = None, bytearray(), bytearray()
        self.has_ended = False
        return encode("GET", f"/v1/events?from={self.since}" if self.since else "/v1/events", node, self._headers, None)

    def feed(self, data: bytes) -> list[Event]:
        """The events that are whole by now. Raises the refusal, if the node does not give any."""
        self._raw += data
        if self._head is None:
            self._head = read_head(self._raw)
            if self._head is None:
                return []
        if self._head.status != 200:
            return self._raise_error(self._head)
        for chunk in chunks(self._raw):
            self._text += chunk
            self.has_ended |= not chunk
        *blocks, rest = bytes(self._text).split(b"\n\n")
        self._text = bytearray(rest)
        return [event for event in map(self._event, blocks) if event]

    def _event(self, block: bytes) -> Event | None:
        fields = dict(line.split(": ", 1) for line in block.decode().split("\n") if ": " in line)
        self.since = fields.get("id", self.since)
        if "data" not in fields:
            return None  # A comment, or a position without an event.
        return Event(self.since or "", fields["event"], json.loads(fields["data"]))

    def _raise_error(self, head: ResponseHead) -> list[Event]:
        if len(self._raw) < head.length:
            return []
        try:
            raise ApiError.of(json.loads(bytes(self._raw))["error"])
        except (ValueError, LookupError):
            raise BadAnswer(f"status {head.status} without an error that raftq would give") from None


class StreamFailover:
    """Which node to ask next for the events, and when to give up."""

    def __init__(self, nodes: NodeSelector) -> None:
        self._nodes = nodes
        self._silent_since = now()
        self._gone = 0
        self._untrusted = 0
        self.node = nodes.current

    def on_data(self) -> None:
        self._silent_since, self._gone, self._untrusted = now(), 0, 0

    def lost(self, error: Exception) -> None:
        """`error` has ended the stream. The next node goes on with it."""
        self.node = self._nodes.after(self.node)
        if isinstance(error, Gone):
            # A node that was started again keeps few events. The others may have more.
            self._gone += 1
            if self._gone >= len(self._nodes):
                raise error
        elif isinstance(error, ApiError):
            raise error
        elif now() - self._silent_since > RECONNECT_WINDOW_S:
            raise self._final_error(error) from None
        elif isinstance(error, UntrustedCertificate):
            # This does not pass by itself, but another node may have a better certificate.
            self._untrusted += 1
            if self._untrusted >= len(self._nodes):
                raise self._final_error(error) from None
        else:
            self._untrusted = 0

    def _final_error(self, error: Exception) -> Unreachable:
        return Unreachable(f"no node gives events ({self._nodes.named}): {error}")


class EventStream(Iterator[Event]):
    """All events from a position on. `close` may come from another thread."""

    def __init__(self, nodes: NodeSelector, since: str | None) -> None:
        self._parser = EventParser(since, nodes.credentials)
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
        """Connects, so that what happens from now on is in the stream. Otherwise that begins with the first look."""
        while self._parser.since is None and not self.closed:
            self._waiting = self._next_read()[::-1]

    def batch(self) -> list[Event]:
        """The next events, as they came together. None once the stream is closed."""
        events, self._waiting = self._waiting[::-1], []
        while not events and not self.closed:
            events = self._next_read()
        return events

    def close(self) -> None:
        """Ends the stream, also while another thread waits for an event."""
        self.closed = True
        self._drop()

    def _next_read(self) -> list[Event]:
        try:
            return self._read()
        except (OSError, ApiError) as error:
            self._drop()
            if not self.closed:
                self._failover.lost(error)
                time.sleep(PAUSE_S)
            return []

    def _read(self) -> list[Event]:
        connection = self._connection
        if connection is None:
            connection = self._connection = Connection(self._failover.node, self._nodes.security, SILENCE_MAX_S)
            if self.closed:
                connection.close()
            connection.send(self._parser.request(self._failover.node), SILENCE_MAX_S)
        data = b"" if self._parser.has_ended else connection.receive(SILENCE_MAX_S)
        if not data:
            raise ConnectionError("the node ended the stream")
        events = self._parser.feed(data)
        self._failover.on_data()
        return events

    def _drop(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()
