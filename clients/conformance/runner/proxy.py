"""An HTTP/1.1 proxy that records every request, and lets a scenario drop, delay or replace requests and responses.

Each node has a separate listener. The proxy rewrites node addresses in responses, so redirects lead to those listeners.
It removes the list of members, which would lead a client past the addresses that a scenario has chosen.
"""

import http.client
import math
import select
import socket
import ssl
import threading
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, closing, suppress
from dataclasses import dataclass
from functools import partial
from io import BufferedReader

from local_cluster import HOST

from .messages import Json, Request, Response
from .polling import until

HOP_HEADERS = ("connection", "content-length", "transfer-encoding", "expect", "host")
MEMBERS_HEADER = "raftq-members"

Match = Callable[[Request], object]
#: Passes a request to the next rule or to the node. Returns `None` if there is no response.
Forward = Callable[[], Response | None]
#: Produces the response for the client. `None` closes the connection.
Action = Callable[[Request, Forward], Response | None]


@dataclass
class Rule:
    """Applies an action to the next `remaining` matching requests."""

    match: Match
    action: Action
    remaining: float
    hits: int = 0

    def remove(self) -> None:
        self.remaining = 0


class Gate:
    """Delays requests or responses until the scenario opens the gate."""

    def __init__(self) -> None:
        self._opened = threading.Event()
        self._reached = threading.Event()

    def __call__(self, _request: Request, forward: Forward) -> Response | None:
        self.pass_through()
        return forward()

    def pass_through(self) -> None:
        self._reached.set()
        self._opened.wait()

    def wait_for_request(self) -> None:
        until("a request to reach the gate", self._reached.is_set)

    def open(self) -> None:
        self._opened.set()


