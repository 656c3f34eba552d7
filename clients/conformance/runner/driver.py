"""The runner's side of the driver protocol."""

import itertools
import json
import os
import select
import signal
import subprocess
import threading
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import IO, Any, TypeVar

from .messages import Json
from .polling import PATIENCE_S, until

T = TypeVar("T")


class Driver:
    """A running driver process."""

    def __init__(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        on_event: Callable[[Json], None] | None = None,
        log: IO[bytes] | None = None,
    ) -> None:
        """With `on_event`, the driver passes its events on instead of storing them. `log` receives its standard error."""
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, env=environment, start_new_session=True
        )
        self.pid = self._process.pid
        self._on_event = on_event or self._store_event
        self._ids = itertools.count(1)
        self._responses: dict[int, Json] = {}
        self._events: defaultdict[str, list[Json]] = defaultdict(list)
        self._output_lock = threading.Lock()
        self._partial_line = bytearray()
        assert self._process.stdout
        self._output = self._process.stdout
        os.set_blocking(self._output.fileno(), False)
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def send(self, op: str, **fields: object) -> "Call":
        """Starts a call without waiting for the response."""
        request_id = next(self._ids)
        assert self._process.stdin
        self._process.stdin.write(json.dumps({"id": request_id, "op": op, **fields}).encode() + b"\n")
        self._process.stdin.flush()
        return Call(lambda: self._wait(f"the response to {op}", lambda: self._responses.get(request_id)))

    def ok(self, op: str, **fields: object) -> Any:
        return self.send(op, **fields).ok()

    def error(self, op: str, **fields: object) -> Json:
        return self.send(op, **fields).error()

    def events(self, name: str, /, **fields: object) -> list[Json]:
        """The events that the driver has written so far, with this name and these field values."""
        # The reader thread can lag behind what the scenario has learned from the cluster.
        self._read_available()
        return [event for event in list(self._events[name]) if fields.items() <= event.items()]

    def wait_for_event(self, name: str, /, **fields: object) -> Json:
        return self._wait(f"the event {name} {fields}", lambda: self.events(name, **fields))[0]

    def wait_for_events(self, name: str, count: int) -> None:
        self._wait(f"{count} {name} events", lambda: len(self.events(name)) >= count)

    def assert_stops_cleanly(self) -> None:
        assert not self.wait_for_event("stopped").get("error")
        assert self.wait_for_exit() == 0

    def wait_for_exit(self) -> int:
        until("the driver to exit", self.has_exited)
        return self._process.returncode

    def has_exited(self) -> bool:
        return self._process.poll() is not None

    def terminate(self) -> None:
        """Sends SIGTERM, as a deploy does, and waits until the driver has exited."""
        self._process.terminate()
        self._process.wait(PATIENCE_S)

    def close(self) -> None:
        # The group includes the commands that the CLI's driver has started.
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        assert self._process.stdin
        with suppress(BrokenPipeError):
            self._process.stdin.close()

    def _wait(self, description: str, probe: Callable[[], T | None]) -> T:
        def probe_while_running() -> T | None:
            # Checking the reader first ensures that the probe sees the driver's last message.
            is_running = self._reader.is_alive()
            value = probe()
            assert value or is_running, f"the driver's output ended before {description}"
            return value

        return until(description, probe_while_running)

    def _store_event(self, event: Json) -> None:
        self._events[event["event"]].append(event)

    def _read(self) -> None:
        poller = select.poll()
        poller.register(self._output, select.POLLIN)
        try:
            while self._read_available():
                poller.poll()
        finally:
            with self._output_lock:
                self._output.close()

    def _read_available(self) -> bool:
        """Handles all complete messages in the pipe. Returns false once the output has ended."""
        with self._output_lock:
            try:
                while not self._output.closed and (data := os.read(self._output.fileno(), 1 << 16)):
                    *endings, rest = data.split(b"\n")
                    for ending in endings:
                        self._handle(json.loads(self._partial_line + ending))
                        self._partial_line.clear()
                    self._partial_line += rest
            except BlockingIOError:
                return True
        return False

    def _handle(self, message: Json) -> None:
        if "event" in message:
            self._on_event(message)
        else:
            self._responses[message["id"]] = message


class Call:
    """A request that the driver is running. Each method waits for the response."""

    def __init__(self, wait: Callable[[], Json]) -> None:
        self.response = wait

    def ok(self) -> Any:
        response = self.response()
        assert "ok" in response, f"expected success, got {response}"
        return response["ok"]

    def error(self) -> Json:
        response = self.response()
        assert "error" in response, f"expected an error, got {response}"
        return dict(response["error"])
