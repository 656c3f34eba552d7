"""Clients that send the largest valid requests, retry without a pause, or transfer slowly."""

import base64
import http.client
import json
import random
import socket
import ssl
import threading
import uuid
from collections.abc import Callable
from contextlib import closing, suppress

from joined_cluster import JoinedCluster

from runner.messages import Json
from runner.polling import PATIENCE_S

#: Nothing serves this queue.
LARGE_QUEUE = "large"
#: Close to the limit of a job's arguments or result. It is random, so that no compression shrinks it.
LARGE_TEXT = base64.b64encode(random.Random(0).randbytes(675_000)).decode()
LARGE_JOB: Json = {"kind": "large", "queue": LARGE_QUEUE, "args": LARGE_TEXT}
#: Close to the limit of a request.
LARGE_SUBMISSION: Json = {"jobs": [LARGE_JOB] * 16}
#: Their bodies alone are larger than the memory of a node.
PRODUCERS = 24

RETRY_INTERVAL_S = 0.05
#: A slow download takes 80 KB per second, which is too fast to count as stalled.
READ_BYTES = 8192
READ_INTERVAL_S = 0.1


class HeavyClients:
    """Each client is a thread that calls one node until `close`, and accepts any rejection or disconnection."""

    def __init__(self, cluster: JoinedCluster, node: int) -> None:
        self._address = cluster.addresses[node]
        self._tls = ssl.create_default_context(cafile=cluster.ca)
        self._authorization = {"authorization": f"Bearer {cluster.admin_token_file.read_text().strip()}"}
        self._closed = threading.Event()
        self._lock = threading.Lock()
        self._sockets: set[socket.socket] = set()
        self._threads: list[threading.Thread] = []
        #: How many calls have ended, with any outcome.
        self.calls = 0
        #: Set once a slow download has received the start of a successful response.
        self.is_downloading = threading.Event()

    def close(self) -> None:
        with self._lock:
            self._closed.set()
            for connected in self._sockets:
                # The method of `SSLSocket` would take the TLS session away from the thread that uses it.
                with suppress(OSError):
                    socket.socket.shutdown(connected, socket.SHUT_RDWR)
        for thread in self._threads:
            thread.join()

    def submit_large_jobs(self) -> None:
        self.repeat_post("/v1/jobs", LARGE_SUBMISSION, PRODUCERS)

    def repeat_post(self, path: str, body: Json, clients: int, timeout_ms: int = 10_000) -> None:
        """All clients retry the same request, as if each of its responses were lost."""
        content = json.dumps(body).encode()
        headers = self._post_headers(content) | {"raftq-timeout-ms": str(timeout_ms)}

        def post(connection: http.client.HTTPSConnection) -> None:
            connection.request("POST", path, content, headers)
            connection.getresponse().read()

        self._start(post, clients)

    def stall_uploads(self) -> None:
        """Sends large submissions without their last byte."""
        content = json.dumps(LARGE_SUBMISSION).encode()
        headers = self._post_headers(content)

        def upload(connection: http.client.HTTPSConnection) -> None:
            connection.request("POST", "/v1/jobs", memoryview(content)[:-1], headers)
            connection.getresponse().read()

        self._start(upload, PRODUCERS)

    def download_slowly(self, path: str, clients: int = 1) -> None:
        def download(connection: http.client.HTTPSConnection) -> None:
            connection.request("GET", path, headers=self._authorization)
            with connection.getresponse() as response:
                while response.status == http.HTTPStatus.OK and response.read(READ_BYTES):
                    self.is_downloading.set()
                    if self._closed.wait(READ_INTERVAL_S):
                        return

        self._start(download, clients)

    def _post_headers(self, content: bytes) -> dict[str, str]:
        content_headers = {"content-type": "application/json", "content-length": str(len(content))}
        return self._authorization | content_headers | {"idempotency-key": uuid.uuid4().hex, "raftq-forward": "1"}

    def _start(self, call: Callable[[http.client.HTTPSConnection], None], clients: int) -> None:
        for _ in range(clients):
            self._threads.append(threading.Thread(target=self._repeat, args=(call,)))
            self._threads[-1].start()

    def _repeat(self, call: Callable[[http.client.HTTPSConnection], None]) -> None:
        while not self._closed.wait(RETRY_INTERVAL_S):
            connection = http.client.HTTPSConnection(self._address, timeout=PATIENCE_S, context=self._tls)
            with closing(connection), suppress(OSError, http.client.HTTPException):
                connection.connect()
                connected = connection.sock
                with self._lock:
                    if self._closed.is_set():
                        return
                    self._sockets.add(connected)
                try:
                    call(connection)
                finally:
                    with self._lock:
                        self._sockets.remove(connected)
                        self.calls += 1
