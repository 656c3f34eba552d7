"""A blocking TCP connection, with optional TLS."""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Callable
from typing import Any, TypeVar

from .addresses import AddressBook
from .resolver import address
from .tls import SlowHandshake, TlsConfig, explain_tls_error

A = TypeVar("A")
T = TypeVar("T")

CONNECT_S = 1.0
# A handshake needs one round trip and about a millisecond of CPU time, so a node that takes this long is frozen.
HANDSHAKE_S = 2.0
CHUNK_SIZE = 1 << 16


class Connection:
    """A connection for one thread at a time. Another thread can call `close` to interrupt a blocked operation.

    The socket is closed only when no thread is using it. Otherwise its descriptor could be reused, and OpenSSL would read from an
    unrelated socket.
    """

    def __init__(self, node: str, security: TlsConfig, seconds: float, addresses: AddressBook | None = None) -> None:
        """Connects to `node`. Raises a descriptive `OSError` on failure."""
        self._socket, self.peer = _connect(node, security, seconds, addresses or AddressBook())
        self._used = threading.Lock()
        self._closed = False

    def send(self, data: bytes, seconds: float) -> None:
        self._use(self._socket.sendall, data, seconds)

    def receive(self, seconds: float) -> bytes:
        """Returns the available bytes, or an empty result if the peer has closed the connection."""
        return self._use(self._socket.recv, CHUNK_SIZE, seconds)

    def close(self) -> None:
        """Closes the connection, even while another thread is waiting for a response."""
        self._closed = True
        with contextlib.suppress(OSError):
            # `SSLSocket.shutdown` would drop the TLS state first, so a concurrent sender would continue in plaintext.
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)
        self._free()

    def _use(self, operation: Callable[[A], T], argument: A, seconds: float) -> T:
        try:
            with self._used:
                self._socket.settimeout(max(seconds, 0.001))
                return operation(argument)
        finally:
            self._free()

    def _free(self) -> None:
        """Closes the socket if no thread is using it. Never blocks, because a signal handler may have interrupted the user."""
        if self._closed and self._used.acquire(blocking=False):
            try:
                self._socket.close()
            finally:
                self._used.release()


def _connect(node: str, security: TlsConfig, seconds: float, addresses: AddressBook) -> tuple[socket.socket, tuple[Any, ...]]:
    host, _ = address(node)
    sock, peer = addresses.connect(node, seconds, CONNECT_S)

    context = security.context
    if context is None:
        return sock, peer

    sock.settimeout(max(min(seconds, HANDSHAKE_S), 0.001))
    try:
        return context.wrap_socket(sock, server_hostname=host), peer
    except OSError as error:
        sock.close()
        addresses.demote(node, peer)
        if isinstance(error, socket.timeout):
            raise SlowHandshake from None
        raise explain_tls_error(error, host) from None
