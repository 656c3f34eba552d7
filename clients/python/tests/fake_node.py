"""A mock node with scripted responses."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from typing_extensions import Self


class Request(NamedTuple):
    """A request that the mock received."""

    method: str
    path: str
    key: str | None
    body: Any
    headers: dict[str, str]


class Mock:
    """Returns the responses in `answers` in order, and then calls `otherwise` for each request.

    A response is `(status, JSON)`. `None` closes the connection without responding.
    """

    def __init__(self) -> None:
        self.requests: list[Request] = []
        self.answers: list[tuple[int, Any] | None] = []
        self.otherwise: Callable[[Request], tuple[int, Any] | None] = lambda _: (200, {})
        self.connections = 0
        self._lock = threading.Lock()
        mock = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def setup(self) -> None:
                super().setup()
                mock.connections += 1

            def handle_any(self) -> None:
                length = int(self.headers.get("content-length", 0))
                body = json.loads(self.rfile.read(length)) if length else None
                headers = {name.lower(): value for name, value in self.headers.items()}
                request = Request(self.command, self.path, headers.get("idempotency-key"), body, headers)
                response = mock.answer(request)
                if response is None:
                    self.close_connection = True
                    return

                text = json.dumps(response[1]).encode()
                self.send_response(response[0])
                if response[0] == 307:
                    self.send_header("location", f"http://{response[1]['error']['details']['leader']['api']}{self.path}")
                self.send_header("content-length", str(len(text)))
                self.end_headers()
                self.wfile.write(text)

            do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = handle_any  # noqa: N815

            def log_message(self, *_: object) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self._server.daemon_threads = True
        self.address = f"127.0.0.1:{self._server.server_address[1]}"
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True)

    def answer(self, request: Request) -> tuple[int, Any] | None:
        with self._lock:
            self.requests.append(request)
            if self.answers:
                return self.answers.pop(0)
        return self.otherwise(request)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()


def refusal(code: str, status: int = 503, **details: Any) -> tuple[int, Any]:
    return status, {"error": {"code": code, "message": f"this is {code}", "details": details}}


def redirect(leader: str) -> tuple[int, Any]:
    return refusal("not_leader", 307, leader={"id": 1, "api": leader})
