#!/usr/bin/env python3
"""The agent's web server, which keeps no state. It has no login, so it listens only on loopback.

With a port as its argument, the program serves the page. Without one, it plays a short conversation as a browser would.
"""

import json
import sys
import threading
import urllib.request
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from agent import QUEUE, client, conversation


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        """Delivers a message. The first message of a chat also starts its job, and the first after a failure retries it."""
        message = json.loads(self.rfile.read(int(self.headers["content-length"])))
        spec = conversation.spec()
        spec["on_conflict"] = "retry_failed"
        job = client.send_signal(f"{QUEUE}-{message['chat']}", "message", str(message["text"]), submit=spec)
        self.start_response("application/json")
        self.wfile.write(json.dumps({"job": job.id, "created": not job.existed}).encode())

    def do_GET(self) -> None:
        job_id = self.path.removeprefix("/stream/")
        if job_id.isdecimal():
            with suppress(ConnectionError):
                self.relay(int(job_id))
        else:
            self.start_response("text/html; charset=utf-8")
            self.wfile.write(Path(__file__).with_name("index.html").read_bytes())

    def relay(self, job_id: int) -> None:
        """Sends the job's stream as server-sent events. A browser that reconnects names the last event that it has seen."""
        last_seen = self.headers["last-event-id"]
        self.start_response("text/event-stream")
        for event in client.job(job_id).stream(after=int(last_seen) if last_seen else None):
            self.wfile.write(f"id: {event.id}\ndata: {json.dumps(event._asdict())}\n\n".encode())
        self.wfile.write(b"event: done\ndata:\n\n")

    def start_response(self, content_type: str) -> None:
        self.send_response(HTTPStatus.OK)
        self.send_header("content-type", content_type)
        self.end_headers()


def play(url: str) -> None:
    browser = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for text in ("Hello", "What is 19 plus 23?", "bye"):
        with browser.open(url, json.dumps({"chat": "demo", "text": text}).encode()) as response:
            job_id = json.load(response)["job"]

    replies: dict[str, str] = {}
    with browser.open(f"{url}stream/{job_id}") as stream:
        for event in (json.loads(line[6:]) for line in stream if line.startswith(b"data: ")):
            if event["type"] == "value":
                replies[event["step"]] = replies.get(event["step"], "") + event["value"]["token"]

    for step, reply in replies.items():
        print(f"{step}: {reply}")


def main() -> None:
    port = int(sys.argv[1]) if len(sys.argv) > 1 else 0
    with ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
        url = f"http://127.0.0.1:{server.server_port}/"
        if port:
            print(f"Open {url}", flush=True)
            server.serve_forever()
        else:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            play(url)
            server.shutdown()


if __name__ == "__main__":
    main()
