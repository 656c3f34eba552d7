"""The unreliable networks between clients and nodes, and among the nodes."""

import http.client
import random
import select
import socket
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from joined_cluster import JoinedCluster
from local_cluster import HOST

from runner.messages import Request, Response
from runner.proxy import Forward, Proxy

from ..situations import Coverage, Situation

#: Longer than a client's first try, so that some requests arrive after their retries.
DELAY_MAX_S = 2.0
REQUESTS_KEPT = 50_000


class ClientNetwork(Proxy):
    """The fault proxy with TLS on both sides. It delays or drops the share `loss` of all messages."""

    def __init__(self, cluster: JoinedCluster, seed: int, coverage: Coverage) -> None:
        certificates = cluster.directory / "node1/data/pki"
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certificates / "api.pem", certificates / "api.key")
        super().__init__(cluster.addresses.values(), tls=tls)

        self.loss = 0.0
        self._random = random.Random(seed)
        self._node_tls = ssl.create_default_context(cafile=cluster.ca)
        self._thread_state = threading.local()
        self.member_addresses = self.addresses
        self.faults = self.intercept(lambda _request: self._random.random() < self.loss, self._disturb)

        self._coverage = coverage
        #: The idempotency keys of applied writes whose retries will meet a redirect, as they do after a failover.
        self._keys_to_redirect: set[str | None] = set()
        self.intercept(lambda request: request.key in self._keys_to_redirect, self._redirect)
        self.intercept(bool, _hide_full_disk)

    def forget_old_requests(self) -> None:
        with self._lock:
            del self._requests[:-REQUESTS_KEPT]

    def _disturb(self, request: Request, forward: Forward) -> Response | None:
        fault = self._random.choice(["drop request", "delay request", "drop response", "delay response"])
        if fault == "drop request":
            return None
        if fault == "delay request":
            time.sleep(self._random.uniform(0, DELAY_MAX_S))

        response = forward()
        if fault == "delay response":
            time.sleep(self._random.uniform(0, DELAY_MAX_S))
        if fault != "drop response":
            return response

        is_applied_write = request.key and response and response.status == http.HTTPStatus.OK
        if is_applied_write and self._random.choice([True, False]):
            self._keys_to_redirect.add(request.key)
        return None

    def _redirect(self, request: Request, _forward: Forward) -> Response:
        self._keys_to_redirect.discard(request.key)
        self._coverage.reach(Situation.REDIRECTED_RETRY)

        address = self._random.choice([address for address in self.addresses.values() if address != request.address])
        response = Response.redirect(address, request.target)
        response.headers["location"] = f"https://{address}{request.target}"
        return response

    def _serve(self, client: socket.socket, node: str) -> None:
        # Each client connection keeps one connection to its node, because handshakes would dominate the CPU time.
        self._thread_state.upstream = http.client.HTTPSConnection(node, context=self._node_tls)
        try:
            super()._serve(client, node)
        finally:
            self._thread_state.upstream.close()

    @contextmanager
    def _connect(self, node: str) -> Iterator[http.client.HTTPConnection]:
        upstream = self._thread_state.upstream
        if upstream.sock is None:
            # This consumes the session tickets, which the proxy would mistake for the start of a response.
            upstream.request("GET", "/healthz")
            upstream.getresponse().read()
        yield upstream


class PeerNetwork:
    """Relays the connections among the nodes, which must start afterward. Holds back all bytes of the node `isolated`."""

    def __init__(self, cluster: JoinedCluster) -> None:
        self.isolated: int | None = None
        self._cluster = cluster
        self._listeners = []
        for node in cluster.addresses:
            listener = socket.create_server((HOST, cluster.move_peer_listener(node).advertised_peer))
            self._listeners.append(listener)
            threading.Thread(target=self._accept, args=(listener, node), daemon=True).start()

    def close(self) -> None:
        self.isolated = None
        for listener in self._listeners:
            listener.shutdown(socket.SHUT_RDWR)

    def _accept(self, listener: socket.socket, node: int) -> None:
        with listener, suppress(OSError):
            while True:
                threading.Thread(target=self._relay, args=(listener.accept()[0], node), daemon=True).start()

    def _relay(self, connection: socket.socket, node: int) -> None:
        with suppress(OSError), self._tls(node, ssl.PROTOCOL_TLS_SERVER).wrap_socket(connection, server_side=True) as caller:
            # All nodes have the same address, so only the certificate says which one is calling.
            certificate: Any = caller.getpeercert()
            _, name = certificate["subjectAltName"][0]
            calling_node = int(name.partition(".")[0].removeprefix("n"))

            upstream = socket.create_connection((HOST, self._cluster.ports[node].peer))
            with self._tls(calling_node, ssl.PROTOCOL_TLS_CLIENT).wrap_socket(upstream) as callee:
                self._copy({caller: callee, callee: caller}, {node, calling_node})

    def _copy(self, opposite: dict[ssl.SSLSocket, ssl.SSLSocket], nodes: set[int]) -> None:
        for end in opposite:
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

        # Reading continues during a partition, so that the connections that a node gives up on don't accumulate.
        held: list[tuple[ssl.SSLSocket, bytes]] = []
        while True:
            for source in select.select(list(opposite), [], [], 0.1 if held else None)[0]:
                if not (data := source.recv(1 << 16)):
                    return
                held.append((opposite[source], data))

            while held and self.isolated not in nodes:
                destination, data = held.pop(0)
                destination.sendall(data)

    def _tls(self, node: int, protocol: int) -> ssl.SSLContext:
        certificates = self._cluster.directory / f"node{node}/data/pki"
        context = ssl.SSLContext(protocol)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(certificates / "peer-ca.pem")
        context.load_cert_chain(certificates / "peer.pem", certificates / "peer.key")
        if protocol == ssl.PROTOCOL_TLS_SERVER:
            # A node takes anything that arrives on an idle connection for a response.
            context.num_tickets = 0
        return context


def _hide_full_disk(_request: Request, forward: Forward) -> Response | None:
    """While one disk is small, a second node's slow response causes `no_space`. A client retries only if that is lost."""
    response = forward()
    return None if response and response.status == http.HTTPStatus.INSUFFICIENT_STORAGE else response