class Proxy:
    def __init__(
        self, nodes: Iterable[str], host: str = HOST, tls: ssl.SSLContext | None = None, *, name: str | None = None, port: int = 0
    ) -> None:
        """Listens on `host`. With a `name`, the proxy's addresses and redirects use that hostname."""
        #: The address of each node's listener, by the node's own address.
        self.addresses: dict[str, str] = {}
        #: If set, responses list the members, each with the address that this maps the node's own address to.
        self.member_addresses: dict[str, str] | None = None
        self._tls = tls

        self._lock = threading.Lock()
        self._requests: list[Request] = []
        self._rules: list[Rule] = []
        self._gates: list[Gate] = []
        self._listeners: list[socket.socket] = []
        self._connections: list[socket.socket] = []
        self._closed = False

        for node in nodes:
            listener = socket.create_server((host, port), backlog=1024)
            self._listeners.append(listener)
            self.addresses[node] = f"{name or host}:{listener.getsockname()[1]}"
            threading.Thread(target=self._accept, args=(listener, node), daemon=True).start()

    def requests(self, match: Match = bool) -> list[Request]:
        """The matching requests, in order of arrival."""
        with self._lock:
            return [request for request in self._requests if match(request)]

    def lease_calls(self, *verbs: str) -> list[Json]:
        """The lease calls with one of these verbs in all requests, including retries."""
        return [call for request in self.requests() for call in request.lease_calls(*verbs)]

    def intercept(self, match: Match, action: Action, times: float = math.inf) -> Rule:
        """Adds a rule. Earlier rules run first, and reach later rules by forwarding the request."""
        rule = Rule(match, action, times)
        with self._lock:
            self._rules.append(rule)
        return rule

    def respond(self, match: Match, response: Response, times: float = math.inf) -> Rule:
        """Responds in place of the node."""
        return self.intercept(match, lambda _request, _forward: response, times)

    def drop_requests(self, match: Match, times: float = math.inf) -> Rule:
        """Closes the connection without forwarding the request."""
        return self.intercept(match, lambda _request, _forward: None, times)

    def drop_response(self, match: Match, when: Callable[[Response], object] = bool) -> threading.Event:
        """Closes the connection once, after the cluster has applied a request. Sets the returned event at that point."""
        dropped = threading.Event()

        def drop(_request: Request, forward: Forward) -> Response | None:
            response = forward()
            if dropped.is_set() or response is None or response.status != 200 or not when(response):
                return response
            dropped.set()
            return None

        self.intercept(match, drop)
        return dropped

    def hold(self, match: Match) -> Gate:
        gate = Gate()
        self._gates.append(gate)
        self.intercept(match, gate)
        return gate

    def hold_responses(self, match: Match, when: Callable[[Response], object]) -> Gate:
        """Delays successful responses, after the cluster has applied their requests."""
        gate = Gate()

        def delay(_request: Request, forward: Forward) -> Response | None:
            response = forward()
            if response and response.status == 200 and when(response):
                gate.pass_through()
            return response

        self._gates.append(gate)
        self.intercept(match, delay)
        return gate

    def refuse_connections(self) -> None:
        _shut_down(self._listeners)

    def break_connections(self) -> None:
        _shut_down(list(self._connections))

    def close(self) -> None:
        with self._lock:
            self._closed = True
        _shut_down(self._listeners + self._connections)
        for gate in self._gates:
            gate.open()

    def _accept(self, listener: socket.socket, node: str) -> None:
        with listener, suppress(OSError):
            while True:
                client, _ = listener.accept()
                self._connections.append(client)
                threading.Thread(target=self._serve, args=(client, node), daemon=True).start()

    def _serve(self, client: socket.socket, node: str) -> None:
        with suppress(OSError, http.client.HTTPException), client:
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection = self._tls.wrap_socket(client, server_side=True) if self._tls else client
            with connection, connection.makefile("rb") as stream:
                while request := _read_request(stream, self.addresses[node]):
                    with self._lock:
                        self._requests.append(request)

                    request.response = self._apply_rules(0, request, partial(self._call_node, node, request, connection))
                    request.is_open = False
                    if request.response is None:
                        return
                    connection.sendall(_encode(request.response))

    def _apply_rules(self, first: int, request: Request, call_node: Forward) -> Response | None:
        with self._lock:
            if self._closed:
                return None
            candidates = enumerate(self._rules[first:], first)
            match = next(((index, rule) for index, rule in candidates if rule.remaining and rule.match(request)), None)
            if match:
                index, rule = match
                rule.remaining -= 1
                rule.hits += 1

        if not match:
            return call_node()
        return rule.action(request, partial(self._apply_rules, index + 1, request, call_node))

    def _connect(self, node: str) -> AbstractContextManager[http.client.HTTPConnection]:
        return closing(http.client.HTTPConnection(node))

    def _call_node(self, node: str, request: Request, client: socket.socket) -> Response | None:
        headers = {name: value for name, value in request.headers.items() if name not in HOP_HEADERS}
        with suppress(OSError, http.client.HTTPException), self._connect(node) as upstream:
            upstream.request(request.method, request.target, request.body or None, headers)

            # A disconnect must reach the node, because that is how a client cancels a long poll.
            readable, _, _ = select.select([upstream.sock, client], [], [])
            # A TLS socket can't peek, so this looks at the underlying socket.
            if client in readable and not socket.socket.recv(client, 1, socket.MSG_PEEK):
                raise ConnectionAbortedError

            response = upstream.getresponse()
            end_to_end = [(name.lower(), value) for name, value in response.getheaders() if name.lower() not in HOP_HEADERS]
            headers = {name: self._rewrite(value.encode()).decode() for name, value in end_to_end if name != MEMBERS_HEADER}
            if self.member_addresses and (members := response.getheader(MEMBERS_HEADER)):
                headers[MEMBERS_HEADER] = ",".join(self.member_addresses[member] for member in members.split(","))
            return Response(response.status, self._rewrite(response.read()), headers)
        return None

    def _rewrite(self, data: bytes) -> bytes:
        for node, listener in self.addresses.items():
            data = data.replace(node.encode(), listener.encode())
        return data


def _shut_down(sockets: Iterable[socket.socket]) -> None:
    for open_socket in sockets:
        # Unlike `close`, this wakes the thread that is blocked on the socket.
        with suppress(OSError):
            open_socket.shutdown(socket.SHUT_RDWR)


def _read_request(stream: BufferedReader, address: str) -> Request | None:
    """Returns `None` if the client disconnected before sending a complete request."""
    words = stream.readline().decode("latin-1").split()
    if len(words) != 3:
        return None
    headers = {name.lower(): value for name, value in http.client.parse_headers(stream).items()}
    if headers.get("transfer-encoding") == "chunked":
        body = b"".join(iter(partial(_read_chunk, stream), b""))
    else:
        body = _read_exactly(stream, int(headers.get("content-length", "0")))
    return Request(address, words[0], words[1], headers, body)


def _read_chunk(stream: BufferedReader) -> bytes:
    size = int(stream.readline().strip() or b"0", 16)
    return _read_exactly(stream, size + 2)[:size]


def _read_exactly(stream: BufferedReader, size: int) -> bytes:
    data = stream.read(size)
    if len(data) < size:
        raise http.client.IncompleteRead(data)
    return data


def _encode(response: Response) -> bytes:
    headers = "".join(f"{name}: {value}\r\n" for name, value in response.headers.items())
    status = f"HTTP/1.1 {response.status} {http.client.responses[response.status]}\r\n"
    return f"{status}{headers}content-length: {len(response.body)}\r\n\r\n".encode("latin-1") + response.body
