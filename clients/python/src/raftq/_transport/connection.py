"""A connection that blocks, with TLS or without."""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Iterator

from .nodes import address
from .tls import TlsConfig, explain_tls_error

CONNECT_S = 1.0
# A handshake takes a round trip and a millisecond of work. A node that takes longer is frozen.
HANDSHAKE_S = 2.0
CHUNK_SIZE = 1 << 16


class Connection:
    """For one thread at a time. Only `close` may come from another one, and wakes the first one.

    The socket is closed when nobody uses it. Its number may soon be that of another socket, and OpenSSL would read there.
    """

    def __init__(self, node: str, security: TlsConfig, seconds: float) -> None:
        """Connects to `node`. Raises an `OSError` that says why it can't."""
        self._socket = _connect(node, security, seconds)
        self._used = threading.Lock()
        self._closed = False

    def send(self, data: bytes, seconds: float) -> None:
        with self._use(seconds):
            self._socket.sendall(data)

    def receive(self, seconds: float) -> bytes:
        """What has arrived. That is nothing if the connection has ended."""
        with self._use(seconds):
            return self._socket.recv(CHUNK_SIZE)

    def close(self) -> None:
        """Ends the connection, also while another thread waits for an answer."""
        self._closed = True
        with contextlib.suppress(OSError):
            # The method of `SSLSocket` would first forget TLS, and a thread that sends would go on without it.
            socket.socket.shutdown(self._socket, socket.SHUT_RDWR)
        self._free()

    @contextlib.contextmanager
    def _use(self, seconds: float) -> Iterator[None]:
        try:
            with self._used:
                self._socket.settimeout(max(seconds, 0.001))
                yield
        finally:
            self._free()

    def _free(self) -> None:
        """Whoever comes last closes the socket. It never waits, because a signal may have interrupted the other one."""
        if self._closed and self._used.acquire(blocking=False):
            try:
                self._socket.close()
            finally:
                self._used.release()


def _connect(node: str, security: TlsConfig, seconds: float) -> socket.socket:
    host, port = address(node)
    opened = socket.create_connection((host, port), CONNECT_S)
    opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if security.context is None:
        return opened
    opened.settimeout(max(min(seconds, HANDSHAKE_S), 0.001))
    try:
        return security.context.wrap_socket(opened, server_hostname=host)
    except socket.timeout:
        opened.close()
        raise ConnectionError("no TLS connection came about in time") from None
    except OSError as error:
        opened.close()
        raise explain_tls_error(error, host) from None
